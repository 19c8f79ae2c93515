//! Finds the ports of the demo's processes.

use std::{
    io,
    net::{Ipv4Addr, TcpListener, UdpSocket},
};

use super::{CommandError, layout::FreePorts};

/// Ports that are tried for each one that has to be free for both TCP and UDP.
const MAX_ATTEMPTS: usize = 100;

/// Checks the ports that the user has chosen, and finds the others. All are held until the last is found.
pub(super) fn find(http_port: u16, dns_port: u16) -> Result<FreePorts, CommandError> {
    if http_port == dns_port {
        return Err(CommandError::Usage("-http-port and -dns-port must differ.".to_owned()));
    }
    let _http =
        TcpListener::bind((Ipv4Addr::LOCALHOST, http_port)).map_err(|it| unusable(http_port, "-http-port", it))?;
    let _dns = reserve(dns_port).map_err(|error| unusable(dns_port, "-dns-port", error))?;
    let mut ports = FreePorts { server_gossip: [0; _], server_rpc: [0; _], client_gossip: [0; _], instances: [0; _] };
    let FreePorts { server_gossip, server_rpc, client_gossip, instances } = &mut ports;
    let mut held = Vec::new();
    for port in server_gossip.iter_mut().chain(server_rpc).chain(client_gossip).chain(instances) {
        let found = (1..MAX_ATTEMPTS).fold(reserve(0), |found, _| found.or_else(|_| reserve(0)));
        let found = found.map_err(|error| CommandError::Other(format!("Cannot find a free port: {error}")))?;
        *port = found.port;
        held.push(found);
    }
    Ok(ports)
}

struct ReservedPort {
    port: u16,
    _sockets: (TcpListener, UdpSocket),
}

/// Binds a port for TCP and UDP; any port for 0.
fn reserve(port: u16) -> io::Result<ReservedPort> {
    let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let address = tcp.local_addr()?;
    Ok(ReservedPort { port: address.port(), _sockets: (tcp, UdpSocket::bind(address)?) })
}

fn unusable(port: u16, flag: &str, error: io::Error) -> CommandError {
    CommandError::Other(match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "Port {port} of 127.0.0.1 is in use. Stop the agent or demo that listens there, or choose another port with \
             {flag}."
        ),
        _ => format!("Cannot listen at 127.0.0.1:{port}: {error}. Choose another port with {flag}."),
    })
}
