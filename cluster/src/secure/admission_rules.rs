//! Decides what a host gets for a ticket or for its token. Pure.

use std::sync::Arc;

use usher_catalog::{
    CatalogState, NodeEntry,
    acl::{AclChange, AclPolicy, AclToken, ServiceIdentity, Ticket},
    rotation::RotationTable,
};
use usher_gossip::membership::MemberStatus;
use usher_model::AnyCase;
use usher_rpc::admission::JoinRequest;
use uuid::Uuid;

/// Longest node name, in bytes.
const MAX_NAME_BYTES: usize = 512;

pub(crate) const UNKNOWN_TICKET: &str =
    "the ticket is not valid: it was used, has expired or was deleted. `usher secure ticket` creates a new one";

/// Result of a valid request to join.
#[derive(Debug)]
pub(crate) enum AdmissionDecision {
    /// The host has its token already.
    Known,
    /// Its token has ended, and it may ask for another one.
    MustRenew,
    New(TokenExchange),
}

/// A token for a host, and what ends with it.
#[derive(Debug)]
pub(crate) struct TokenExchange {
    pub(crate) node: String,
    /// The ticket or the token that the host has shown.
    pub(crate) proof: Arc<AclToken>,
    pub(crate) ended: Vec<Uuid>,
    pub(crate) created: Box<AclToken>,
}

impl TokenExchange {
    pub(crate) fn into_change(self) -> AclChange {
        let Self { node, proof, ended, created } = self;
        AclChange::ExchangeTokens { node, proof: proof.accessor, ended, created }
    }
}

/// Advice for a host that no token admits.
pub(crate) fn needs_ticket(node: &str) -> String {
    format!("start it with a ticket for its name in USHER_JOIN or secure_join_file: `usher secure ticket -node={node}`")
}

/// The reason to refuse a token of a host if the cluster may be the successor of a lost one, whose snapshot has the token.
pub(crate) fn awaited_restore(state: &CatalogState) -> Option<&'static str> {
    let reason =
        "this cluster knows no hosts. If its servers were rebuilt, restore their snapshot (usher snapshot restore)";
    (state.min_client_index() == 0 && state.rotations().replaced.is_empty() && !state.has_hosts()).then_some(reason)
}

