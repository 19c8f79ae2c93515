//! Receives and sends datagrams with io_uring, on Linux 6.1 and newer.
//!
//! One receive request stays with the kernel (multishot `recvmsg`). Each datagram is written to a buffer from a ring
//! shared with the kernel, and reported by a completion. The buffer is returned when its reply is sent. Replies are
//! `sendmsg` requests, all submitted by one system call. The kernel works on the ring only within system calls of its
//! thread (`DEFER_TASKRUN`), so nothing here runs concurrently with the kernel:
//!
//! ```text
//!   enter: wait ─► completions ─► up to BATCH datagrams ─► replies ─► enter: send ─► buffers returned
//! ```
//!
//! Under load, waking a thread for each datagram is wasteful. After a batch of several datagrams the thread sleeps
//! until a batch is full, at most for BUSY_WAIT if there is anything by then (Linux 6.12 and newer). Otherwise it is
//! woken by the first datagram.
//!
//! When all buffers are in use, the kernel ends the receive request with ENOBUFS. It is submitted again as soon as
//! buffers are returned. An error of the ring itself makes it *broken*: it is closed, and the caller falls back to
//! `recvmmsg`.
#![allow(unsafe_code, reason = "buffers shared with the kernel; each use says why it is sound")]

use std::{
    alloc::{self, Layout},
    collections::VecDeque,
    io::{self, PipeReader},
    net::UdpSocket,
    os::fd::AsRawFd,
    sync::atomic::{AtomicU16, Ordering},
    time::{Duration, SystemTime},
};

use io_uring::{IoUring, Probe, cqueue, opcode, squeue, types};

use super::{
    BATCH, LOOK_UP, REQUEST_MAX,
    gso::{GsoMessages, GsoSender, SEND_FLAGS},
    peer::{CONTROL, DatagramPeer, NAME, empty_header},
    socket::{age, last_arrival},
};

/// Number of receive buffers, a power of two: for the batch being answered, and as many for datagrams that arrive
/// meanwhile.
const SLOTS: u16 = 128;
/// Size in bytes of the header before each datagram, with the lengths of its parts (`struct io_uring_recvmsg_out`).
const HEADER: usize = 16;
/// Size of a buffer in bytes: header, name, control message, datagram.
const SLOT: usize = HEADER + size_of::<[u64; NAME]>() + size_of::<[u64; CONTROL]>() + REQUEST_MAX;
/// Size of the submission queue: a batch of replies, one receive request, one cancellation.
const ENTRIES: u32 = 128;
/// Size of the completion queue: more than there can be datagrams and failed replies.
const COMPLETIONS: u32 = 512;
/// The buffer group. There is no other.
const GROUP: u16 = 0;
/// Indexes of the socket and the shutdown pipe in the ring's file table.
const SOCKET: types::Fixed = types::Fixed(0);
const SHUTDOWN_FILE: types::Fixed = types::Fixed(1);

/// Ids of requests in their completions. Replies have their index.
const RECEIVE: u64 = u64::MAX;
const CANCEL: u64 = u64::MAX - 1;
const SHUTDOWN_ID: u64 = u64::MAX - 2;

/// A batch with at least this many datagrams marks the thread as busy.
const BUSY: usize = 4;
/// How long a busy thread waits for a full batch, in microseconds.
const BUSY_WAIT: u32 = 50;
/// Number of system calls to fill a batch if the kernel has more datagrams.
const GATHER_TRIES: usize = 4;
/// Attempts to submit before the ring counts as broken. Each one fails only for lack of memory.
const SUBMIT_TRIES: usize = 100;
/// Attempts to cancel the receive request, of [`CANCEL_WAIT`] each, before the buffers are left to the kernel for good.
const CANCEL_TRIES: usize = 100;
const CANCEL_WAIT: types::Timespec = types::Timespec::new().nsec(10_000_000);

/// Receives datagrams through a ring, and holds the current batch.
pub(super) struct UringReceiver {
    engine: UringEngine,
    batch: Vec<ReceivedDatagram>,
    control_max: usize,
    busy: bool,
    /// Whether more datagrams have arrived: reported by completions, or still in the kernel.
    has_reported: bool,
    has_unreported: bool,
    /// Arrival time of the newest reported datagram, if there is a queue.
    newest: Option<SystemTime>,
}

/// A datagram of the current batch.
struct ReceivedDatagram {
    slot: u16,
    length: usize,
    peer: DatagramPeer,
}

