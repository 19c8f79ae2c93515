//! Sends the replies of a batch, as few messages as possible.
//!
//! Replies of equal length to one peer become one message, which the kernel splits into datagrams again
//! (`UDP_SEGMENT`). The network stack, which costs more than everything here, is then passed once for all of them.
//! Clients that send many queries from one socket (forwarding resolvers, load balancers) receive the same datagrams as
//! before.
//!
//! Kernels before 4.18 would ignore the request and send one long datagram, so the kernel is asked first. Not every route
//! supports it either: some devices lack checksum offload. A refused message is sent again datagram by datagram, with
//! `sendmsg`. If that works, segmentation is not used again.
#![allow(unsafe_code, reason = "sendmmsg, sendmsg and UDP_SEGMENT have no safe binding here")]

use std::{io, marker::PhantomData, net::UdpSocket, os::fd::AsRawFd, ptr};

use usher_invariant::DebugUnwrap as _;
use usher_platform::{error_codes::is_refusal, optional_call};

use super::{
    BATCH,
    peer::{CONTROL, DatagramPeer, empty_header},
};

/// Longest reply that is grouped: with headers it fits the minimum MTU of IPv6 (RFC 8200 section 5). Longer ones are
/// sent alone, because the kernel refuses to split and to fragment at once.
const MAX_SEGMENT: usize = 1232;
/// Maximum number of replies in one message, a limit of the kernel (`UDP_MAX_SEGMENTS`).
const MAX_SEGMENTS: usize = 64;
/// Maximum size of a message in bytes: it is one IPv4 packet until it is split.
const MAX_MESSAGE: usize = 65_507;
/// The socket option for the length of a message's datagrams (`linux/udp.h`; not in every libc).
const UDP_SEGMENT: libc::c_int = 103;
/// Words of its control message: a header and, padded, a 16-bit number.
const SEGMENT: usize = 3;

/// Errors, beside refusals, of a kernel that cannot split a message.
const CANNOT_SPLIT: [libc::c_int; 2] = [libc::EIO, libc::EMSGSIZE];

/// Flags for sending replies.
const SEND_FLAGS: libc::c_int = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;

/// Reusable buffers for messages.
pub(super) struct GsoSender {
    messages: Vec<libc::mmsghdr>,
    spans: Vec<MessageParts>,
    parts: Vec<libc::iovec>,
    controls: Vec<[u64; CONTROL + SEGMENT]>,
    segments: bool,
}

/// The parts of a message, and the length of its peer's own control message.
#[derive(Clone, Copy)]
struct MessageParts {
    first: usize,
    count: usize,
    control_len: u32,
}

/// Messages ready to be sent. They borrow the replies they point to.
pub(super) struct GsoMessages<'o> {
    outbox: &'o mut GsoSender,
    replies: PhantomData<&'o [u8]>,
}

/// Replies of one length to one peer.
struct ReplyGroup<'o> {
    peer: &'o DatagramPeer,
    length: usize,
    count: usize,
}

impl GsoSender {
    pub(super) fn new(socket: &UdpSocket) -> Self {
        Self {
            messages: Vec::with_capacity(BATCH),
            spans: Vec::with_capacity(BATCH),
            parts: Vec::with_capacity(BATCH),
            controls: vec![[0; CONTROL + SEGMENT]; BATCH],
            segments: has_segmentation(socket),
        }
    }

