//! Receives datagrams in batches with `recvmmsg`.
//!
//! A batch owns the memory that the kernel writes to. `receive` waits for one datagram and takes all others that are
//! queued. On a socket bound to the wildcard address the kernel reports the destination address of each request
//! (`IP_PKTINFO`). Other sockets do not need it.
#![allow(unsafe_code, reason = "recvmmsg has no safe binding here; each use says why it is sound")]

use std::{io, net::UdpSocket, os::fd::AsRawFd, ptr};

use usher_invariant::DebugUnwrap as _;

use super::{
    BATCH, MAX_REQUEST,
    peer::{CONTROL, DatagramPeer, NAME, empty_header},
};

/// Memory that the kernel writes to. Accessed through a raw pointer, because the message headers point into it.
struct MmsgBuffers {
    packets: [[u8; MAX_REQUEST]; BATCH],
    peers: [DatagramPeer; BATCH],
}

/// A batch of datagrams.
pub(super) struct MmsgBatch {
    buffers: *mut MmsgBuffers,
    received: Vec<libc::mmsghdr>,
    receive_into: Vec<libc::iovec>,
    control_max: usize,
    /// Flags of each call.
    flags: libc::c_int,
}

impl MmsgBatch {
    /// Creates a batch. With `wildcard` it stores the destination address of each request.
    pub(super) fn new(wildcard: bool) -> Self {
        // SAFETY: every field of `MmsgBuffers` is plain integers, for which all bytes zero is a value.
        let buffers = Box::into_raw(Box::new(unsafe { std::mem::zeroed::<MmsgBuffers>() }));
        let mut receive_into = Vec::with_capacity(BATCH);
        for at in 0..BATCH {
            // SAFETY: `buffers` is a live allocation that only this batch uses, and `at` is below BATCH.
            let packet = unsafe { (&raw mut (*buffers).packets).cast::<[u8; MAX_REQUEST]>().add(at) };
            receive_into.push(libc::iovec { iov_base: packet.cast(), iov_len: MAX_REQUEST });
        }
        let control_max = if wildcard { CONTROL * size_of::<u64>() } else { 0 };
        let header = libc::mmsghdr { msg_hdr: empty_header(), msg_len: 0 };
        let received = vec![header; BATCH];
        let flags = libc::MSG_WAITFORONE;
        let mut batch = Self { buffers, received, receive_into, control_max, flags };
        (0..BATCH).for_each(|at| batch.prepare(at));
        batch
    }

    /// From now on receives only datagrams that have arrived already.
    pub(super) fn stop_waiting(&mut self) {
        self.flags = libc::MSG_DONTWAIT;
    }

    /// Waits for a datagram, and receives all that are queued. A packet of length 0 is an empty datagram, or the
    /// shutdown of the socket.
    pub(super) fn receive(&mut self, socket: &UdpSocket) -> io::Result<usize> {
        let count = u32::try_from(BATCH).debug_unwrap_or(1);
        // SAFETY: `received` holds BATCH headers; each points to a name, a control buffer and an iovec of this batch
        // that stay where they are while the batch lives, with their true lengths. No reference to them exists now.
        let received = unsafe {
            libc::recvmmsg(socket.as_raw_fd(), self.received.as_mut_ptr(), count, self.flags as _, ptr::null_mut())
        };
        let received = usize::try_from(received).map_err(|_| io::Error::last_os_error())?;
        (0..received).for_each(|at| self.take(at));
        Ok(received)
    }

    /// The bytes of datagram `at` of the last batch.
    pub(super) fn packet(&self, at: usize) -> &[u8] {
        let length = self.received.get(at).map_or(0, |header| header.msg_len as usize);
        // SAFETY: the kernel wrote at most MAX_REQUEST bytes there; it writes only within `receive`, which takes `&mut
        // self`. `at` is below BATCH where `received` has it, and with length 0 nothing is read.
        let packets = unsafe { &(*self.buffers).packets };
        packets.get(at).and_then(|packet| packet.get(..length)).debug_unwrap()
    }

    /// The peer of datagram `at`.
    pub(super) fn peer(&self, at: usize) -> Option<&DatagramPeer> {
        // SAFETY: as in `packet`.
        let peers = unsafe { &(*self.buffers).peers };
        peers.get(at)
    }

    /// Stores the lengths that the kernel wrote to header `at`, and prepares it for the next datagram.
    fn take(&mut self, at: usize) {
        let Some(header) = self.received.get(at) else { return };
        let control_len = kept_control(&header.msg_hdr, self.control_max);
        let name_len = header.msg_hdr.msg_namelen;
        // SAFETY: as in `packet`, and `&mut self` makes this the only access.
        let peers = unsafe { &mut (*self.buffers).peers };
        if let Some(peer) = peers.get_mut(at) {
            peer.name_len = name_len;
            peer.control_len = control_len;
            peer.forget_interface();
        }
        self.prepare(at);
    }

    /// Resets the pointers and lengths of header `at`, which the kernel overwrites.
    fn prepare(&mut self, at: usize) {
        let Some(header) = self.received.get_mut(at).filter(|_| at < BATCH) else { return };
        let iovec = self.receive_into.as_mut_ptr().wrapping_add(at);
        // SAFETY: `buffers` is live and `at` is below BATCH, the length of `received`; only addresses are taken.
        let (name, control) = unsafe {
            let peer = (&raw mut (*self.buffers).peers).cast::<DatagramPeer>().add(at);
            (&raw mut (*peer).name, &raw mut (*peer).control)
        };
        let message = &mut header.msg_hdr;
        message.msg_name = name.cast();
        message.msg_namelen = size_of::<[u64; NAME]>() as libc::socklen_t;
        message.msg_iov = iovec;
        message.msg_iovlen = 1;
        message.msg_control = if self.control_max == 0 { ptr::null_mut() } else { control.cast() };
        message.msg_controllen = self.control_max as _;
        message.msg_flags = 0;
    }
}

impl Drop for MmsgBatch {
    fn drop(&mut self) {
        // SAFETY: made by `Box::into_raw` in `new`, freed nowhere else.
        drop(unsafe { Box::from_raw(self.buffers) });
    }
}

/// The length of a datagram's control message; 0 if it was truncated or does not fit.
fn kept_control(header: &libc::msghdr, max: usize) -> u32 {
    let length: usize = header.msg_controllen as _;
    if header.msg_flags & libc::MSG_CTRUNC != 0 || length > max { 0 } else { u32::try_from(length).debug_unwrap() }
}