impl UringReceiver {
    /// Creates a ring for `socket`, to be used by this thread. Fails if the kernel does not support or allow it. Data
    /// in `shutdown_pipe` ends every wait, because the shutdown of a socket does not end a receive request.
    pub(super) fn new(socket: &UdpSocket, shutdown_pipe: &PipeReader, wildcard: bool) -> io::Result<Self> {
        let control_max = if wildcard { size_of::<[u64; CONTROL]>() } else { 0 };
        let engine = UringEngine::new(socket, shutdown_pipe, control_max)?;
        Ok(Self {
            engine,
            batch: Vec::with_capacity(BATCH),
            control_max,
            busy: false,
            has_reported: false,
            has_unreported: false,
            newest: None,
        })
    }

    /// Whether the ring is closed. All further calls fail.
    pub(super) fn is_broken(&self) -> bool {
        self.engine.ring.is_none()
    }

    /// Breaks the ring.
    #[cfg(test)]
    pub(super) fn fail(&mut self) {
        self.engine.close();
    }

    /// From now on receives only datagrams that have arrived already.
    pub(super) fn stop_waiting(&mut self) {
        self.engine.waits = false;
    }

    /// Waits for datagrams and receives up to BATCH of them; 0 after a timeout.
    pub(super) fn receive(&mut self, socket: &UdpSocket) -> io::Result<usize> {
        self.give_back();
        // All reported datagrams are answered before more are fetched, so that one arrival time holds for all of them.
        if !self.has_reported {
            self.has_unreported = self.engine.fetch(self.busy)? || self.engine.is_full();
            let is_queued = self.has_unreported || self.engine.arrivals.len() >= BATCH;
            self.newest = if is_queued { last_arrival(socket) } else { None };
        }
        while self.batch.len() < BATCH {
            let Some(entry) = self.engine.arrivals.pop_front() else { break };
            if !cqueue::more(entry.flags()) {
                self.engine.armed = false;
            }
            match usize::try_from(entry.result()) {
                Ok(length) => self.take(&entry, length),
                // All buffers were in use. They are returned before the next request.
                Err(_) if entry.result() == -libc::ENOBUFS => {}
                Err(_) if self.batch.is_empty() => return Err(io::Error::from_raw_os_error(-entry.result())),
                // Reported again by the next request.
                Err(_) => {}
            }
        }
        self.has_reported = !self.engine.arrivals.is_empty();
        self.busy = self.batch.len() >= BUSY;
        Ok(self.batch.len())
    }

    /// Minimum time that the datagrams of the last batch have waited, if others are queued after them and it is known.
    pub(super) fn queue_delay(&self) -> Duration {
        let is_last = self.batch.len() < BATCH && !self.has_reported && !self.has_unreported;
        self.newest.filter(|_| !is_last).map(age).unwrap_or_default()
    }

    /// The bytes of datagram `at` of the last batch.
    pub(super) fn packet(&self, at: usize) -> &[u8] {
        let start = HEADER + size_of::<[u64; NAME]>() + self.control_max;
        let bytes =
            |datagram: &ReceivedDatagram| self.engine.buffers.get(datagram.slot)?.get(start..start + datagram.length);
        self.batch.get(at).and_then(bytes).unwrap_or_default()
    }

    /// The peer of datagram `at`.
    pub(super) fn peer(&self, at: usize) -> Option<&DatagramPeer> {
        self.batch.get(at).map(|datagram| &datagram.peer)
    }

    /// Sends replies, each to the peer of the datagram with its index, and returns the buffers of the batch.
    pub(super) fn send<'r>(
        &mut self,
        socket: &UdpSocket,
        sender: &mut GsoSender,
        replies: impl Iterator<Item = (usize, &'r [u8])>,
    ) {
        let Self { engine, batch, .. } = self;
        let replies = replies.filter_map(|(at, reply)| Some((&batch.get(at)?.peer, reply)));
        engine.send(socket, sender.group_replies(replies));
        self.give_back();
    }

    fn take(&mut self, entry: &cqueue::Entry, length: usize) {
        let Some(slot) = cqueue::buffer_select(entry.flags()) else { return };
        let bytes = self.engine.buffers.get(slot).and_then(|bytes| bytes.get(..length)).unwrap_or_default();
        let Ok(message) = types::RecvMsgOut::parse(bytes, &self.engine.template) else {
            self.engine.buffers.give_back([slot].into_iter());
            return;
        };
        let mut peer = DatagramPeer { name_len: message.incoming_name_len(), ..DatagramPeer::default() };
        fill(&mut peer.name, message.name_data());
        if self.control_max > 0 && !message.is_control_data_truncated() {
            fill(&mut peer.control, message.control_data());
            peer.control_len = message.incoming_control_len();
            peer.forget_interface();
        }
        self.batch.push(ReceivedDatagram { slot, length: message.payload_data().len(), peer });
    }

