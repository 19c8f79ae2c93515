//! Simulated pool: many members on a seeded network that loses, delays and partitions. Hosts crash, stall and restart.
//! Time is virtual; a minute among ten members takes milliseconds.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    net::SocketAddr,
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::Instant;

use crate::{
    GossipPool, GossipTuning, LeaveGuard,
    admission::{JoinReason, PoolAdmission},
    core::{CoreOutput, CoreSettings, GossipCore, ReplyContent::MissingItems, RequestOutcome},
    departed::DepartedLimits,
    envelope::OVERHEAD,
    event::NewEvent,
    exchange::{ExchangeReply, ExchangeRequest},
    membership::{Member, MemberStatus, MemberTags},
    name_registry::NameRegistry,
    table::ReapTimeouts,
};

/// One-way delay: 0.2 to 2 ms.
const DELAY_MICROS: std::ops::Range<u64> = 200..2000;
/// Retransmission timeouts of TCP: for the first packet, and for data.
const SYN_AGAIN: Duration = Duration::from_secs(1);
const DATA_AGAIN: Duration = Duration::from_millis(200);

pub(crate) struct SimulatedPool {
    pub(crate) now: Instant,
    start: Instant,
    rng: StdRng,
    hosts: BTreeMap<SocketAddr, SimulatedMember>,
    events: BinaryHeap<Reverse<ScheduledEvent>>,
    /// When each host has to be called next. Has outdated entries, too.
    timers: BinaryHeap<Reverse<(Instant, SocketAddr)>>,
    count: u64,
    lives: u64,
    /// One-way delay between two hosts, by their numbers, to which up to a tenth is added. `None` means 0.2 to 2 ms.
    pub(crate) latency: Option<fn(usize, usize) -> Duration>,
    /// Share of packets that are lost.
    pub(crate) loss: f64,
    /// Partitions: hosts on different sides do not reach each other. Hosts on no side reach all.
    sides: BTreeMap<SocketAddr, usize>,
    unplugged: BTreeSet<SocketAddr>,
    /// Cut links: packets from the first host do not reach the second.
    cuts: BTreeSet<(SocketAddr, SocketAddr)>,
    pub(crate) reap_timeouts: ReapTimeouts,
    /// Bytes and datagrams sent, envelopes included.
    pub(crate) sent: (u64, u64),
    /// Bytes of requests and replies over TCP.
    pub(crate) asked: u64,
    /// Number of times that a member was woken by a timer.
    pub(crate) timer_calls: u64,
    /// Whether `seen` is kept; a large pool has no room for it.
    pub(crate) records_statuses: bool,
    /// Member lists published while `seen` is not kept.
    pub(crate) publications: u64,
    /// Running members that the first one has listed as failed while `seen` is not kept.
    pub(crate) wrongly_failed: BTreeSet<SocketAddr>,
    /// All statuses ever published: time, observer, member, status.
    pub(crate) seen: Vec<(Duration, String, String, MemberStatus)>,
    /// Events delivered at each host since its start.
    delivered: BTreeMap<SocketAddr, Vec<String>>,
}

struct SimulatedMember {
    core: GossipCore,
    name: String,
    /// The host does nothing before this time.
    stalled_until: Instant,
    /// Whether datagrams are lost while the host is stalled, as with full socket buffers.
    deaf: bool,
    has_left: bool,
}

struct ScheduledEvent {
    key: (Instant, u64),
    event: NetworkEvent,
}

enum NetworkEvent {
    Datagram { to: SocketAddr, payload: Vec<u8> },
    Request { from: SocketAddr, to: SocketAddr, request: Box<ExchangeRequest>, until: Instant },
    Reply { to: SocketAddr, from: SocketAddr, reply: ExchangeReply },
    ConnectionRefused { at: SocketAddr, to: SocketAddr },
}

pub(crate) fn address(number: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, u8::try_from(number / 250).unwrap(), u8::try_from(number % 250).unwrap() + 1], 8301))
}

