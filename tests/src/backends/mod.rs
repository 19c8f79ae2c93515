//! Targets for health checks: real servers and programs that pass, fail, hang, flood and die on a test's command.
//!
//! ```text
//!   TcpBackend ─► HttpBackend (plain, TLS), GrpcBackend (gRPC health, HTTP/2)
//!   Unix socket ─► DockerBackend      UdpBackend, TcpBackend ─► DnsBackend
//!   CheckScript: a file that a check runs
//! ```
//!
//! Every server keeps its port while it is down, so it can die (new connections are refused, open ones break) and come
//! back. All servers run on one runtime of this library, and tests on their own threads. Received requests are recorded
//! for the test. Dropping a server stops it.

pub mod dns;
#[cfg(unix)]
pub mod docker;
pub mod grpc;
pub mod http;
pub mod response_body;
#[cfg(unix)]
pub mod script;
pub mod tls;
pub mod udp;

use std::{
    fmt,
    future::Future,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use tokio::{
    net::TcpStream,
    runtime::Runtime,
    task::{JoinHandle, JoinSet},
};

use crate::{ports::free_port, process::CloseBarrier};

/// The runtime of all servers.
pub(crate) fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(2).enable_all().thread_name("backends");
        builder.build().expect("a runtime can be made")
    })
}

/// Locks a mutex, also one that a failed test has poisoned.
pub(crate) fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The task of a server, which owns its sockets.
#[derive(Debug)]
pub(crate) struct BackendTask(JoinHandle<()>, CloseBarrier);

impl BackendTask {
    /// Calls `open`, which opens the sockets, and runs the future that it returns.
    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(open: impl FnOnce() -> F) -> Self {
        let barrier = CloseBarrier::before_open();
        Self(runtime().spawn(open()), barrier)
    }

    /// Aborts the task and waits until its sockets are closed.
    pub(crate) fn end(self) {
        self.0.abort();
        // On a thread of its own, since that of an async test may not enter another runtime.
        let _aborted = std::thread::spawn(move || runtime().block_on(self.0)).join();
        self.1.wait();
    }
}

type Serve = Arc<dyn Fn(TcpStream) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// A TCP port of 127.0.0.1 that accepts connections while it is up.
pub struct TcpBackend {
    port: u16,
    serve: Serve,
    /// With a copy of its listener.
    task: Mutex<Option<(BackendTask, TcpListener)>>,
}

impl TcpBackend {
    /// Starts listening on a free port. `serve` handles each connection; its future ends with the server.
    pub fn start<F>(serve: impl Fn(TcpStream) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self::start_at(free_port(), serve)
    }

    pub(crate) fn start_at<F>(port: u16, serve: impl Fn(TcpStream) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let serve: Serve = Arc::new(move |stream| Box::pin(serve(stream)));
        let acceptor = Self { port, serve, task: Mutex::new(None) };
        acceptor.up();
        acceptor
    }

    /// Listens again, on the same port. Does nothing if it is up.
    pub fn up(&self) {
        let mut task = lock(&self.task);
        if task.is_some() {
            return;
        }
        let mut copy = None;
        let started = BackendTask::spawn(|| {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port));
            let listener = listener.unwrap_or_else(|error| panic!("port {}: {error}", self.port));
            listener.set_nonblocking(true).expect("a listener can be made non-blocking");
            copy = Some(listener.try_clone().expect("a listener can be copied"));
            let serve = Arc::clone(&self.serve);
            async move {
                let listener = tokio::net::TcpListener::from_std(listener).expect("the runtime takes a listener");
                let mut connections = JoinSet::new();
                loop {
                    tokio::select! {
                        accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                            connections.spawn(serve(stream));
                        },
                        Some(_) = connections.join_next() => {}
                    }
                }
            }
        });
        *task = copy.map(|listener| (started, listener));
    }

    /// Stops listening and closes open connections. Does nothing if it is down.
    pub fn down(&self) {
        let task = lock(&self.task).take();
        if let Some((task, listener)) = task {
            // A process that is being started closes its copies one by one, so the barrier may end before the listener does. On
            // Linux this ends the listening for all copies.
            #[cfg(target_os = "linux")]
            std::net::TcpStream::from(std::os::fd::OwnedFd::from(listener))
                .shutdown(std::net::Shutdown::Both)
                .expect("a listener can be shut down");
            #[cfg(not(target_os = "linux"))]
            drop(listener);
            task.end();
        }
    }

    /// The port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// `127.0.0.1:port`.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }
}

impl Drop for TcpBackend {
    fn drop(&mut self) {
        self.down();
    }
}

impl fmt::Debug for TcpBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Acceptor({})", self.port)
    }
}

/// A server that accepts connections and sends nothing.
pub fn silent() -> TcpBackend {
    TcpBackend::start(|stream| async move {
        let _held = stream;
        std::future::pending::<()>().await;
    })
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::{
        io::{self, Read as _},
        os::unix::process::CommandExt as _,
        thread,
        time::Duration,
    };

    use super::*;

    #[test]
    fn a_server_that_is_down_refuses_while_another_thread_starts_a_process() {
        let server = silent();
        let (mut forked, notice) = io::pipe().unwrap();
        let mut command = crate::environment::clean_command("/bin/sh");
        let linger = move || {
            rustix::io::write(&notice, b"x")?;
            // As on a busy machine.
            thread::sleep(Duration::from_millis(300));
            Ok(())
        };
        // SAFETY: the closure makes two async-signal-safe system calls.
        unsafe { command.args(["-c", ":"]).pre_exec(linger) };
        thread::scope(|scope| {
            scope.spawn(move || command.status().unwrap());
            forked.read_exact(&mut [0]).unwrap();
            server.down();
            let refused = std::net::TcpStream::connect(server.address()).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            server.up();
        });
    }
}
