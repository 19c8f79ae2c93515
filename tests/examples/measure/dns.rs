//! Measures the CPU time per DNS query: that of the server's process for each query that `dnsperf` completes, with
//! queries spread over 1,000 services of three instances. For comparison it also measures an echo server, which returns
//! every datagram: the lower bound for a server that replies to one datagram with one.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    process::{Child, Command, Stdio},
};

use anyhow::Result;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, bind, recvfrom, sendto, socket, sockopt};
use usher_tests::ports::free_port;

use crate::{
    agent::Agent,
    dnsperf::{self, ROUNDS, SERVICES},
    median,
};

/// The flag that runs this program as the echo server.
pub(crate) const ECHO: &str = "--echo";

/// Threads of the echo server, each with its own socket.
const ECHO_THREADS: usize = 2;

/// Returns every datagram received on `port`, endlessly.
pub(crate) fn echo(port: u16) -> Result<()> {
    let threads: Vec<_> = (0..ECHO_THREADS).map(|_| std::thread::spawn(move || echo_on(port))).collect();
    for thread in threads {
        thread.join().map_err(|_| anyhow::anyhow!("the echo panicked"))??;
    }
    Ok(())
}

fn echo_on(port: u16) -> Result<()> {
    let socket = socket(AddressFamily::INET, SocketType::DGRAM, None)?;
    sockopt::set_socket_reuseport(&socket, true)?;
    bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))?;
    let mut buffer = [0_u8; 2048];
    loop {
        let (length, _, peer) = recvfrom(&socket, &mut buffer[..], RecvFlags::empty())?;
        let (Some(peer), Some(datagram)) = (peer, buffer.get_mut(..length)) else { continue };
        if let Some(flags) = datagram.get_mut(2) {
            *flags |= 0x84; // QR and AA: an authoritative response
        }
        sendto(&socket, datagram, SendFlags::empty(), &peer)?;
    }
}

/// Prints the CPU time of A and SRV queries for each binary and for the echo server.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    if Command::new("dnsperf").arg("-h").stdout(Stdio::null()).stderr(Stdio::null()).status().is_err() {
        println!("\nDNS: skipped, dnsperf is not installed");
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let mut servers = vec![Server::echo()?];
    for (at, binary) in binaries.iter().enumerate() {
        let home = directory.path().join(at.to_string());
        std::fs::create_dir(&home)?;
        let agent = Agent::spawn(binary, &home, &["-dev"])?;
        agent.wait_for_leader()?;
        agent.register_services(SERVICES, 3)?;
        servers.push(Server { name: binary.clone(), port: agent.dns, process: agent.id(), _hold: Hold::Agent(agent) });
    }
    for kind in ["A", "SRV"] {
        let mut samples = vec![(Vec::new(), Vec::new()); servers.len()];
        for _ in 0..ROUNDS {
            for (server, (cpu, rate)) in servers.iter().zip(&mut samples) {
                let cost = dnsperf::run(server.process, server.port, kind, &[])?;
                cpu.push(cost.microseconds);
                rate.push(cost.per_second);
            }
        }
        let floor = samples.first().map_or(f64::NAN, |(cpu, _)| median(cpu));
        println!();
        for (server, (cpu, rate)) in servers.iter().zip(&samples) {
            let cost = median(cpu);
            println!(
                "{kind:3} {:44} {cost:6.2} us CPU a query, {:.2} of the echo, {:8.0} queries/s",
                server.name,
                cost / floor,
                median(rate)
            );
        }
    }
    Ok(())
}

struct Server {
    name: String,
    port: u16,
    process: u32,
    _hold: Hold,
}

/// Ends the server on drop.
enum Hold {
    Agent(#[expect(dead_code, reason = "held to be dropped")] Agent),
    Echo(Child),
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Self::Echo(child) = self {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Server {
    fn echo() -> Result<Self> {
        let port = free_port();
        let child = Command::new(std::env::current_exe()?).args([ECHO, &port.to_string()]).spawn()?;
        Ok(Self { name: "UDP echo".to_owned(), port, process: child.id(), _hold: Hold::Echo(child) })
    }
}
