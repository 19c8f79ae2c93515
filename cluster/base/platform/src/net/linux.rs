//! Calls for networks that only Linux has.

use std::{
    fs,
    io::{self, PipeReader, PipeWriter},
};

use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};
use socket2::Socket;

use super::interface::HostInterface;

const MOVE: SpliceFlags = SpliceFlags::MOVE.union(SpliceFlags::NONBLOCK);

/// A pipe through which the kernel moves bytes from one socket to another. No call waits.
pub struct KernelPipe(PipeReader, PipeWriter);

impl KernelPipe {
    /// A pipe for `size` bytes, or fewer if the system does not allow that many. `None` if there is none.
    pub fn open(size: usize) -> Option<Self> {
        let (reader, writer) = io::pipe().ok()?;
        let _smaller = fcntl_setpipe_size(&writer, size);
        Some(Self(reader, writer))
    }

    /// Moves up to `length` bytes in, and returns their number; 0 at the end of the stream.
    pub fn fill_from(&self, socket: &Socket, length: usize) -> io::Result<usize> {
        Ok(splice(socket, None, &self.1, None, length, MOVE)?)
    }

    /// Moves up to `length` bytes out, and returns their number.
    pub fn empty_into(&self, socket: &Socket, length: usize) -> io::Result<usize> {
        Ok(splice(&self.0, None, socket, None, length, MOVE)?)
    }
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
    use std::iter;

    use super::*;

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