fn number(address: SocketAddr) -> usize {
    let SocketAddr::V4(address) = address else { unreachable!("made by `address`") };
    let [_, _, hundreds, rest] = address.ip().octets();
    usize::from(hundreds) * 250 + usize::from(rest) - 1
}

pub(crate) fn name(number: usize) -> String {
    format!("n{number}")
}

impl SimulatedPool {
    pub(crate) fn new(seed: u64) -> Self {
        let now = Instant::now();
        Self {
            now,
            start: now,
            rng: StdRng::seed_from_u64(seed),
            hosts: BTreeMap::new(),
            events: BinaryHeap::new(),
            timers: BinaryHeap::new(),
            count: 0,
            lives: 0,
            latency: None,
            loss: 0.0,
            sides: BTreeMap::new(),
            unplugged: BTreeSet::new(),
            cuts: BTreeSet::new(),
            reap_timeouts: ReapTimeouts { failed: Duration::from_hours(72), left: Duration::from_hours(24) },
            sent: (0, 0),
            asked: 0,
            timer_calls: 0,
            records_statuses: true,
            publications: 0,
            wrongly_failed: BTreeSet::new(),
            seen: Vec::new(),
            delivered: BTreeMap::new(),
        }
    }

    /// A pool of `hosts` members that know each other.
    pub(crate) fn with_members(seed: u64, hosts: usize) -> Self {
        let mut pool = Self::new(seed);
        for number in 0..hosts {
            pool.start(number, &name(number));
            if number > 0 {
                pool.join(number, 0);
            }
            pool.run_for(Duration::from_millis(50));
        }
        pool.until("everybody knows everybody", |pool| pool.all_see_alive());
        pool
    }

    pub(crate) fn start(&mut self, number: usize, name: &str) {
        self.start_with(number, name, |_| ());
    }

    pub(crate) fn start_with(&mut self, number: usize, name: &str, change: impl FnOnce(&mut CoreSettings)) {
        self.lives += 1;
        self.unplugged.remove(&address(number));
        let mut settings = CoreSettings {
            pool: GossipPool::Lan,
            tuning: GossipTuning::default(),
            name: name.to_owned(),
            node_id: format!("id of {name}"),
            advertise: address(number),
            tags: MemberTags::from_texts((0..10).map(|n| (format!("tag{n}"), format!("value of tag {n}")))),
            started: 1_000_000 + self.lives,
            reap_timeouts: self.reap_timeouts,
            departed_limits: DepartedLimits::DEFAULT,
            overhead: OVERHEAD,
            names: NameRegistry::default(),
            leave_guard: LeaveGuard::default(),
            admission: PoolAdmission::default(),
            has_new_join_entries: false,
        };
        change(&mut settings);
        let core = GossipCore::new(settings, StdRng::from_rng(&mut self.rng), self.now);
        let host =
            SimulatedMember { core, name: name.to_owned(), stalled_until: self.now, deaf: false, has_left: false };
        self.hosts.insert(address(number), host);
        self.delivered.insert(address(number), Vec::new());
        self.schedule_timer(address(number));
    }

    /// Ends the process; its host refuses connections.
    pub(crate) fn kill(&mut self, number: usize) {
        self.hosts.remove(&address(number)).unwrap();
    }

    /// Ends the host; nothing answers.
    pub(crate) fn unplug(&mut self, number: usize) {
        self.kill(number);
        self.unplugged.insert(address(number));
    }

    pub(crate) fn stall(&mut self, number: usize, time: Duration, deaf: bool) {
        let until = self.now + time;
        let host = self.host(number);
        (host.stalled_until, host.deaf) = (until, deaf);
        self.schedule_timer(address(number));
    }

    /// Partitions the pool into groups of hosts. No groups end the partition.
    pub(crate) fn partition(&mut self, groups: &[&[usize]]) {
        self.sides.clear();
        for (side, group) in groups.iter().enumerate() {
            self.sides.extend(group.iter().map(|number| (address(*number), side)));
        }
    }

