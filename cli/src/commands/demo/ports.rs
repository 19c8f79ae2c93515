//! Finds the ports of the demo's processes.

use std::{
    io,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
};

use super::{CommandError, layout::FreePorts};

/// These are below the ephemeral ports of every system, which an outgoing connection could take before a process has
/// bound its port, or while it is down.
const PORTS: Range<u16> = 32_000..32_768;
/// The ports of one demo. The first one only keeps other demos out.
const BLOCK_SIZE: u16 = 16;

/// Checks the ports that the user has chosen, and finds the others. The listener claims these for as long as it lives.
pub(super) fn find(http_port: u16, dns_port: u16) -> Result<(FreePorts, TcpListener), CommandError> {
    if http_port == dns_port {
        return Err(CommandError::Usage("-http-port and -dns-port must differ.".to_owned()));
    }
    let _http =
        TcpListener::bind((Ipv4Addr::LOCALHOST, http_port)).map_err(|it| unusable(http_port, "-http-port", it))?;
    let _dns = reserve(dns_port).map_err(|error| unusable(dns_port, "-dns-port", error))?;
    let mut blocks = PORTS.step_by(BLOCK_SIZE.into());
    blocks.find_map(|first| claim_block(first).ok()).ok_or_else(|| {
        CommandError::Other(format!(
            "Cannot find {BLOCK_SIZE} free ports in a row between {} and {}. Stop another demo.",
            PORTS.start, PORTS.end
        ))
    })
}

fn claim_block(first: u16) -> io::Result<(FreePorts, TcpListener)> {
    let claim = TcpListener::bind((Ipv4Addr::LOCALHOST, first))?;
    let mut ports = FreePorts { server_gossip: [0; _], server_rpc: [0; _], client_gossip: [0; _], instances: [0; _] };
    let FreePorts { server_gossip, server_rpc, client_gossip, instances } = &mut ports;
    let wanted = server_gossip.iter_mut().chain(server_rpc).chain(client_gossip).chain(instances);
    for (port, number) in wanted.zip(first + 1..first + BLOCK_SIZE) {
        reserve(number)?;
        *port = number;
    }
    Ok((ports, claim))
}

/// Binds a port for TCP and UDP.
fn reserve(port: u16) -> io::Result<(TcpListener, UdpSocket)> {
    Ok((TcpListener::bind((Ipv4Addr::LOCALHOST, port))?, UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claimed_block_is_left_to_its_demo_although_its_ports_are_unbound() {
        let claim = || PORTS.step_by(BLOCK_SIZE.into()).find_map(|first| claim_block(first).ok()).unwrap();
        let ((one, _held), (other, _)) = (claim(), claim());
        assert!(one.server_gossip[0].abs_diff(other.server_gossip[0]) >= BLOCK_SIZE);
        assert!(one.instances.iter().all(|port| PORTS.contains(port)), "a block has room for all processes");
    }
}
