//! Collects the effects that foca requests while it runs.

use std::{net::SocketAddr, time::Duration};

use foca::{Message, Notification, Runtime, Timer};
use tokio::time::Instant;

use crate::identity::MemberIdentity;

/// Effects requested since they were last applied, and the state of the current probe.
#[derive(Debug, Default)]
pub(super) struct FocaEffects {
    pub(super) sends: Vec<(MemberIdentity, Vec<u8>)>,
    pub(super) timers: Vec<(Timer<MemberIdentity>, Duration)>,
    /// Whether a member came up, went down or was replaced.
    pub(super) changed: bool,
    /// Members that live on although they were declared dead.
    pub(super) returned: Vec<SocketAddr>,
    /// Member that did not answer a probe.
    pub(super) failed_probe: Option<MemberIdentity>,
    pub(super) probe: Option<ActiveProbe>,
    /// Whether the probed member has acknowledged the ping directly since this was last taken.
    pub(super) acknowledged: bool,
    /// Incarnation of this member, as foca sends it in every datagram.
    pub(super) incarnation: foca::Incarnation,
}

/// A probe in progress.
#[derive(Debug)]
pub(super) struct ActiveProbe {
    pub(super) target: MemberIdentity,
    pub(super) number: foca::ProbeNumber,
    /// The ping as foca encoded it.
    pub(super) ping: Vec<u8>,
    pub(super) answered: bool,
    pub(super) sent: Option<Instant>,
}

impl FocaEffects {
    /// The ping of the probe of `target`, if it is not acknowledged yet.
    pub(super) fn unacked_ping(&self, target: &MemberIdentity) -> Option<&[u8]> {
        self.probe.as_ref().filter(|it| it.target == *target && !it.answered).map(|it| it.ping.as_slice())
    }

    /// Records an ack. Returns whether it is the first one of the current probe.
    fn record_ack(&mut self, from: MemberIdentity, number: foca::ProbeNumber) -> bool {
        let probe = self.probe.as_mut().filter(|it| it.target == from && it.number == number);
        probe.is_some_and(|probe| !std::mem::replace(&mut probe.answered, true))
    }
}

impl Runtime<MemberIdentity> for FocaEffects {
    fn notify(&mut self, notification: Notification<'_, MemberIdentity>) {
        match notification {
            Notification::Rename(old, new) if old.started == new.started => {
                self.changed = true;
                self.returned.push(new.address());
            }
            Notification::MemberUp(_) | Notification::MemberDown(_) | Notification::Rename(..) => self.changed = true,
            Notification::ProbeFailed(_, target) => self.failed_probe = Some(*target),
            Notification::DataReceived(header) => match &header.message {
                Message::Ack(number) => self.acknowledged = self.record_ack(header.src, *number),
                Message::ForwardedAck { origin, probe_number } => {
                    self.record_ack(*origin, *probe_number);
                }
                _ => {}
            },
            Notification::DataSent(header) => {
                self.incarnation = header.src_incarnation;
                if let (Message::Ping(number), Some((_, ping))) = (&header.message, self.sends.last()) {
                    let number = *number;
                    let ping = ping.clone();
                    self.probe = Some(ActiveProbe { target: header.dst, number, ping, answered: false, sent: None });
                }
            }
            Notification::Rejoin(_) => self.incarnation = 0,
            Notification::Active | Notification::Idle | Notification::Defunct => {}
        }
    }

    fn send_to(&mut self, to: MemberIdentity, data: &[u8]) {
        self.sends.push((to, data.to_vec()));
    }

    fn submit_after(&mut self, event: Timer<MemberIdentity>, after: Duration) {
        self.timers.push((event, after));
    }
}
