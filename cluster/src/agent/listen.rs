//! The ports between agents: Raft and RPC (TCP, servers only), LAN and WAN gossip (UDP and TCP).
//!
//! They are bound before anything else, so that a port in use is an error at the start, not when the first agent joins.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use usher_platform::net::{TcpListener, UdpSocket};

use super::{AgentStartError, Options};

/// Attempts to find a port that is free for both UDP and TCP.
const ATTEMPTS: usize = 16;

/// The sockets of one gossip pool.
pub(super) struct PoolSockets {
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
}

/// All bound sockets.
pub(super) struct AgentSockets {
    /// Raft and RPC; servers only.
    pub(super) server: Option<TcpListener>,
    pub(super) lan: PoolSockets,
    /// Gossip between datacenters; servers only, and `None` if it is disabled.
    pub(super) wan: Option<PoolSockets>,
}

impl AgentSockets {
    /// Binds every port of `options`. Where that is 0 the system chooses one, which is written back.
    pub(super) async fn bind(options: &mut Options) -> Result<Self, AgentStartError> {
        let server = match options.server {
            false => None,
            true => {
                let (listener, port) = bind_tcp(options.bind, options.server_port).await?;
                options.server_port = port;
                Some(listener)
            }
        };
        let gossip = options.gossip_threads.clone();
        let (lan, port) =
            gossip.run(bind_both(options.serf_lan.unwrap_or(options.bind), options.serf_lan_port)).await?;
        options.serf_lan_port = port;
        let wan = match options.serf_wan_port.filter(|_| options.server) {
            None => None,
            Some(port) => {
                let (wan, port) = gossip.run(bind_both(options.serf_wan.unwrap_or(options.bind), port)).await?;
                options.serf_wan_port = Some(port);
                Some(wan)
            }
        };
        Ok(Self { server, lan, wan })
    }
}

/// Binds TCP and UDP at the same port.
async fn bind_both(bind: IpAddr, wanted: u16) -> Result<(PoolSockets, u16), AgentStartError> {
    let mut attempts = if wanted == 0 { ATTEMPTS } else { 1 };
    loop {
        attempts -= 1;
        let (tcp, port) = bind_tcp(bind, wanted).await?;
        let address = SocketAddr::new(bind, port);
        match usher_platform::net::listen_udp(address).await {
            Ok(udp) => return Ok((PoolSockets { udp, tcp }, port)),
            Err(_) if attempts > 0 => {}
            Err(source) => return Err(cannot_listen("udp", address, source)),
        }
    }
}

async fn bind_tcp(bind: IpAddr, port: u16) -> Result<(TcpListener, u16), AgentStartError> {
    let address = SocketAddr::new(bind, port);
    let failed = |source| cannot_listen("tcp", address, source);
    let listener = usher_platform::net::listen(address).await.map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    Ok((listener, port))
}

fn cannot_listen(protocol: &'static str, address: SocketAddr, source: io::Error) -> AgentStartError {
    AgentStartError::Listen { protocol, address, source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::tests::options;

    #[tokio::test]
    async fn the_error_for_a_port_in_use_names_its_protocol() {
        let tcp = TcpListener::bind("127.0.0.1:0".parse::<SocketAddr>().unwrap()).await.unwrap();
        let mut taken = options("n1");
        taken.server_port = tcp.local_addr().unwrap().port();
        let error = AgentSockets::bind(&mut taken).await.err().unwrap().to_string();
        assert!(error.starts_with(&format!("cannot listen on tcp 127.0.0.1:{}: ", taken.server_port)), "{error}");

        // Another process may have the TCP port of the same number, which gives the other error: try again.
        for _ in 0..100 {
            let udp = UdpSocket::bind("127.0.0.1:0".parse::<SocketAddr>().unwrap()).await.unwrap();
            let mut taken = options("n1");
            taken.serf_lan_port = udp.local_addr().unwrap().port();
            let error = AgentSockets::bind(&mut taken).await.err().unwrap().to_string();
            if error.starts_with(&format!("cannot listen on udp 127.0.0.1:{}: ", taken.serf_lan_port)) {
                return;
            }
        }
        panic!("never told of UDP");
    }

    #[tokio::test]
    async fn a_client_takes_its_gossip_port_alone() {
        let mut client = Options { server: false, ..options("n1") };
        let ports = AgentSockets::bind(&mut client).await.unwrap();
        assert!(ports.server.is_none() && ports.wan.is_none());
        assert_ne!(client.serf_lan_port, 0);
    }
}
