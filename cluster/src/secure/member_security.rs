//! How the agents of the cluster are secured: access control, TLS, gossip keys and clocks. Each tells it about itself,
//! over gossip's connections, which reach all of them.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use futures_util::{StreamExt, stream};
use sha2::{Digest as _, Sha256};
use usher_catalog::authz::AclSettings;
use usher_gossip::{
    Gossip, Keyring, SecurityReporter,
    membership::{Member, MemberStatus},
};
use usher_invariant::DebugUnwrap as _;
use usher_model::api::SecuritySettings;
use usher_net::{
    tls::{AuthorityIdentity, pem},
    transport::AgentTransport,
};
use usher_platform::clock;

use crate::{context::NodeContext, server_member::ServerMember};

/// Members asked at a time.
const MAX_REQUESTS: usize = 16;
/// Bytes of a hash that are told: enough to compare, and no help in finding a key.
const HASH_BYTES: usize = 6;

/// A member, and how it is secured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSecurity {
    pub name: String,
    pub is_server: bool,
    pub status: MemberStatus,
    /// Its report about itself, or the reason for having none.
    pub settings: Result<SecuritySettings, String>,
    /// Milliseconds by which its clock is at least ahead of this agent's; negative if it is behind.
    pub clock_ahead: i64,
}

/// Tells other members how this agent is secured.
pub(crate) fn reporter(node: &NodeContext, keyring: Arc<Keyring>) -> SecurityReporter {
    let acl = node.options.acl.settings.clone();
    let transport = node.transport.clone();
    let problem = node.secrets_problem.clone();
    SecurityReporter::new(move || {
        let settings = SecuritySettings { problem: problem.lock().clone(), ..settings(&acl, &transport, &keyring) };
        serde_json::to_vec(&settings).debug_unwrap()
    })
}

/// The hash by which members name this authority, in PEM, as their signer or as the only one that they trust.
pub(crate) fn authority_hash(authority: &str) -> String {
    hash(pem::certificates_in(authority).unwrap_or_default().iter().take(1).map(AsRef::as_ref))
}

fn settings(acl: &AclSettings, transport: &AgentTransport, keyring: &Keyring) -> SecuritySettings {
    let tls = transport.current();
    let options = tls.options();
    let switches = [
        ("verify_outgoing", options.verify_outgoing),
        ("verify_server_hostname", options.verify_server_hostname),
        ("verify_incoming", options.verify_incoming),
    ];
    let authorities: BTreeSet<&[u8]> = tls.authorities().iter().map(AsRef::as_ref).collect();
    let identities: BTreeSet<_> = tls.authorities().iter().map(AuthorityIdentity::of).collect();
    let since_1970 = |time: SystemTime| clock::since_1970(time);
    SecuritySettings {
        access_control: access_control(acl),
        tls: switches.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name.to_owned()).collect(),
        authorities: if authorities.is_empty() { String::new() } else { hash(authorities) },
        authority_keys: if identities.is_empty() {
            String::new()
        } else {
            hash(identities.iter().map(AuthorityIdentity::as_bytes))
        },
        signer: tls.signing_authority().map_or_default(|authority| hash([authority.as_ref()])),
        certificate_ends: tls.dates().iter().map(|it| since_1970(it.validity.end).as_secs()).min(),
        signed_until: transport.signed_until().map(|ends| since_1970(ends).as_secs()),
        problem: String::new(),
        gossip_key: keyring.primary_key().map_or_default(|key| hash([key.as_bytes()])),
        gossip_keys: keyring.key_count(),
        clock: milliseconds(since_1970(clock::now())),
    }
}

fn access_control(settings: &AclSettings) -> String {
    if !settings.enabled {
        return "off".to_owned();
    }
    let policy = if settings.allow_by_default { "allow" } else { "deny" };
    if settings.enforce { policy.to_owned() } else { format!("{policy}, not enforced") }
}

fn hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    let digest = parts.into_iter().fold(Sha256::new(), |digest, part| digest.chain_update(part)).finalize();
    let mut hash = usher_syntax::hex(&digest);
    hash.truncate(2 * HASH_BYTES);
    hash
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Milliseconds by which a clock that was read some time between `before` and `after` differs from this one at least.
fn clock_difference(clock: u64, before: u64, after: u64) -> i64 {
    let difference = if clock > after {
        i128::from(clock) - i128::from(after)
    } else if clock < before {
        i128::from(clock) - i128::from(before)
    } else {
        0
    };
    i64::try_from(difference).unwrap_or(if difference > 0 { i64::MAX } else { i64::MIN })
}

/// Asks each of these members how it is secured.
pub(crate) async fn ask_members(gossip: &Gossip, members: Vec<Member>) -> Vec<MemberSecurity> {
    let asked = stream::iter(members).map(|member| async move {
        let begin = clock::now();
        let started = Instant::now();
        let answer = match member.status {
            MemberStatus::Failed => Err("it is down".to_owned()),
            _ => gossip.describe_security(&member).await.map_err(|error| error.to_string()),
        };
        let before = milliseconds(clock::since_1970(begin));
        let after = before.saturating_add(milliseconds(started.elapsed()));
        let settings = answer
            .and_then(|json| serde_json::from_slice::<SecuritySettings>(&json).map_err(|error| error.to_string()));
        MemberSecurity {
            name: member.name.to_string(),
            is_server: ServerMember::of(&member).is_some(),
            status: member.status,
            clock_ahead: settings.as_ref().map_or(0, |it| clock_difference(it.clock, before, after)),
            settings,
        }
    });
    asked.buffered(MAX_REQUESTS).collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_the_request_is_no_difference() {
        for (clock, expected) in [(1000, 0), (1040, 0), (1100, 0), (1101, 1), (5100, 4000), (900, -100)] {
            assert_eq!(clock_difference(clock, 1000, 1100), expected, "{clock}");
        }
        assert_eq!(clock_difference(u64::MAX, 0, 0), i64::MAX);
    }
}
