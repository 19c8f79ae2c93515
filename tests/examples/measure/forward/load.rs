//! Instances and clients for a proxy under load. One thread runs all of them, so that the proxy has a CPU of its
//! own on a host with two.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::Result;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    runtime::{Builder, Runtime},
    task::JoinSet,
};

const INSTANCES: usize = 4;
/// Clients that each have one request in progress.
const CLIENTS: usize = 32;
/// Clients that download.
const DOWNLOADS: usize = 4;
/// A request that the instance sends back.
const ECHO: [u8; 128] = [b'e'; 128];
/// A request to which the instance responds without end.
const DOWNLOAD: [u8; 128] = [b'd'; 128];
const CHUNK_SIZE: usize = 256 * 1024;
/// Maximum time by which a client may be late.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The work of the clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ForwardWorkload {
    /// A connection for each request. Counts connections.
    Connections,
    /// Requests over kept connections. Counts requests.
    Requests,
    /// Downloads. Counts bytes.
    Bytes,
}

/// The instances, which respond while clients run.
pub(crate) struct LoadGenerator {
    runtime: Runtime,
    pub(crate) instances: Vec<SocketAddr>,
}

impl LoadGenerator {
    pub(crate) fn new() -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let listen = |_| {
            let _entered = runtime.enter();
            let socket = TcpSocket::new_v4()?;
            socket.set_nodelay(true)?;
            socket.bind(([127, 0, 0, 1], 0).into())?;
            let address = socket.local_addr()?;
            runtime.spawn(accept(socket.listen(4096)?));
            Ok(address)
        };
        let instances = (0..INSTANCES).map(listen).collect::<Result<_>>()?;
        Ok(Self { runtime, instances })
    }

    /// Runs clients against `proxy` for `time`, and returns the count of the workload. Any failed request is an error.
    pub(crate) fn run(&self, workload: ForwardWorkload, proxy: SocketAddr, time: Duration) -> Result<u64> {
        let end = Instant::now() + time;
        let count = if workload == ForwardWorkload::Bytes { DOWNLOADS } else { CLIENTS };
        self.runtime.block_on(async {
            let clients: JoinSet<_> = (0..count).map(|_| client(workload, proxy, end)).collect();
            tokio::time::timeout(time + TIMEOUT, clients.join_all()).await?.into_iter().sum()
        })
    }

    /// Opens connections that have each had one request.
    pub(crate) fn open_idle(&self, proxy: SocketAddr, count: usize) -> Result<Vec<TcpStream>> {
        let opening = async {
            let mut streams = Vec::with_capacity(count);
            for _ in 0..count {
                let mut stream = TcpStream::connect(proxy).await?;
                request(&mut stream).await?;
                streams.push(stream);
            }
            Ok(streams)
        };
        self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, opening).await? })
    }

    /// Lets the instances notice closed connections.
    pub(crate) fn settle(&self, time: Duration) {
        self.runtime.block_on(async { tokio::time::sleep(time).await });
    }
}

async fn accept(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(respond(stream));
    }
}

async fn respond(mut stream: TcpStream) -> Result<()> {
    static CHUNK: [u8; CHUNK_SIZE] = [0; CHUNK_SIZE];
    // Larger than a request: a read that fills its buffer is followed by another one.
    let mut buffer = [0; 2 * ECHO.len()];
    loop {
        let length = stream.read(&mut buffer).await?;
        match &buffer[..length] {
            [] => return Ok(()),
            request if request == DOWNLOAD => loop {
                stream.write_all(&CHUNK).await?;
            },
            request => stream.write_all(request).await?,
        }
    }
}

async fn request(stream: &mut TcpStream) -> Result<()> {
    stream.write_all(&ECHO).await?;
    let (mut buffer, mut received) = ([0; 2 * ECHO.len()], 0);
    while received < ECHO.len() {
        let length = stream.read(&mut buffer).await?;
        anyhow::ensure!(length > 0, "the connection was closed before the response");
        received += length;
    }
    Ok(())
}

async fn client(workload: ForwardWorkload, proxy: SocketAddr, end: Instant) -> Result<u64> {
    let mut count = 0;
    if workload == ForwardWorkload::Connections {
        while Instant::now() < end {
            request(&mut TcpStream::connect(proxy).await?).await?;
            count += 1;
        }
        return Ok(count);
    }
    let mut stream = TcpStream::connect(proxy).await?;
    if workload == ForwardWorkload::Requests {
        while Instant::now() < end {
            request(&mut stream).await?;
            count += 1;
        }
        return Ok(count);
    }
    stream.write_all(&DOWNLOAD).await?;
    let mut buffer = vec![0; CHUNK_SIZE];
    while Instant::now() < end {
        let length = stream.read(&mut buffer).await?;
        anyhow::ensure!(length > 0, "the download ended");
        count += length as u64;
        // Otherwise one download keeps the thread for many megabytes.
        tokio::task::yield_now().await;
    }
    Ok(count)
}
