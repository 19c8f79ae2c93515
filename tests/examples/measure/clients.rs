//! HTTP clients that repeat a request. Each has one connection and sends one request at a time.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};

use crate::agent::Client;

const TIME: Duration = Duration::from_secs(5);

/// An operation that a client repeats. Its arguments are the client's number and the number of repetitions so far.
type Act<'a> = &'a (dyn Fn(&mut Client, usize, u64) -> Result<()> + Sync);

/// The number of operations per second by `clients` clients.
pub(crate) fn run_for(at: &[SocketAddr], clients: usize, act: Act<'_>) -> Result<f64> {
    let (done, began) = (AtomicU64::new(0), Instant::now());
    thread::scope(|scope| -> Result<()> {
        let workers: Vec<_> = (0..clients)
            .zip(at.iter().cycle())
            .map(|(number, server)| {
                let done = &done;
                scope.spawn(move || -> Result<()> {
                    let mut client = Client::connect(*server)?;
                    let mut count = 0;
                    while began.elapsed() < TIME {
                        act(&mut client, number, count)?;
                        count += 1;
                    }
                    done.fetch_add(count, Ordering::Relaxed);
                    Ok(())
                })
            })
            .collect();
        workers.into_iter().try_for_each(|worker| worker.join().map_err(|_| anyhow!("a client panicked"))?)
    })?;
    Ok(done.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64())
}
