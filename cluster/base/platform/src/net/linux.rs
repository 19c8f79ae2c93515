//! Calls for networks that only Linux has.

use std::{
    fs,
    io::{self, PipeReader, PipeWriter, Read as _},
    mem::MaybeUninit,
    net::{Ipv6Addr, SocketAddr, UdpSocket},
    os::fd::AsRawFd as _,
    panic, thread,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::socket::{setsockopt, sockopt},
};
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};
use socket2::Socket;

use super::interface::{HostInterface, UnsettledAddress};
use crate::optional_call::{F_SETPIPE_SZ, IP_RECVERR, PIPE, SPLICE, TCP_INFO, TCP_NOTSENT_LOWAT};

const MOVE: SpliceFlags = SpliceFlags::MOVE.union(SpliceFlags::NONBLOCK);
/// Maximum bytes of one `splice` into a socket. Beyond this size, gVisor (2022-12) repeats the start of the pipe's content
/// and reports success.
const MAX_SPLICE_OUT_BYTES: usize = 64 * 1024;

/// Lets the connections of a listener take no more data while this many bytes are unsent.
pub(super) fn limit_unsent(listener: &Socket, bytes: u32) {
    TCP_NOTSENT_LOWAT.best_effort(listener.set_tcp_notsent_lowat(bytes));
}

/// A pipe through which the kernel moves bytes from one socket to another. No call waits.
pub struct KernelPipe(PipeReader, PipeWriter);

impl KernelPipe {
    /// A pipe for `size` bytes, or fewer if the system does not allow that many. `None` if there is none.
    pub fn open(size: usize) -> Option<Self> {
        let (reader, writer) = PIPE.best_effort(io::pipe())?;
        F_SETPIPE_SZ.best_effort(fcntl_setpipe_size(&writer, size));
        Some(Self(reader, writer))
    }

    /// Moves up to `length` bytes in, and returns their number: 0 at the end of the stream, `None` if the host refuses.
    pub fn fill_from(&self, socket: &Socket, length: usize) -> io::Result<Option<usize>> {
        SPLICE.unless_refused(splice(socket, None, &self.1, None, length, MOVE))
    }

    /// Moves up to `length` bytes out, and returns their number; `None` if the host refuses.
    pub fn empty_into(&self, socket: &Socket, length: usize) -> io::Result<Option<usize>> {
        SPLICE.unless_refused(splice(&self.0, None, socket, None, length.min(MAX_SPLICE_OUT_BYTES), MOVE))
    }

    /// Copies bytes out of the pipe, which must hold enough to fill `buffer`.
    pub fn read_exact(&self, buffer: &mut [u8]) -> io::Result<()> {
        (&self.0).read_exact(buffer)
    }
}

/// For how long the other host of a TCP connection has been silent, if it has left several retransmissions or probes in a row
/// unanswered. `None` if it has not, and for other sockets.
pub fn unanswered_time(socket: &Socket) -> Option<Duration> {
    const MIN_ATTEMPTS: u8 = 3;
    socket.local_addr().ok().filter(|address| !address.is_unix())?;
    let info = TCP_INFO.best_effort(tcp_info(socket))?;
    let silence = Duration::from_millis(info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv).into());
    (info.tcpi_retransmits.max(info.tcpi_probes) >= MIN_ATTEMPTS).then_some(silence)
}

fn tcp_info(socket: &Socket) -> io::Result<libc::tcp_info> {
    let mut info = MaybeUninit::<libc::tcp_info>::zeroed();
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    let value = info.as_mut_ptr().cast();
    // SAFETY: the call writes at most `length` bytes to `info`, whose fields are integers and valid as zeros.
    unsafe {
        match libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut length) {
            0 => Ok(info.assume_init()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// Lets a connected socket report an unreachable host or network, and not only a closed port (ip(7), `IP_RECVERR`).
pub fn report_icmp_errors(socket: &UdpSocket) -> io::Result<()> {
    if socket.local_addr()?.is_ipv6() {
        IP_RECVERR.unless_refused(setsockopt(socket, sockopt::Ipv6RecvErr, &true))?;
    }
    // Sockets of IPv6 need it for mapped addresses.
    IP_RECVERR.unless_refused(setsockopt(socket, sockopt::Ipv4RecvErr, &true)).map(drop)
}

/// Frees the room that reported errors take in the receive buffer of a socket that stays in use.
pub fn discard_icmp_errors(socket: &Socket) {
    while socket.recv_with_flags(&mut [MaybeUninit::uninit()], libc::MSG_ERRQUEUE).is_ok() {}
}

/// Sets the size of the receive buffer, for root also above the system's limit.
pub fn force_receive_buffer(socket: &Socket, bytes: usize) -> io::Result<()> {
    setsockopt(socket, sockopt::RcvBufForce, &bytes).or_else(|_| socket.set_recv_buffer_size(bytes))
}

/// Opens a socket in another network namespace (setns(2)). This needs `CAP_SYS_ADMIN`.
pub fn udp_socket_in(namespace: &fs::File, local: SocketAddr) -> io::Result<UdpSocket> {
    let enter_and_bind = || {
        // SAFETY: the call takes only numbers. It moves only this thread, which ends afterwards.
        Errno::result(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) })?;
        UdpSocket::bind(local)
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, enter_and_bind)?;
        thread.join().unwrap_or_else(|cause| panic::resume_unwind(cause))
    })
}

