//! Entry point that fuzzes a member without sockets, for `tests/fuzz`.

#![allow(clippy::expect_used, reason = "for `tests/fuzz`")]

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::Instant;
use usher_model::{MemberRole, TagKey};

use crate::{
    EncryptionPolicy, GossipPool, Keyring, LeaveGuard, NameRegistry,
    core::{CoreOutput, CoreSettings, GossipCore, ReplyContent::MissingItems, RequestOutcome},
    datagram,
    departed::DepartedLimits,
    envelope::{Envelope, OVERHEAD},
    exchange::{ExchangeReply, ExchangeRequest},
    stream::StreamTransport,
    table::ReapTimeouts,
    timing::GossipTuning,
};

const OWN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 8301);
const OTHER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2)), 8301);

/// Feeds a member one step after the other. The first byte of a step says what the rest is: a `d`atagram, a re`q`uest
/// or a `r`eply without the envelope, `t`ime that passes in tenths of a second, or a `f`rame with the envelope.
///
/// # Panics
///
/// If the member sends something that another one cannot read.
pub fn member<'a>(steps: impl Iterator<Item = &'a [u8]>) {
    let mut now = Instant::now();
    let mut core = GossipCore::new(settings(), StdRng::seed_from_u64(1), now);
    for step in steps {
        match step {
            [b'd', datagram @ ..] => _ = core.on_datagram(now, datagram),
            [b'q', request @ ..] => {
                let outcome =
                    ExchangeRequest::decode(request).map(|request| core.handle_request(now, request, MissingItems));
                if let Ok(RequestOutcome::Reply(reply)) = outcome {
                    let read = ExchangeReply::decode(&reply.encode());
                    // The asker refuses a tag that is too long to copy.
                    assert!(
                        matches!(reply, ExchangeReply::Tag(_)) || read.as_ref() == Ok(&reply),
                        "{reply:?}: {read:?}"
                    );
                }
            }
            [b'r', reply @ ..] => _ = ExchangeReply::decode(reply).map(|reply| core.on_reply(now, OTHER, reply)),
            [b't', tenths, ..] => {
                let end = now + Duration::from_millis(100) * u32::from(*tenths);
                while let Some(due) = core.next_due().filter(|due| *due <= end) {
                    now = now.max(due);
                    core.on_timer(now);
                }
                now = end;
            }
            [b'f', frame @ ..] => open_frame(frame),
            _ => {}
        }
        for output in core.take_outputs() {
            match output {
                CoreOutput::Datagram { payload, .. } => {
                    assert!(datagram::Datagram::decode(&payload).is_ok(), "{payload:?}")
                }
                CoreOutput::Request { request, .. } => {
                    assert_eq!(ExchangeRequest::decode(&request.encode()), Ok(request))
                }
                CoreOutput::Members(_) | CoreOutput::Event(_) | CoreOutput::Left => {}
            }
        }
    }
}

fn settings() -> CoreSettings {
    CoreSettings {
        pool: GossipPool::Lan,
        tuning: GossipTuning::default(),
        name: "own".to_owned(),
        node_id: "id of own".to_owned(),
        advertise: OWN,
        tags: [(TagKey::Role, MemberRole::Client.as_str())].into_iter().collect(),
        started: 1,
        reap_timeouts: ReapTimeouts { failed: Duration::from_secs(20), left: Duration::from_secs(10) },
        departed_limits: DepartedLimits::DEFAULT,
        overhead: OVERHEAD,
        names: NameRegistry::default(),
        leave_guard: LeaveGuard::default(),
        admission: crate::PoolAdmission::default(),
        has_new_join_entries: false,
    }
}

/// Reads the bytes as a frame of another member, and asserts that they arrive as they are when this member seals them.
fn open_frame(bytes: &[u8]) {
    let keyring = Keyring::load(Some("AAAAAAAAAAAAAAAAAAAAAA=="), None).expect("the key is valid");
    let policy = EncryptionPolicy { verify_incoming: false, verify_outgoing: true };
    let transport = StreamTransport::new(Envelope::new("dc1", Arc::new(keyring), policy), OWN.ip(), &[]);
    let _ = transport.read(&mut &*bytes).now_or_never().expect("nothing waits");
    let opened = transport.envelope.open(&transport.envelope.seal(bytes.to_vec()));
    assert_eq!(opened.map(|packet| packet.payload).as_deref(), Ok(bytes));
}
