//! The invariants of a secured cluster:
//!
//! - A secret that was replaced, used or revoked never works again, and a rotation replaces all that it has begun with.
//! - A revoked host has no token until it gets a ticket.
//! - Every write that was applied, and every token that a host has got, is in an audit log, or the log tells of a gap.
//! - In the end every host works that nobody has revoked, with its service, and all have the same secrets.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use usher_catalog::{
    CatalogState,
    acl::{AclToken, Secret},
};
use usher_model::HealthStatus;
use usher_net::tls::pem;
use usher_telemetry::audit::AuditLog;
use uuid::Uuid;

use super::{
    audited_api::{KEY_PREFIX, read_audit_log},
    board::{HOSTS, SERVERS, SecretsBoard, name},
    hosts::{first_token, registers_with_first_token},
};
use crate::{faults::Host, layout::own_service};

/// The secrets of membership, as the catalogs of the servers have shown them.
#[derive(Default)]
pub(super) struct SecretsHistory {
    /// The newest log entry that was looked at, and the secrets that were valid then, with their descriptions.
    index: u64,
    valid: BTreeMap<Secret, String>,
    ended: BTreeSet<Secret>,
    /// Secrets from before the rotation that began at this index.
    doomed: Option<(u64, BTreeSet<Secret>)>,
    /// Tokens that each host has had.
    host_tokens: BTreeMap<String, BTreeSet<Uuid>>,
    /// Hosts that have missed a rotation.
    were_away: BTreeSet<String>,
    /// Keys that clients have written. A restore may have removed them since.
    written: BTreeSet<String>,
}

impl SecretsHistory {
    pub(super) fn look(&mut self, board: &SecretsBoard) -> Result<(), String> {
        let servers = board.agents.iter().filter(|(host, agent)| **host < SERVERS && agent.catalog().is_ready());
        let newest = servers.map(|(_, agent)| agent.catalog().state()).max_by_key(|state| state.applied_index());
        let Some(state) = newest.filter(|state| state.applied_index() > self.index) else { return Ok(()) };
        self.index = state.applied_index();
        self.look_at_secrets(&state)?;
        self.written.extend(state.keys_with_prefix(KEY_PREFIX).value.iter().map(|entry| entry.key.to_string()));
        for (host, since) in &board.revoked {
            if self.index >= *since
                && state.tokens_about_host(&name(*host)).iter().any(|it| it.revoked_host().is_none())
            {
                return Err(format!("dead secrets: host {host} was revoked, and has a token or a ticket"));
            }
        }
        Ok(())
    }

    fn look_at_secrets(&mut self, state: &CatalogState) -> Result<(), String> {
        let tokens: Vec<_> = state.tokens().value.into_iter().filter(|token| token.is_of_membership()).collect();
        let of_servers = (state.server_secret().clone(), "the servers' secret".to_owned());
        let secrets = tokens.iter().map(|token| (token.secret.clone(), token.description.clone()));
        let valid: BTreeMap<Secret, String> = secrets.chain([of_servers]).collect();
        self.ended.extend(self.valid.keys().filter(|secret| !valid.contains_key(secret)).cloned());
        let rotation = state.rotations().current.as_ref().filter(|rotation| rotation.secrets.is_some());
        if let Some((_, doomed)) = self.doomed.take_if(|(begun, _)| rotation.is_none_or(|it| it.begin_index != *begun))
        {
            self.ended.extend(doomed);
        }
        if let Some(rotation) = rotation.filter(|_| self.doomed.is_none()) {
            let outlasts =
                |it: &AclToken| it.revoked_host().is_some() || it.as_ticket().is_some_and(|it| it.is_for_return);
            let former = tokens.iter().filter(|token| token.create_index < rotation.begin_index && !outlasts(token));
            let former = former.map(|token| token.secret.clone()).chain([state.server_secret().clone()]);
            self.doomed = Some((rotation.begin_index, former.collect()));
        }
        for token in &tokens {
            if let Some(host) = token.host() {
                self.host_tokens.entry(host.to_owned()).or_default().insert(token.accessor);
            }
            self.were_away.extend(token.as_ticket().filter(|it| it.is_for_return).map(|it| it.node.to_owned()));
        }
        self.valid = valid;
        match self.valid.iter().find(|(secret, _)| self.ended.contains(secret)) {
            Some((_, description)) => Err(format!("dead secrets: {description:?} works after its end")),
            None => Ok(()),
        }
    }

