//! The least that a server on hyper can do for a request: it returns one response that it has fetched from an agent.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::fd::{AsFd as _, OwnedFd},
    process::{Child, Command},
    time::Duration,
};

use anyhow::Result;
use bytes::Bytes;
use http_body_util::Full;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use usher_tests::http::{HttpClient, Request};

use crate::agent::{Agent, processor_time};

/// The flag with which this program is that server. The agent's port and the path follow.
pub(crate) const FLAG: &str = "--http-floor";

/// The server's process, killed on drop.
pub(crate) struct HttpFloor {
    process: Child,
    pub(crate) address: SocketAddr,
}

impl HttpFloor {
    /// A server with the agent's response for `path`.
    pub(crate) fn spawn(agent: &Agent, path: &str) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let mut command = Command::new(std::env::current_exe()?);
        let process = command.args([FLAG, &agent.http.to_string(), path]).stdin(OwnedFd::from(listener)).spawn()?;
        Ok(Self { process, address })
    }

    pub(crate) fn processor_time(&self) -> Result<Duration> {
        processor_time(self.process.id())
    }
}

impl Drop for HttpFloor {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Serves the listener that is its standard input, endlessly.
pub(crate) fn serve(agent_port: u16, path: &str) -> Result<()> {
    let request = Request { headers: vec![("Accept-Encoding".into(), "gzip".into())], ..Request::new("GET", path) };
    let fetched = HttpClient::local(agent_port).send(&request)?;
    let headers = fetched.headers.iter().filter(|(name, _)| !name.eq_ignore_ascii_case("connection"));
    let head = headers.fold(hyper::Response::builder(), |head, (name, value)| head.header(name, value));
    let response = head.body(Full::new(Bytes::from(fetched.body)))?;
    let listener = TcpListener::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        loop {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            let response = response.clone();
            let answer = service_fn(move |_| std::future::ready(Ok::<_, !>(response.clone())));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), answer));
        }
    })
}