/// Checks a request to join, and finds the changes it takes. `member` is the status of the member with the host's name.
pub(crate) fn admit(
    state: &CatalogState,
    JoinRequest { node, ticket, token, can_return, services, service_tokens }: &JoinRequest,
    member: Option<MemberStatus>,
    datacenter: &str,
    now: u64,
) -> Result<AdmissionDecision, String> {
    if node.is_empty() || node.len() > MAX_NAME_BYTES || node.chars().any(char::is_control) {
        return Err("the host has no valid name (node_name)".to_owned());
    }
    if Uuid::try_parse(token.reveal()).is_err() {
        return Err("the secret of a host's token is a UUID".to_owned());
    }
    let known = state.tokens_about_host(node);
    let revocation = known.iter().find(|it| it.revoked_host().is_some());
    let revoked = || Err(format!("{node} was revoked. To let it return, {}", needs_ticket(node)));
    // It repeats the request, or asks for the gossip key alone.
    if state.token_by_secret(token).is_some_and(|it| it.is_for_host(node) || it.is_shared_by_agents()) {
        return if revocation.is_some() { revoked() } else { Ok(AdmissionDecision::Known) };
    }
    let proof = state.token_by_secret(ticket).or_else(|| state.token_by_secret(&AclToken::return_secret(node, ticket)));
    let proof = proof.filter(|proof| proof.until.is_none_or(|until| until > now));
    if let Some(revocation) = revocation {
        // The host may have kept older tickets for any name, so these do not let it return.
        let may_return = proof.as_ref().is_some_and(|proof| is_named_ticket(proof) || is_later(proof, revocation));
        if !may_return {
            return revoked();
        }
    }
    if token == ticket {
        let gone = || match awaited_restore(state) {
            Some(reason) => format!("{reason}. Otherwise {node} needs a new token: {}", needs_ticket(node)),
            None => format!("the token of {node} was replaced or deleted. To let it return, {}", needs_ticket(node)),
        };
        let pass =
            proof.as_ref().filter(|proof| proof.as_ticket().is_some_and(|it| it.is_for_return)).ok_or_else(gone)?;
        // A host that cannot ask for another token gets its secret back if that has ended only because the host had left.
        let RotationTable { current, last, .. } = &**state.rotations();
        let is_replaced = current.is_some() || last.as_ref().is_some_and(|last| pass.created <= last.ended);
        if *can_return || is_replaced {
            return Ok(AdmissionDecision::MustRenew);
        }
    }
    let proof = proof.ok_or(UNKNOWN_TICKET)?;
    let entry = state.stored_node(node);
    let has_token = known.iter().any(|it| it.host().is_some());
    // A host that has just got its token is neither a member nor a node.
    let is_name_taken = entry.is_some() || has_token && member != Some(MemberStatus::Left);
    let given = proof.as_ticket();
    let is_passed_on = revocation.is_none()
        && member != Some(MemberStatus::Alive)
        && given.zip(entry).is_some_and(|(given, entry)| is_abandoned(entry, &known, &given));
    match given {
        None if proof.is_for_host(node) || proof.is_shared_by_agents() && !has_token => {}
        None => return Err(UNKNOWN_TICKET.to_owned()),
        Some(given) if given.node.is_empty() && is_name_taken && !is_passed_on => {
            return Err(format!(
                "the cluster has a host {node} already. If this is the same one, it needs a ticket for its name: \
                 `usher secure ticket -node={node}`"
            ));
        }
        Some(given) if !given.node.is_empty() && AnyCase(given.node) != AnyCase(node) => {
            return Err(format!("the ticket is for {}, and this host is {node} (node_name)", given.node));
        }
        Some(_) => {}
    }
    let accessor = given.and_then(|given| given.host_accessor()).unwrap_or_else(Uuid::new_v4);
    let mut created = AclToken { accessor, created: now, ..AclToken::for_host(node, datacenter, token.clone()) };
    created.inherit(&proof);
    if given.is_none_or(|given| given.is_for_return) {
        // The host keeps the services that the catalog has on its node. Others it could register with its tokens, too.
        let mut valid = service_tokens.iter().filter_map(|secret| state.token_by_secret(secret));
        let may_all = valid.any(|token| token.until.is_none() && token.policies.contains(&AclPolicy::MANAGEMENT));
        let is_its_own = |name: &&String| {
            may_all || entry.is_some_and(|entry| entry.services.iter().any(|it| it.name.is_spelled(name)))
        };
        let identity = |name: &String| ServiceIdentity { name: name.clone(), datacenters: Vec::new() };
        let services = services.iter().filter(is_its_own).map(identity).collect();
        created.inherit(&AclToken { services, ..AclToken::default() });
    }
    // During a rotation the agent keeps its current token, until its certificate is for the new one.
    let is_outdone = |it: &&Arc<AclToken>| it.accessor != proof.accessor && !is_named_ticket(it);
    let spent = given.filter(|given| !given.is_reusable).map(|_| proof.accessor);
    let ended = spent.into_iter().chain(known.iter().filter(is_outdone).map(|it| it.accessor)).collect();
    Ok(AdmissionDecision::New(TokenExchange { node: node.clone(), proof, ended, created: Box::new(created) }))
}

/// Whether the host that has a name is out, and was admitted by this reusable ticket. `known` are the tokens about it.
fn is_abandoned(entry: &NodeEntry, known: &[Arc<AclToken>], ticket: &Ticket<'_>) -> bool {
    let Some(failure) = entry.host_check().filter(|check| check.is_critical()) else { return false };
    let mut held = known.iter().filter(|token| !is_named_ticket(token)).peekable();
    // A token from after the failure is that of a successor, which is about to join.
    let is_of_failed_host = |token: &AclToken| token.host().is_none() || token.create_index < failure.modify_index;
    held.peek().is_some() && held.all(|token| token.is_admitted_by(ticket) && is_of_failed_host(token))
}

/// Whether an operator has made it for one name.
fn is_named_ticket(token: &AclToken) -> bool {
    token.as_ticket().is_some_and(|ticket| !ticket.node.is_empty() && !ticket.is_for_return)
}

