//! Ends the sessions that depend on a host: when that is out, or has booted since.

use futures_util::future::join_all;
use usher_catalog::{
    CatalogState,
    command::Command,
    session::{Session, SessionChange},
};
use usher_gossip::Gossip;
use usher_model::{NodeName, TagKey};

use super::host_survey::SurveyedHost;
use crate::liveness::{Verdict, times::PROBE_TIME};

/// The sessions that end.
#[derive(Debug, Default)]
pub(super) struct SessionEnds {
    /// The commands, each with the name of the node.
    pub(super) commands: Vec<(NodeName, Command)>,
    /// Whether further ones may end without any news from gossip.
    pub(super) is_open: bool,
}

impl SessionEnds {
    pub(super) async fn find(hosts: &[SurveyedHost], state: &CatalogState, gossip: &Gossip) -> Self {
        let of_hosts = hosts.iter().filter(|host| is_in_question(host, state)).map(async |host| {
            let has_ended = host.evidence.ends_sessions();
            let boot = if has_ended { None } else { confirmed_boot(host, state, gossip).await };
            let ends = |session: &Session| has_ended || boot.is_some_and(|boot| is_of_other_boot(session, boot));
            let sessions = state.sessions_of_node(&host.name).value;
            let ended = sessions.iter().filter(|session| session.depends_on_host() && ends(session));
            ended.map(|session| (host.name.clone(), Command::Session(SessionChange::Destroy(session.id)))).collect()
        });
        let of_hosts: Vec<Vec<_>> = join_all(of_hosts).await;
        Self { is_open: of_hosts.iter().any(Vec::is_empty), commands: of_hosts.into_iter().flatten().collect() }
    }
}

/// Whether the host has a session that may have to end.
pub(super) fn is_in_question(host: &SurveyedHost, state: &CatalogState) -> bool {
    let is_out = matches!(host.evidence.judge(), Verdict::Out(_));
    is_out && has_session(host, state, |_| true) || new_boot(host, state).is_some()
}

fn has_session(host: &SurveyedHost, state: &CatalogState, matches: impl Fn(&Session) -> bool) -> bool {
    state.sessions_of_node(&host.name).value.iter().any(|session| session.depends_on_host() && matches(session))
}

fn is_of_other_boot(session: &Session, boot: &str) -> bool {
    !session.boot.is_empty() && session.boot != boot
}

/// The boot in the host's record, if it has a session of another one.
fn new_boot<'h>(host: &'h SurveyedHost, state: &CatalogState) -> Option<&'h str> {
    let boot = host.member.as_ref()?.tags.get(TagKey::Boot)?;
    has_session(host, state, |session| is_of_other_boot(session, boot)).then_some(boot)
}

/// The same if the host itself says so: its record may be older than its newest session.
async fn confirmed_boot<'h>(host: &'h SurveyedHost, state: &CatalogState, gossip: &Gossip) -> Option<&'h str> {
    let boot = new_boot(host, state)?;
    let current = gossip.read_tag(host.member.as_ref()?, TagKey::Boot, PROBE_TIME).await?;
    (current == boot).then_some(boot)
}