    /// `Ok` if all hosts work; otherwise the first reason.
    pub(super) fn all_work(&self, board: &SecretsBoard) -> Result<(), String> {
        let agent = |host| board.agents.get(&host).ok_or(format!("host {host} is not running"));
        let (first, state) = (agent(0)?, agent(0)?.catalog().state());
        if let Some(rotation) = &state.rotations().current {
            let leader = board.agents.values().find(|agent| agent.status().is_leader);
            return Err(format!(
                "a rotation is at {:?}: {:?}",
                rotation.phase,
                leader.map(|it| it.secrets().rotation_status().waiting)
            ));
        }
        let authorities = |host: Host| -> Result<Vec<String>, String> {
            Ok(agent(host)?.options().tls.current().authorities().iter().map(pem::to_text).collect())
        };
        for host in 0..HOSTS {
            let (node, agent) = (name(host), agent(host)?);
            let entry = state.stored_node(&node).ok_or(format!("{node} is not in the catalog"))?;
            let has_lost_right = host >= SERVERS && registers_with_first_token(host) && self.were_away.contains(&node);
            let token = agent.acl_resolver().agent_tokens().agent.clone();
            let is_healthy = entry.host_check().is_some_and(|check| check.status == HealthStatus::Passing);
            let problems = [
                (!is_healthy, "is not healthy"),
                (state.token_by_secret(&token).is_none(), "has no valid token"),
                (
                    host < SERVERS && state.token_by_secret(&first_token(host).as_str().into()).is_none(),
                    "has a former first token",
                ),
                (host < SERVERS && agent.catalog().state().applied_index() != state.applied_index(), "is behind"),
                (
                    host < SERVERS
                        && agent.pools().members_wan().iter().filter(|it| it.status.as_str() == "alive").count()
                            < SERVERS,
                    "lacks servers in the WAN pool",
                ),
                (authorities(host)?.len() != 1 || authorities(host)? != authorities(0)?, "trusts other authorities"),
                (
                    agent.role().server_outage().is_some()
                        || agent.role().last_call_error().is_some() && host >= SERVERS,
                    "reaches no server",
                ),
                (entry.service(&own_service(&node)).is_none() && !has_lost_right, "has lost its service"),
                (first.pools().members_lan().iter().all(|member| member.name != node), "is no member"),
            ];
            if let Some((_, problem)) = problems.iter().find(|(has_it, _)| *has_it) {
                return Err(format!("{node} {problem}"));
            }
        }
        Ok(())
    }

    /// Compares the audit logs with the writes and joins that the catalogs have shown. Returns the number of audited writes.
    pub(super) fn check_audit_logs(&self, board: &SecretsBoard) -> Result<u32, String> {
        let read = |host, logs: &[AuditLog]| -> Vec<_> {
            logs.iter().enumerate().map(|(process, log)| read_audit_log(host, process, log)).collect()
        };
        let logs: BTreeMap<Host, _> = board.audit_logs.iter().map(|(host, logs)| (*host, read(*host, logs))).collect();
        let is_gap = |line: &Value| line["type"] == "MissingEvents";

        let mut audited = 0;
        for key in &self.written {
            let numbers: Vec<usize> = key.split('/').filter_map(|part| part.parse().ok()).collect();
            let (own, next) = (&logs[&numbers[0]][numbers[1]], logs[&numbers[0]].get(numbers[1] + 1));
            if own.iter().any(|line| line["request"]["endpoint"] == format!("/v1/kv/{key}")) {
                audited += 1;
            } else if !next.and_then(|lines| lines.first()).is_some_and(is_gap) {
                return Err(format!("audit: the write of {key} is in no log, and no gap is told"));
            }
        }

        let of_servers = || logs.range(..SERVERS).flat_map(|(_, processes)| processes).flatten();
        let gaps = of_servers().filter(|line| is_gap(line)).count();
        for (node, tokens) in &self.host_tokens {
            let is_join = |line: &&Value| line["request"]["endpoint"] == **node && line["auth"].is_object();
            let (tokens, joins) = (tokens.len(), of_servers().filter(is_join).count());
            if tokens > joins + gaps {
                return Err(format!("audit: {node} has had {tokens} tokens, and {joins} joins are recorded"));
            }
        }
        Ok(audited)
    }
}