    fn give_back(&mut self) {
        self.engine.buffers.give_back(self.batch.iter().map(|datagram| datagram.slot));
        self.batch.clear();
    }
}

/// Copies bytes into words.
fn fill(words: &mut [u64], bytes: &[u8]) {
    for (word, chunk) in words.iter_mut().zip(bytes.chunks(size_of::<u64>())) {
        let mut padded = [0; size_of::<u64>()];
        padded.iter_mut().zip(chunk).for_each(|(byte, value)| *byte = *value);
        *word = u64::from_ne_bytes(padded);
    }
}

/// The ring, and the memory that the kernel uses.
struct UringEngine {
    /// `None` if the ring is broken.
    ring: Option<IoUring>,
    buffers: BufferRing,
    /// Read by the kernel for each datagram. Boxed, because it must not move during a receive request.
    template: Box<libc::msghdr>,
    /// Whether the kernel has the receive request.
    armed: bool,
    /// Whether to wait if no datagram has arrived.
    waits: bool,
    /// Its completions.
    arrivals: VecDeque<cqueue::Entry>,
    /// Messages that could not be sent: index and error.
    refused: Vec<(usize, io::Error)>,
}

impl UringEngine {
    fn new(socket: &UdpSocket, shutdown_pipe: &PipeReader, control_max: usize) -> io::Result<Self> {
        let mut builder = IoUring::builder();
        builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag().setup_cqsize(COMPLETIONS);
        let ring = builder.build(ENTRIES)?;
        let mut probe = Probe::new();
        ring.submitter().register_probe(&mut probe)?;
        let operations =
            [opcode::RecvMsg::CODE, opcode::SendMsg::CODE, opcode::PollAdd::CODE, opcode::AsyncCancel::CODE];
        let features = ring.params();
        let complete = features.is_feature_skip_cqe_on_success() && features.is_feature_ext_arg();
        if !complete || !operations.iter().all(|&code| probe.is_supported(code)) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        ring.submitter().register_files(&[socket.as_raw_fd(), shutdown_pipe.as_raw_fd()])?;
        let buffers = BufferRing::new(&ring)?;
        let mut template = Box::new(empty_header());
        template.msg_namelen = size_of::<[u64; NAME]>() as libc::socklen_t;
        template.msg_controllen = control_max as _;
        let arrivals = VecDeque::with_capacity(COMPLETIONS as usize);
        let refused = Vec::with_capacity(BATCH);
        let mut engine = Self { ring: Some(ring), buffers, template, armed: false, waits: true, arrivals, refused };
        // A kernel that does not support the request refuses it here.
        engine.push(
            &opcode::PollAdd::new(SHUTDOWN_FILE, libc::POLLIN.cast_unsigned().into()).build().user_data(SHUTDOWN_ID),
        )?;
        engine.arm()?;
        engine.submit()?;
        engine.reap();
        match engine.arrivals.front().map(cqueue::Entry::result) {
            Some(error) if error < 0 => {
                engine.armed = false;
                Err(io::Error::from_raw_os_error(-error))
            }
            _ => Ok(engine),
        }
    }

    /// Waits for datagrams, at most [`LOOK_UP`]. Returns whether the kernel has more, which it has not reported.
    fn fetch(&mut self, busy: bool) -> io::Result<bool> {
        let fetched = self.try_to_fetch(busy);
        if fetched.is_err() {
            self.close();
        }
        fetched
    }

    fn try_to_fetch(&mut self, busy: bool) -> io::Result<bool> {
        if !self.armed {
            self.arm()?;
        }
        if self.arrivals.is_empty() {
            if self.waits { self.wait(busy) } else { self.submit() }?;
            self.reap();
        }
        // The kernel reports only 32 datagrams of a long queue at once, and sets a flag if there are more.
        for _ in 0..GATHER_TRIES {
            let reported = self.arrivals.len();
            if !self.may_have_more() || reported >= BATCH {
                break;
            }
            self.submit()?;
            self.reap();
            if self.arrivals.len() == reported {
                return Ok(false);
            }
        }
        Ok(self.may_have_more())
    }