/// Whether it is a ticket that the revoked host cannot know.
fn is_later(proof: &AclToken, revocation: &AclToken) -> bool {
    proof.as_ticket().is_some() && proof.create_index > revocation.create_index
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use usher_catalog::{
        ChangeSet,
        acl::Secret,
        command::{Command, CommandRefusal, Registration},
    };
    use usher_model::{Check, HealthStatus, SERF_HEALTH, Service};

    use super::*;

    const TOKEN: &str = "aaaaaaaa-1111-4222-8333-444455556666";
    const FORMER: &str = "bbbbbbbb-1111-4222-8333-444455556666";

    fn numbered(number: u128, token: AclToken) -> AclToken {
        AclToken { accessor: Uuid::from_u128(number), secret: Secret::new(number.to_string()), ..token }
    }

    fn apply(state: &mut CatalogState, change: AclChange) -> Result<(), CommandRefusal> {
        state.set_applied_index(state.applied_index() + 1);
        state.apply(state.applied_index(), Command::Access(change), &mut ChangeSet::default()).map(drop)
    }

    fn state() -> CatalogState {
        let mut state = CatalogState::default();
        let service = Some(Service { id: "web".into(), name: "web".into(), ..Service::default() });
        let node = Registration { node: "Web1".into(), address: "10.0.0.1".into(), service, ..Registration::default() };
        state.apply(1, Command::Register(node), &mut ChangeSet::default()).unwrap();
        let ticket = |number, node, until, is_reusable| {
            numbered(number, AclToken { until, ..AclToken::new_ticket(node, is_reusable) })
        };
        let away = AclToken::for_host("away", "dc1", FORMER.into()).return_ticket("away", 0, 1000);
        for token in [
            ticket(10, "", None, false),
            ticket(4, "db1", Some(1000), false),
            ticket(6, "", Some(1000), true),
            ticket(8, "", Some(1), false),
            numbered(16, AclToken::default()),
            numbered(18, AclToken::first(Secret::default())),
            numbered(64, AclToken::shared_by_agents(Secret::default())),
            numbered(32, AclToken::for_host("Db1", "dc1", Secret::default())),
            AclToken { accessor: Uuid::from_u128(40), ..away },
            numbered(50, AclToken::new_revocation("lost")),
            ticket(52, "", None, true),
        ] {
            apply(&mut state, AclChange::CreateToken(Box::new(token))).unwrap();
        }
        state
    }

    fn request(node: &str, ticket: &str) -> JoinRequest {
        JoinRequest::new(node, ticket.into(), TOKEN.into())
    }

    fn exchange(state: &CatalogState, request: &JoinRequest, member: Option<MemberStatus>) -> TokenExchange {
        match admit(state, request, member, "dc1", 100) {
            Ok(AdmissionDecision::New(exchange)) => exchange,
            other => panic!("{request:?}: {other:?}"),
        }
    }

    #[test]
    fn a_ticket_is_valid_for_its_host_alone() {
        let state = state();
        for (node, ticket, member, expected) in [
            ("new", "10", None, [10].as_slice()),
            ("new", "6", None, &[]),
            // A reinstalled host replaces its former token.
            ("db1", "4", None, &[4, 32]),
            // The agent itself renews its token.
            ("db1", "32", None, &[]),
            ("web1", "64", None, &[]),
            ("AWAY", FORMER, None, &[40]),
            // The names of hosts that have left are free.
            ("db1", "6", Some(MemberStatus::Left), &[32]),
            ("away", "6", None, &[40]),
            ("lost", "52", None, &[50]),
        ] {
            let TokenExchange { created, ended, .. } = exchange(&state, &request(node, ticket), member);
            assert!(created.is_for_host(node) && created.as_ticket().is_none(), "{created:?}");
            assert_eq!(ended, expected.iter().map(|id| Uuid::from_u128(*id)).collect::<Vec<_>>(), "{node} {ticket}");
        }
        for (node, ticket, problem) in [
            ("new", "8", "expired"),
            ("new", "16", "not valid"),
            ("new", "nothing", "not valid"),
            ("new", "32", "not valid"),
            ("new", FORMER, "not valid"),
            ("db1", "64", "not valid"),
            ("new", "4", "is for db1"),
            ("db1", "10", "-node=db1"),
            ("WEB1", "6", "-node=WEB1"),
            ("lost", "6", "was revoked"),
            ("lost", "64", "was revoked"),
            ("lost", TOKEN, "was revoked"),
            ("new", TOKEN, "replaced or deleted"),
            ("", "10", "no valid name"),
        ] {
            let refused = admit(&state, &request(node, ticket), None, "dc1", 100).unwrap_err();
            assert!(refused.contains(problem), "{node} {ticket}: {refused}");
        }
    }

    fn set_host_status(state: &mut CatalogState, node: &str, status: HealthStatus) {
        let checks = vec![Check { node: node.into(), id: SERF_HEALTH.into(), status, ..Check::default() }];
        let host = Registration { node: node.into(), address: "10.0.0.2".into(), checks, ..Registration::default() };
        state.set_applied_index(state.applied_index() + 1);
        state.apply(state.applied_index(), Command::Register(host), &mut ChangeSet::default()).unwrap();
    }

    #[test]
    fn the_name_of_a_failed_host_passes_once_among_the_hosts_of_its_reusable_ticket() {
        let mut state = state();
        let first = JoinRequest { token: Uuid::new_v4().to_string().as_str().into(), ..request("app", "6") };
        let admitted = exchange(&state, &first, None).into_change();
        apply(&mut state, admitted).unwrap();
        let passes =
            |state: &CatalogState, ticket, member| admit(state, &request("app", ticket), member, "dc1", 100).is_ok();
        set_host_status(&mut state, "app", HealthStatus::Passing);
        assert!(!passes(&state, "6", Some(MemberStatus::Failed)));
        set_host_status(&mut state, "app", HealthStatus::Critical);
        assert!(!passes(&state, "6", Some(MemberStatus::Alive)));
        assert_eq!(
            ["6", "52", "10"].map(|ticket| passes(&state, ticket, Some(MemberStatus::Failed))),
            [true, false, false]
        );

        let mut revoked = state.clone();
        apply(&mut revoked, AclChange::RevokeHost(Box::new(numbered(70, AclToken::new_revocation("app"))))).unwrap();
        assert!(!passes(&revoked, "6", None));

        let second = JoinRequest { token: Uuid::new_v4().to_string().as_str().into(), ..request("app", "6") };
        let admitted = exchange(&state, &second, None).into_change();
        apply(&mut state, admitted).unwrap();
        assert!(state.token_by_secret(&first.token).is_none() && !passes(&state, "6", None));
    }

    #[test]
    fn a_replaced_secret_is_never_that_of_the_next_token() {
        let same = JoinRequest { token: FORMER.into(), ..request("away", FORMER) };
        assert_matches!(admit(&state(), &same, None, "dc1", 100), Ok(AdmissionDecision::MustRenew));
        assert!(admit(&state(), &same, None, "dc1", 1000).is_err(), "its time is over");
        let of_released = JoinRequest { can_return: false, ..same };
        assert_eq!(exchange(&state(), &of_released, None).created.secret, FORMER.into(), "no rotation has replaced it");
        let mut rotating = state();
        let begin = Command::Rotation(usher_catalog::rotation::RotationChange::Begin(Box::default()));
        rotating.apply(99, begin, &mut ChangeSet::default()).unwrap();
        assert_matches!(admit(&rotating, &of_released, None, "dc1", 100), Ok(AdmissionDecision::MustRenew));
    }

    #[test]
    fn a_host_keeps_the_services_that_it_has() {
        for (token, expected) in [("16", &["web"][..]), ("gone", &["web"]), ("18", &["web", "bank"])] {
            let (services, service_tokens) = (vec!["web".into(), "bank".into()], vec![token.into()]);
            let created =
                exchange(&state(), &JoinRequest { services, service_tokens, ..request("web1", "64") }, None).created;
            assert_eq!(created.services.iter().map(|service| &service.name).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_request_can_be_repeated_and_a_ticket_cannot() {
        let (mut state, first) = (state(), request("new", "10"));
        let second = JoinRequest { token: FORMER.into(), ..request("other", "10") };
        let [won, lost] = [&first, &second].map(|request| exchange(&state, request, None).into_change());
        assert_eq!((apply(&mut state, won), apply(&mut state, lost)), (Ok(()), Err(CommandRefusal::Stale)));
        assert_matches!(admit(&state, &first, None, "dc1", 100), Ok(AdmissionDecision::Known));
    }

    #[test]
    fn a_revocation_wins_over_a_request_that_is_under_way() {
        for (node, ticket) in [("db1", "32"), ("new", "6")] {
            let mut state = state();
            let under_way = exchange(&state, &request(node, ticket), None).into_change();
            apply(&mut state, AclChange::RevokeHost(Box::new(numbered(70, AclToken::new_revocation(node))))).unwrap();
            assert_eq!(apply(&mut state, under_way), Err(CommandRefusal::Stale));
        }
    }
}
