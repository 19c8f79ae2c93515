//! DNS queries to an agent, one at a time, while something else goes on.

use std::{
    net::UdpSocket,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use usher_tests::{
    dns::{QuestionOptions, query},
    poll::set_on_drop,
};

/// Pause between a reply and the next query, so that the queries are no load themselves.
const PAUSE: Duration = Duration::from_micros(500);
/// A query without a reply counts with this time.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The time of each query in microseconds while `work` runs.
pub(super) fn latencies_during(port: u16, question: &str, work: impl FnOnce() -> Result<()>) -> Result<Vec<f64>> {
    let packet = query(question, &QuestionOptions::default())?.to_vec()?;
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let is_over = AtomicBool::new(false);
    let probe = || {
        let mut latencies = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            let sent = Instant::now();
            socket.send(&packet)?;
            let latency = socket.recv(&mut [0; 1500]).map_or(TIMEOUT, |_| sent.elapsed());
            latencies.push(latency.as_secs_f64() * 1e6);
            thread::sleep(PAUSE);
        }
        Ok(latencies)
    };
    thread::scope(|scope| {
        let (probing, ends_probe) = (scope.spawn(probe), set_on_drop(&is_over));
        work()?;
        drop(ends_probe);
        probing.join().map_err(|_| anyhow!("the DNS client panicked"))?
    })
}