    /// Whether the kernel may have datagrams that it has not reported. Linux 7.3 leaves the flag set after the last one.
    fn may_have_more(&mut self) -> bool {
        self.ring.as_mut().is_some_and(|ring| ring.submission().taskrun())
    }

    /// Whether the last completion ended the receive request, because there were no buffers left.
    fn is_full(&self) -> bool {
        self.arrivals.back().is_some_and(|entry| !cqueue::more(entry.flags()))
    }

    /// Submits the receive request. It ends with an error or when there is no buffer.
    fn arm(&mut self) -> io::Result<()> {
        let entry = opcode::RecvMsgMulti::new(SOCKET, &raw const *self.template, GROUP).build().user_data(RECEIVE);
        self.push(&entry)?;
        self.armed = true;
        Ok(())
    }

    fn push(&mut self, entry: &squeue::Entry) -> io::Result<()> {
        let ring = self.ring.as_mut().ok_or_else(closed)?;
        // SAFETY: what the requests of this file point to is there for as long as they are: the template and the
        // buffers until receiving has ended (`close`), messages until they are submitted (`send`).
        let pushed = unsafe { ring.submission().push(entry) };
        pushed.map_err(|_full| io::ErrorKind::OutOfMemory.into())
    }

    /// Submits the queued requests and waits for datagrams.
    fn wait(&mut self, busy: bool) -> io::Result<()> {
        let ring = self.ring.as_mut().ok_or_else(closed)?;
        let timeout = types::Timespec::from(LOOK_UP);
        let arguments = types::SubmitArgs::new().timespec(&timeout);
        let result = if busy && ring.params().is_feature_min_timeout() {
            ring.submitter().submit_with_args(BATCH, &arguments.min_wait_usec(BUSY_WAIT))
        } else {
            ring.submitter().submit_with_args(1, &arguments)
        };
        match result {
            Err(error) if !is_pause(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Submits all queued requests.
    fn submit(&mut self) -> io::Result<()> {
        let ring = self.ring.as_mut().ok_or_else(closed)?;
        for _ in 0..SUBMIT_TRIES {
            match ring.submit() {
                Err(error) if !is_pause(&error) => return Err(error),
                _ if ring.submission().is_empty() => return Ok(()),
                _ => {}
            }
        }
        Err(io::ErrorKind::OutOfMemory.into())
    }

    /// Reads the completions.
    fn reap(&mut self) {
        let Some(ring) = &mut self.ring else { return };
        for entry in ring.completion() {
            match entry.user_data() {
                RECEIVE => self.arrivals.push_back(entry),
                CANCEL | SHUTDOWN_ID => {}
                // Only failed replies have completions.
                number => {
                    let error = io::Error::from_raw_os_error(-entry.result());
                    self.refused.extend(usize::try_from(number).map(|number| (number, error)));
                }
            }
        }
    }

    /// Sends messages. Those that the system does not accept now are dropped.
    fn send(&mut self, socket: &UdpSocket, mut messages: GsoMessages<'_>) {
        self.refused.clear();
        let queued = self.queue(&messages).and_then(|()| self.submit());
        // SEND_FLAGS forbid waiting, so a reply is sent or refused when it is submitted. If submitting fails, the
        // kernel could read a reply the next time the ring is used, when its memory is gone. So the ring is closed.
        if queued.is_err() {
            self.close();
        }
        self.reap();
        for (at, error) in self.refused.drain(..) {
            messages.resend_unsegmented(socket, at, &error);
        }
    }

    fn queue(&mut self, messages: &GsoMessages<'_>) -> io::Result<()> {
        for (number, header) in (0..).zip(messages.headers()) {
            let entry = opcode::SendMsg::new(SOCKET, header).flags(SEND_FLAGS.cast_unsigned()).build();
            self.push(&entry.flags(squeue::Flags::SKIP_SUCCESS).user_data(number))?;
        }
        Ok(())
    }

    /// Stops receiving and closes the ring. The socket can then be used without it.
    fn close(&mut self) {
        let stopped = self.stop_receiving();
        if let Some(ring) = self.ring.take() {
            let _ = ring.submitter().unregister_files();
        }
        if stopped.is_err() || self.armed {
            // The kernel may still use the memory.
            self.buffers.leak();
            std::mem::forget(std::mem::replace(&mut self.template, Box::new(empty_header())));
        }
    }

    /// Cancels the receive request and waits for its end.
    fn stop_receiving(&mut self) -> io::Result<()> {
        let ring = self.ring.as_mut().ok_or_else(closed)?;
        if !ring.submission().is_empty() {
            // The cancellation would also submit requests that failed before.
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        if self.armed {
            self.push(&opcode::AsyncCancel::new(RECEIVE).build().user_data(CANCEL))?;
        }
        for _ in 0..CANCEL_TRIES {
            self.reap();
            self.armed &= self.arrivals.drain(..).all(|entry| cqueue::more(entry.flags()));
            let Some(ring) = self.ring.as_mut().filter(|_| self.armed) else { break };
            match ring.submitter().submit_with_args(1, &types::SubmitArgs::new().timespec(&CANCEL_WAIT)) {
                Err(error) if !is_pause(&error) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Drop for UringEngine {
    fn drop(&mut self) {
        self.close();
    }
}

fn closed() -> io::Error {
    io::ErrorKind::NotConnected.into()
}

/// Whether the error is temporary: a timeout, a signal, or a lack of memory.
fn is_pause(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR | libc::EAGAIN | libc::EBUSY))
}

/// Memory for datagrams, and the ring by which the kernel gets buffers.
struct BufferRing {
    memory: *mut u8,
    tail: u16,
    is_leaked: bool,
}

impl BufferRing {
    const RING: usize = SLOTS as usize * size_of::<types::BufRingEntry>();

    fn new(ring: &IoUring) -> io::Result<Self> {
        // SAFETY: the layout is not empty.
        let memory = unsafe { alloc::alloc_zeroed(Self::layout()) };
        if memory.is_null() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let mut buffers = Self { memory, tail: 0, is_leaked: false };
        // SAFETY: the ring of entries is at the beginning of the memory, aligned to a page, and has SLOTS entries. The
        // memory lives until the ring is closed (`UringEngine::close`).
        unsafe { ring.submitter().register_buf_ring_with_flags(memory as u64, SLOTS, GROUP, 0)? };
        buffers.give_back(0..SLOTS);
        Ok(buffers)
    }

    fn layout() -> Layout {
        const PAGE: usize = 4096;
        const BYTES: usize = BufferRing::RING + SLOTS as usize * SLOT;
        const LAYOUT: Layout = match Layout::from_size_align(BYTES, PAGE) {
            Ok(layout) => layout,
            Err(_) => panic!("a page is a power of two"),
        };
        LAYOUT
    }

    /// The bytes of a buffer.
    fn get(&self, slot: u16) -> Option<&[u8]> {
        if slot >= SLOTS {
            return None;
        }
        // SAFETY: within the allocation, which was zeroed. The kernel writes there only during system calls of this
        // thread on the ring, for which `UringEngine` takes `&mut self`.
        Some(unsafe { std::slice::from_raw_parts(self.memory.add(Self::RING + usize::from(slot) * SLOT), SLOT) })
    }

    /// Returns buffers to the kernel.
    fn give_back(&mut self, slots: impl Iterator<Item = u16>) {
        let previous_tail = self.tail;
        let entries = self.memory.cast::<types::BufRingEntry>();
        for slot in slots.filter(|slot| *slot < SLOTS) {
            // SAFETY: the entry is one of SLOTS at the beginning of the memory, and the buffer one of those behind
            // them. The kernel reads the entry only after the tail has been moved over it. Written by fields: the tail
            // is in a field of the first entry that these do not touch.
            unsafe {
                let entry = &mut *entries.add(usize::from(self.tail % SLOTS));
                entry.set_addr(self.memory.add(Self::RING + usize::from(slot) * SLOT) as u64);
                entry.set_len(SLOT as u32);
                entry.set_bid(slot);
            }
            self.tail = self.tail.wrapping_add(1);
        }
        if self.tail != previous_tail {
            // SAFETY: `entries` is the base of the ring, aligned and initialized; the tail is a u16 the kernel only
            // reads.
            unsafe {
                let tail = types::BufRingEntry::tail(entries).cast_mut();
                AtomicU16::from_ptr(tail).store(self.tail, Ordering::Release);
            }
        }
    }

    /// Leaves the memory to the kernel for good.
    fn leak(&mut self) {
        self.is_leaked = true;
    }
}

impl Drop for BufferRing {
    fn drop(&mut self) {
        if !self.is_leaked {
            // SAFETY: made in `new` with this layout; the kernel has let go of it.
            unsafe { alloc::dealloc(self.memory, Self::layout()) };
        }
    }
}
