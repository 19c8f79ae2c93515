//! `tcp`: passes if a connection can be made, with `tcp_use_tls` over TLS. It is closed at once; nothing is sent.

use async_trait::async_trait;
use usher_model::check::CheckSpec;
use usher_net::dial::{
    HostPort, TimeLimit, connect,
    tls_client::{Alpn, TlsClient},
};

use super::{CheckOutcome, ProbeError, ProbeOptions, ProbeRunner, error_outcome, passing, tls_client};

/// A TCP check.
pub(super) struct TcpProbe {
    target: HostPort,
    tls: Option<TlsClient>,
    address: Box<str>,
}

impl TcpProbe {
    pub(super) fn parse(spec: &CheckSpec, options: &ProbeOptions) -> Result<Self, ProbeError> {
        let target = HostPort::parse(&spec.tcp).map_err(|error| ProbeError::field("TCP", &spec.tcp, error))?;
        let tls = spec.tcp_use_tls.then(|| tls_client(spec, options, Alpn::Any)).transpose()?;
        Ok(Self { target, tls, address: spec.tcp.as_str().into() })
    }
}

#[async_trait]
impl ProbeRunner for TcpProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        match connect(&self.target, self.tls.as_ref(), limit).await {
            Ok(_) => passing(format!("TCP connect {}: Success", self.address)),
            Err(error) => error_outcome(error.to_string(), &error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        critical,
        testing::{Authority, SHORT, failure, run, run_with, server},
        validate,
    };

    fn spec(tcp: impl Into<String>) -> CheckSpec {
        CheckSpec { tcp: tcp.into(), ..CheckSpec::default() }
    }

    #[tokio::test]
    async fn a_connection_passes_and_a_refusal_does_not() {
        let address = server(|_| async {}).await;
        assert_eq!(run(spec(address.to_string())).await, passing(format!("TCP connect {address}: Success")));
        let refused = failure("dial tcp 127.0.0.1:1: connect: connection refused".to_owned());
        assert_eq!(run(spec("127.0.0.1:1")).await, refused);
        assert_eq!(run(spec("localhost:1")).await, refused);
    }

    #[tokio::test]
    async fn over_tls_the_certificate_counts() {
        let authority = Authority::new();
        let acceptor = authority.acceptor(b"x", false);
        let address = server(move |stream| {
            let acceptor = acceptor.clone();
            async move { drop(acceptor.accept(stream).await) }
        })
        .await;
        let secure = || CheckSpec { tcp_use_tls: true, ..spec(address.to_string()) };
        assert_eq!(run_with(secure(), &authority.trusted()).await, passing(format!("TCP connect {address}: Success")));
        assert_eq!(
            run_with(secure(), &Authority::unrelated().trusted()).await,
            critical("tls: invalid peer certificate: it is signed by an unknown authority".to_owned())
        );
    }

    #[tokio::test]
    async fn an_address_that_takes_no_connections_ends_in_time() {
        // A listener that accepts nothing, with a full backlog: further connections get no reply.
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("a socket");
        socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a port is free");
        socket.listen(0).expect("it listens");
        let address = socket.local_addr().expect("bound").as_socket().expect("an IP address");
        let mut held = Vec::new();
        while let Ok(Ok(stream)) = tokio::time::timeout(SHORT, tokio::net::TcpStream::connect(address)).await {
            held.push(stream);
        }
        let outcome = run(CheckSpec { timeout: Some(SHORT), ..spec(address.to_string()) }).await;
        assert_eq!(outcome, critical(format!("dial tcp {address}: i/o timeout")));
    }

    #[test]
    fn invalid_definitions_are_refused() {
        let error = validate(&spec("127.0.0.1")).expect_err("no port");
        assert_eq!(error.to_string(), "Invalid TCP \"127.0.0.1\": missing port in address");
    }
}