    /// Groups replies into messages. At most BATCH replies are allowed.
    pub(super) fn group_replies<'o>(
        &'o mut self,
        replies: impl Iterator<Item = (&'o DatagramPeer, &'o [u8])>,
    ) -> GsoMessages<'o> {
        let mut groups: [Option<ReplyGroup<'o>>; BATCH] = [const { None }; BATCH];
        let mut group_count = 0;
        let mut reply_groups: [(&[u8], usize); BATCH] = [(&[], 0); BATCH];
        let mut count = 0;
        for (slot, (peer, reply)) in reply_groups.iter_mut().zip(replies) {
            let group = self.group_of(&mut groups, &mut group_count, peer, reply.len());
            *slot = (reply, group);
            count += 1;
        }
        self.write_headers(groups.iter().flatten());
        self.write_parts(reply_groups.iter().take(count));
        GsoMessages { outbox: self, replies: PhantomData }
    }

    /// Adds a reply to its group, and returns the group's index.
    fn group_of<'o>(
        &self,
        groups: &mut [Option<ReplyGroup<'o>>; BATCH],
        group_count: &mut usize,
        peer: &'o DatagramPeer,
        length: usize,
    ) -> usize {
        if self.segments && length <= MAX_SEGMENT {
            let fits = |group: &ReplyGroup<'_>| {
                group.length == length
                    && group.count < MAX_SEGMENTS
                    && (group.count + 1) * length <= MAX_MESSAGE
                    && group.peer.is_same(peer)
            };
            let existing = groups.iter_mut().take(*group_count).flatten().enumerate().find(|(_, group)| fits(group));
            if let Some((at, group)) = existing {
                group.count += 1;
                return at;
            }
        }
        if let Some(slot) = groups.get_mut(*group_count) {
            *slot = Some(ReplyGroup { peer, length, count: 1 });
        }
        *group_count += 1;
        *group_count - 1
    }

    fn write_headers<'o>(&mut self, groups: impl Iterator<Item = &'o ReplyGroup<'o>>) {
        self.messages.clear();
        self.spans.clear();
        let mut first = 0;
        for (group, control) in groups.zip(&mut self.controls) {
            let mut header = empty_header();
            group.peer.put_into(&mut header);
            header.msg_iov = self.parts.as_mut_ptr().wrapping_add(first);
            header.msg_iovlen = group.count as _;
            if group.count > 1 {
                header.msg_controllen = add_segment(control, group.peer, group.length) as _;
                header.msg_control = control.as_mut_ptr().cast();
            }
            self.messages.push(libc::mmsghdr { msg_hdr: header, msg_len: 0 });
            // `count` grows to the number of parts while they are written.
            self.spans.push(MessageParts { first, count: 0, control_len: group.peer.control_len });
            first += group.count;
        }
    }

    fn write_parts<'o>(&mut self, reply_groups: impl Iterator<Item = &'o (&'o [u8], usize)>) {
        // Within the capacity, so the memory that headers point to does not move.
        self.parts.resize(BATCH, libc::iovec { iov_base: ptr::null_mut(), iov_len: 0 });
        for (reply, group) in reply_groups {
            let Some(span) = self.spans.get_mut(*group) else { continue };
            if let Some(part) = self.parts.get_mut(span.first + span.count) {
                *part = libc::iovec { iov_base: reply.as_ptr().cast_mut().cast(), iov_len: reply.len() };
            }
            span.count += 1;
        }
    }
}

impl GsoMessages<'_> {
    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.outbox.messages.len()
    }

    /// Sends all messages. Those that the system does not accept now are dropped.
    pub(super) fn send(&mut self, socket: &UdpSocket) {
        let mut at = 0;
        while let Some(rest) = self.outbox.messages.get_mut(at..).filter(|rest| !rest.is_empty()) {
            // SAFETY: the names, control bytes, parts and replies of the headers are borrowed by `self`.
            let error = match unsafe { send_messages(socket, rest) } {
                Ok(sent) => {
                    at += sent.max(1);
                    continue;
                }
                Err(error) => error,
            };
            match error.kind() {
                io::ErrorKind::Interrupted => {}
                // The send buffer is full.
                io::ErrorKind::WouldBlock => return,
                // This message cannot be sent (port 0, a firewall). The others may be.
                _ => {
                    self.resend_unsegmented(socket, at, &error);
                    at += 1;
                }
            }
        }
    }

    /// Sends the refused message `at` datagram by datagram, if segmentation or `sendmmsg` can be the reason.
    fn resend_unsegmented(&mut self, socket: &UdpSocket, at: usize, error: &io::Error) {
        let sender = &mut *self.outbox;
        let (Some(message), Some(span)) = (sender.messages.get(at), sender.spans.get(at)) else { return };
        if !is_refusal(error) && !error.raw_os_error().is_some_and(|code| CANNOT_SPLIT.contains(&code)) {
            return;
        }
        let mut header = message.msg_hdr;
        header.msg_iovlen = 1;
        header.msg_controllen = span.control_len as _;
        if span.control_len == 0 {
            header.msg_control = ptr::null_mut();
        }
        let mut any_sent = false;
        for part in sender.parts.iter_mut().skip(span.first).take(span.count) {
            header.msg_iov = part;
            // SAFETY: as in `send`, for one header with one part.
            any_sent |= unsafe { libc::sendmsg(socket.as_raw_fd(), &raw const header, SEND_FLAGS) } >= 0;
        }
        if any_sent && span.count > 1 {
            tracing::debug!("cannot send several replies in one call (UDP GSO), sending them one by one");
            sender.segments = false;
        }
    }
}