/// The IPv6 addresses that are not for lasting use, with their interfaces. A kernel without IPv6 lacks the file.
pub(super) fn unsettled_addresses() -> Vec<(Ipv6Addr, String, UnsettledAddress)> {
    fs::read_to_string("/proc/net/if_inet6").unwrap_or_default().lines().filter_map(unsettled_address).collect()
}

fn unsettled_address(line: &str) -> Option<(Ipv6Addr, String, UnsettledAddress)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [address, _index, _prefix, _scope, flags, name] = fields.as_slice() else { return None };
    let (address, flags) = (u128::from_str_radix(address, 16).ok()?, u32::from_str_radix(flags, 16).ok()?);
    // An optimistic address is in use during the detection (RFC 4429).
    let is_tentative = flags & (libc::IFA_F_TENTATIVE | libc::IFA_F_OPTIMISTIC) == libc::IFA_F_TENTATIVE;
    let kind = match flags & libc::IFA_F_TEMPORARY {
        0 => is_tentative.then_some(UnsettledAddress::Tentative)?,
        _ => UnsettledAddress::Temporary,
    };
    Some((address.into(), (*name).to_owned(), kind))
}

pub(super) fn default_interface(_: &[HostInterface]) -> Option<String> {
    default_route(&fs::read_to_string("/proc/net/route").ok()?)
}

/// Interface of the default route in `/proc/net/route`. A route with a gateway wins, then the lowest metric.
fn default_route(routes: &str) -> Option<String> {
    const GATEWAY: u32 = 0x2;
    let defaults = routes.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [name, "00000000", _gateway, flags, _references, _use, metric, "00000000", ..] = fields.as_slice() else {
            return None;
        };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        Some((flags & GATEWAY == 0, metric.parse::<u32>().ok()?, (*name).to_owned()))
    });
    let first = defaults.reduce(|best, next| if (next.0, next.1) < (best.0, best.1) { next } else { best });
    first.map(|(_, _, name)| name)
}

#[cfg(test)]
mod tests {
    use std::{
        iter,
        net::{TcpListener, TcpStream},
        time::Instant,
    };

    use super::*;

    /// Demands a higher time to live than packets have. Unlike a filter, that needs no privilege.
    fn drop_all_packets(socket: &Socket) {
        let ttl: libc::c_int = 255;
        let (value, length) = ((&raw const ttl).cast(), size_of_val(&ttl) as libc::socklen_t);
        // SAFETY: the call reads `length` bytes of `ttl`.
        let result = unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, libc::IP_MINTTL, value, length) };
        assert_eq!(result, 0);
    }

    #[test]
    #[ignore = "needs the timers of TCP_INFO, which gVisor lacks"]
    fn a_host_that_is_gone_is_told_from_one_that_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = || {
            let near = Socket::from(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
            (near, Socket::from(listener.accept().unwrap().0))
        };
        let ((to_slow, _slow), (to_gone, gone)) = (connect(), connect());
        to_slow.set_nonblocking(true).unwrap();
        while to_slow.send(&[0; 1 << 16]).is_ok() {}
        drop_all_packets(&gone);
        to_gone.send(b"?").unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while unanswered_time(&to_gone).is_none_or(|time| time < Duration::from_secs(2)) {
            assert!(Instant::now() < deadline);
            thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(unanswered_time(&to_slow), None);
    }

    #[test]
    fn unsettled_addresses_are_told_by_their_flags() {
        let [tentative, temporary] = [UnsettledAddress::Tentative, UnsettledAddress::Temporary].map(Some);
        for (flags, kind) in [("80", None), ("c0", tentative), ("c8", tentative), ("44", None), ("01", temporary)] {
            let found = unsettled_address(&format!("fd000000000000000000000000000007 02 40 00 {flags}     eth0"));
            assert_eq!(found, kind.map(|kind| ("fd00::7".parse().unwrap(), "eth0".to_owned(), kind)), "{flags}");
        }
    }

    #[test]
    fn the_default_route() {
        let head = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n";
        let route = |name: &str, to: &str, flags: &str, metric: u32| {
            format!("{name}\t{to}\t0100000A\t{flags}\t0\t0\t{metric}\t{to}\t0\t0\t0\n")
        };
        let table = [
            (vec![], None),
            (vec![route("eth0", "00FFFFFF", "0001", 0)], None),
            (vec![route("eth0", "00000000", "0003", 100), route("eth1", "00000000", "0003", 50)], Some("eth1")),
            (vec![route("wg0", "00000000", "0001", 0), route("eth1", "00000000", "0003", 50)], Some("eth1")),
            (vec![route("wg0", "00000000", "0001", 0)], Some("wg0")),
            (vec!["eth0 00000000".into()], None),
        ];
        for (routes, expected) in table {
            let text: String = iter::once(head.to_owned()).chain(routes).collect();
            assert_eq!(default_route(&text).as_deref(), expected, "{text}");
        }
    }
}