    /// Loses everything that `from` sends to `to` from now on.
    pub(crate) fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((address(from), address(to)));
    }

    pub(crate) fn join(&mut self, number: usize, to: usize) {
        let request = self.hosts[&address(number)].core.join_request(self.now, JoinReason::Operator, address(to));
        self.send_request(address(number), address(to), request, Duration::from_secs(10));
    }

    /// Joins at once and returns the refusal, if there is one.
    pub(crate) fn join_now(&mut self, number: usize, to: usize) -> Result<(), String> {
        let now = self.now;
        let mut request = self.hosts[&address(number)].core.join_request(now, JoinReason::Operator, address(to));
        let reply = loop {
            let outcome = self.host(to).core.handle_request(now, request, MissingItems);
            self.process_outputs(address(to));
            match outcome {
                RequestOutcome::Reply(reply) => break reply,
                RequestOutcome::VerifyHolder { holder, expected, refusal, request: retry } => {
                    let is_there = self
                        .hosts
                        .get_mut(&holder)
                        .map(|it| it.core.handle_request(now, ExchangeRequest::Identify, MissingItems));
                    if is_there == Some(RequestOutcome::Reply(expected)) {
                        break ExchangeReply::Refused(refusal);
                    }
                    self.host(to).core.declare_down(now, holder);
                    request = *retry;
                }
            }
        };
        if let ExchangeReply::Refused(reason) = reply {
            return Err(reason);
        }
        self.host(number).core.on_reply(now, address(to), reply);
        self.process_outputs(address(number));
        Ok(())
    }

    pub(crate) fn leave(&mut self, number: usize) {
        let now = self.now;
        self.host(number).core.leave(now, None);
        self.process_outputs(address(number));
        self.until("it has left", |pool| pool.hosts[&address(number)].has_left);
    }

    /// Calls `act` on the core of a host.
    pub(crate) fn with_core<R>(&mut self, number: usize, act: impl FnOnce(&mut GossipCore, Instant) -> R) -> R {
        let now = self.now;
        let result = act(&mut self.host(number).core, now);
        self.process_outputs(address(number));
        result
    }

    pub(crate) fn fire(&mut self, number: usize, name: &str) {
        let event = NewEvent { name: name.to_owned(), payload: vec![7; 100], ..NewEvent::default() };
        self.with_core(number, |core, now| core.fire(now, event, None)).unwrap();
    }

    /// Names of the events delivered at a host since its start.
    pub(crate) fn delivered_events(&self, number: usize) -> &[String] {
        &self.delivered[&address(number)]
    }

    pub(crate) fn members(&self, number: usize) -> &[Member] {
        self.hosts[&address(number)].core.members()
    }

    pub(crate) fn status(&self, at: usize, name: &str) -> Option<MemberStatus> {
        self.members(at).iter().find(|it| it.name == name).map(|it| it.status)
    }

    /// Whether all other hosts that have not left see the member `of` with this status.
    pub(crate) fn all_see(&self, name: &str, status: Option<MemberStatus>) -> bool {
        let others = self.hosts.values().filter(|host| host.name != name && !host.has_left);
        others
            .into_iter()
            .all(|host| host.core.members().iter().find(|it| it.name == name).map(|it| it.status) == status)
    }

    /// Status of a member as one host sees it.
    pub(crate) fn status_at(&self, number: usize, name: &str) -> Option<MemberStatus> {
        let members = self.hosts[&address(number)].core.members();
        members.iter().find(|it| it.name == name).map(|it| it.status)
    }

    pub(crate) fn all_see_alive(&self) -> bool {
        let names: Vec<&str> = self.hosts.values().filter(|it| !it.has_left).map(|it| it.name.as_str()).collect();
        names.iter().all(|name| self.all_see(name, Some(MemberStatus::Alive)))
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.now - self.start
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.step(end) {}
        self.now = end;
    }

    /// Runs until the condition holds, at most five minutes. Returns the time it took.
    pub(crate) fn until(&mut self, expectation: &str, condition: impl Fn(&Self) -> bool) -> Duration {
        self.within(Duration::from_secs(300), expectation, condition)
    }

    pub(crate) fn within(&mut self, time: Duration, expectation: &str, condition: impl Fn(&Self) -> bool) -> Duration {
        let (start, end) = (self.now, self.now + time);
        while !condition(self) {
            assert!(self.step(end), "{expectation}: not within {time:?}");
        }
        self.now - start
    }

    /// Handles the next event or timer until `end`. Returns whether there was one.
    fn step(&mut self, end: Instant) -> bool {
        let event = self.events.peek().map(|Reverse(scheduled)| scheduled.key.0);
        while let Some(Reverse((due, address))) = self.timers.peek() {
            if self.next_due(*address) == Some(*due) {
                break;
            }
            self.timers.pop();
        }
        let timer = self.timers.peek().map(|Reverse(timer)| *timer);
        let is_event = match (event, timer) {
            (Some(event), Some((timer, _))) => event <= timer,
            (event, _) => event.is_some(),
        };
        let due = if is_event { event } else { timer.map(|(due, _)| due) };
        let Some(due) = due.filter(|due| *due <= end) else { return false };
        self.now = self.now.max(due);
        if is_event {
            let Reverse(scheduled) = self.events.pop().unwrap();
            self.handle_event(scheduled.event);
        } else if let Some((_, address)) = timer {
            self.timer_calls += 1;
            self.hosts.get_mut(&address).unwrap().core.on_timer(self.now);
            self.process_outputs(address);
        }
        true
    }

    fn next_due(&self, address: SocketAddr) -> Option<Instant> {
        let host = self.hosts.get(&address)?;
        Some(host.core.next_due()?.max(host.stalled_until))
    }

    fn schedule_timer(&mut self, address: SocketAddr) {
        self.timers.extend(self.next_due(address).map(|due| Reverse((due, address))));
    }

    fn handle_event(&mut self, event: NetworkEvent) {
        let to = match &event {
            NetworkEvent::Datagram { to, .. } | NetworkEvent::Request { to, .. } | NetworkEvent::Reply { to, .. } => {
                *to
            }
            NetworkEvent::ConnectionRefused { at, .. } => *at,
        };
        let now = self.now;
        let Some(host) = self.hosts.get_mut(&to) else { return };
        if host.stalled_until > now {
            if host.deaf && matches!(event, NetworkEvent::Datagram { .. }) {
                return;
            }
            let until = host.stalled_until;
            return self.schedule(until, event);
        }
        match event {
            NetworkEvent::Datagram { payload, .. } => _ = host.core.on_datagram(now, &payload),
            NetworkEvent::Reply { from, reply, .. } => host.core.on_reply(now, from, reply),
            NetworkEvent::ConnectionRefused { to, .. } => host.core.on_connection_refused(now, to),
            NetworkEvent::Request { from, request, until, .. } => {
                self.asked += u64::try_from(request.encode().len() + OVERHEAD).unwrap();
                if let RequestOutcome::Reply(reply) = host.core.handle_request(now, *request, MissingItems) {
                    self.asked += u64::try_from(reply.encode().len() + OVERHEAD).unwrap();
                    self.process_outputs(to);
                    let at = now + self.tcp_delay(1);
                    if at <= until && self.reaches(to, from) {
                        self.schedule(at, NetworkEvent::Reply { to: from, from: to, reply });
                    }
                }
            }
        }
        self.process_outputs(to);
    }

    fn process_outputs(&mut self, at: SocketAddr) {
        self.schedule_timer(at);
        let Some(host) = self.hosts.get_mut(&at) else { return };
        for output in host.core.take_outputs() {
            match output {
                CoreOutput::Datagram { to, payload } => {
                    self.sent.0 += u64::try_from(payload.len() + OVERHEAD).unwrap();
                    self.sent.1 += 1;
                    let is_lost = self.rng.random_bool(self.loss) || !self.reaches(at, to);
                    if !is_lost {
                        let delay = self.delay(at, to);
                        self.schedule(self.now + delay, NetworkEvent::Datagram { to, payload });
                    }
                }
                CoreOutput::Request { to, request, deadline } => self.send_request(at, to, request, deadline),
                CoreOutput::Members(members) if !self.records_statuses => {
                    self.publications += 1;
                    if at == address(0) {
                        let failed =
                            members.iter().filter(|it| it.status == MemberStatus::Failed).map(|it| it.gossip_address());
                        self.wrongly_failed.extend(failed.filter(|address| self.hosts.contains_key(address)));
                    }
                }
                CoreOutput::Members(members) => {
                    let host = &self.hosts[&at];
                    let statuses =
                        members.iter().map(|it| (self.elapsed(), host.name.clone(), it.name.clone(), it.status));
                    let statuses: Vec<_> = statuses.collect();
                    self.seen.extend(statuses);
                }
                CoreOutput::Event(event) => self.delivered.entry(at).or_default().push(event.event.event.name.clone()),
                CoreOutput::Left => self.hosts.get_mut(&at).unwrap().has_left = true,
            }
        }
    }

    fn send_request(&mut self, from: SocketAddr, to: SocketAddr, request: ExchangeRequest, deadline: Duration) {
        // An unreachable host never replies.
        if !self.reaches(from, to) || !self.reaches(to, from) || self.unplugged.contains(&to) {
            return;
        }
        if !self.hosts.contains_key(&to) {
            let at = self.now + self.tcp_again(SYN_AGAIN, 2) + self.tcp_delay(2);
            return self.schedule(at, NetworkEvent::ConnectionRefused { at: from, to });
        }
        let syn = self.tcp_again(SYN_AGAIN, 2);
        let at = self.now + syn + self.tcp_delay(3);
        let until = self.now + deadline;
        if at <= until {
            self.schedule(at, NetworkEvent::Request { from, to, request: Box::new(request), until });
        }
    }

    fn delay(&mut self, from: SocketAddr, to: SocketAddr) -> Duration {
        match self.latency {
            Some(latency) => latency(number(from), number(to)).mul_f64(self.rng.random_range(1.0..1.1)),
            None => Duration::from_micros(self.rng.random_range(DELAY_MICROS)),
        }
    }

    /// Delay of TCP over this many ways through the network. The last one carries data, which is retransmitted until it
    /// arrives.
    fn tcp_delay(&mut self, ways: u32) -> Duration {
        let delay = Duration::from_micros(self.rng.random_range(DELAY_MICROS));
        delay * ways + self.tcp_again(DATA_AGAIN, 1)
    }

    /// Total time that TCP waits for retransmissions until `ways` packets arrive.
    fn tcp_again(&mut self, first: Duration, ways: i32) -> Duration {
        let (mut waited, mut pause) = (Duration::ZERO, first);
        while waited < Duration::from_secs(30) && !self.rng.random_bool((1.0 - self.loss).powi(ways)) {
            waited += pause;
            pause *= 2;
        }
        waited
    }

    fn reaches(&self, from: SocketAddr, to: SocketAddr) -> bool {
        match (self.sides.get(&from), self.sides.get(&to)) {
            (Some(from), Some(to)) if from != to => false,
            _ => !self.cuts.contains(&(from, to)),
        }
    }

    fn schedule(&mut self, at: Instant, event: NetworkEvent) {
        self.count += 1;
        self.events.push(Reverse(ScheduledEvent { key: (at, self.count), event }));
    }

    fn host(&mut self, number: usize) -> &mut SimulatedMember {
        self.hosts.get_mut(&address(number)).unwrap()
    }

    /// Number of live members that anybody saw as failed or left after `since`.
    pub(crate) fn false_alarms(&self, since: Duration) -> usize {
        let living: BTreeSet<&str> = self.hosts.values().map(|it| it.name.as_str()).collect();
        let is_gone = |status| matches!(status, MemberStatus::Failed | MemberStatus::Left);
        let false_alarms = self
            .seen
            .iter()
            .filter(|(at, _, of, status)| *at >= since && is_gone(*status) && living.contains(of.as_str()));
        false_alarms.map(|(_, _, of, _)| of).collect::<BTreeSet<_>>().len()
    }
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for ScheduledEvent {}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.key.cmp(&other.key)
    }
}