/// Calls `sendmmsg` without a message, to see whether the host allows the call.
pub(super) fn send_nothing(socket: &UdpSocket) -> io::Result<()> {
    // SAFETY: there is no header.
    unsafe { send_messages(socket, &mut []) }.map(drop)
}

/// Calls `sendmmsg`, and returns the number of messages that were sent.
///
/// # Safety
/// All pointers in the headers must be valid for reads of their lengths.
unsafe fn send_messages(socket: &UdpSocket, messages: &mut [libc::mmsghdr]) -> io::Result<usize> {
    let count = u32::try_from(messages.len()).debug_unwrap_or(1);
    // SAFETY: `messages` holds at least `count` headers, whose pointers the caller vouches for.
    let sent = unsafe { libc::sendmmsg(socket.as_raw_fd(), messages.as_mut_ptr(), count, SEND_FLAGS) };
    usize::try_from(sent).map_err(|_| io::Error::last_os_error())
}

/// Whether the kernel knows the socket option.
fn has_segmentation(socket: &UdpSocket) -> bool {
    let mut value: libc::c_int = 0;
    let mut length = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the option is an int, and the address and size of one are given.
    let done = unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::SOL_UDP, UDP_SEGMENT, (&raw mut value).cast(), &raw mut length)
    };
    let result = if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) };
    optional_call::UDP_SEGMENT.best_effort(result).is_some()
}

/// Writes the control messages of a segmented message: the peer's own, and the length of a datagram. Returns their
/// length.
fn add_segment(control: &mut [u64; CONTROL + SEGMENT], peer: &DatagramPeer, length: usize) -> usize {
    let own_words = (peer.control_len as usize).div_ceil(size_of::<u64>()).min(CONTROL);
    for (word, value) in control.iter_mut().zip(peer.control).take(own_words) {
        *word = value;
    }
    let header = size_of::<libc::cmsghdr>();
    let mut bytes = [0; SEGMENT * size_of::<u64>()];
    put(&mut bytes, 0, &(header + size_of::<u16>()).to_ne_bytes());
    put(&mut bytes, size_of::<usize>(), &libc::SOL_UDP.to_ne_bytes());
    put(&mut bytes, size_of::<usize>() + size_of::<libc::c_int>(), &UDP_SEGMENT.to_ne_bytes());
    put(&mut bytes, header, &u16::try_from(length).debug_unwrap().to_ne_bytes());
    let (words, _) = bytes.as_chunks();
    for (word, value) in control.iter_mut().skip(own_words).zip(words) {
        *word = u64::from_ne_bytes(*value);
    }
    own_words * size_of::<u64>() + (header + size_of::<u16>()).next_multiple_of(size_of::<usize>())
}

fn put(bytes: &mut [u8], at: usize, value: &[u8]) {
    for (byte, value) in bytes.iter_mut().skip(at).zip(value) {
        *byte = *value;
    }
}
