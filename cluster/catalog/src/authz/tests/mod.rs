//! Tests of rule precedence, of the permissions that commands need, and of token lookups.

mod checks_and_transactions;
mod read_classes;
mod settings_and_tokens;

use std::sync::Arc;

use usher_model::{
    Check, Node, Service,
    permission::{AccessLevel, AclRule, Permission, Resource},
};
use uuid::Uuid;

use super::*;
use crate::{
    CatalogState, ChangeSet,
    acl::{AclChange, AclDefaults, AclPolicy, AclToken, Secret},
    command::{Command, CommandRefusal, Deregistration, Registration},
    kv::{KvOperation, KvVerb},
    prepared_query::{PreparedQuery, QueryChange},
    session::{Session, SessionChange},
    transaction::{CatalogVerb, TxnOp},
};

/// Parses a rule in short form: `service_prefix "we" read`.
fn parse_rule(text: &str) -> AclRule {
    let words: Vec<&str> = text.split(' ').collect();
    let (kind, prefix) = words[0].strip_suffix("_prefix").map_or((words[0], false), |kind| (kind, true));
    let resource = Resource::parse(kind).unwrap();
    let (name, access) = if words.len() == 3 { (words[1], words[2]) } else { ("", words[1]) };
    let prefix = prefix || !resource.is_named();
    AclRule { resource, name: name.trim_matches('"').to_owned(), prefix, access: AccessLevel::parse(access).unwrap() }
}

fn compile_rules(rules: &[&str], default: AccessLevel) -> CompiledRules {
    let sourced =
        |text: &&str| SourcedRule { rule: parse_rule(text), source: (*text).to_owned(), datacenters: Vec::new() };
    let token_rules = TokenRules { rules: rules.iter().map(sourced).collect(), ..TokenRules::default() };
    CompiledRules::new(Arc::new(token_rules), "dc1", default)
}

#[test]
fn the_most_specific_rule_decides() {
    use Resource::{Acl, Key, Operator, Service};
    let rules = [
        "service_prefix \"\" read",
        "service_prefix \"web\" write",
        "service web-1 deny",
        "key_prefix a/ write",
        "key_prefix a/b/ deny",
        "key a/b/c read",
        "operator read",
    ];
    let rules = compile_rules(&rules, AccessLevel::Deny);
    for (resource, name, highest) in [
        (Service, "db", AccessLevel::Read),
        (Service, "WEB-2", AccessLevel::Write),
        (Service, "Web-1", AccessLevel::Deny),
        (Key, "a/x", AccessLevel::Write),
        (Key, "A/x", AccessLevel::Deny),
        (Key, "a/b/x", AccessLevel::Deny),
        (Key, "a/b/c", AccessLevel::Read),
        (Operator, "", AccessLevel::Read),
        (Acl, "", AccessLevel::Deny),
    ] {
        for access in [AccessLevel::Read, AccessLevel::Write] {
            let permission = Permission::new(resource, access, name);
            assert_eq!(rules.allows(&permission), access <= highest, "{permission}");
        }
    }
    assert!(!rules.may_read_all_services() && !rules.may_read_all_nodes());
}

#[test]
fn deny_wins_among_rules_for_one_name() {
    let may = |rules: &[&str], access| {
        compile_rules(rules, AccessLevel::Deny).allows(&Permission::new(Resource::Key, access, "k"))
    };
    assert!(may(&["key k read", "key k write"], AccessLevel::Write));
    assert!(!may(&["key k write", "key k deny"], AccessLevel::Read));
    assert!(may(&["key k list"], AccessLevel::Read) && !may(&["key k list"], AccessLevel::Write));
    assert!(may(&["key k write"], AccessLevel::List) && !may(&["key k read"], AccessLevel::List));
}

#[test]
fn writing_a_prefix_needs_every_rule_below_it() {
    for (rules, default, expected) in [
        (vec!["key_prefix a/ write"], AccessLevel::Deny, true),
        (vec!["key_prefix a/ write", "key a/b read"], AccessLevel::Deny, false),
        (vec!["key_prefix a/ write", "key_prefix a/b deny"], AccessLevel::Deny, false),
        (vec!["key_prefix a/b write"], AccessLevel::Deny, false),
        (vec!["key_prefix a/b write"], AccessLevel::Write, true),
        (vec!["key_prefix \"\" read", "key_prefix a/ write"], AccessLevel::Deny, true),
        (vec![], AccessLevel::Write, true),
    ] {
        assert_eq!(
            compile_rules(&rules, default).allows(&Permission::write_prefix("a/")),
            expected,
            "{rules:?} {default:?}"
        );
    }
}

#[test]
fn keys_of_a_folder_differ_only_by_rules_within_it() {
    for (rule, differ) in [
        ("key_prefix a read", false),
        ("key_prefix a/ read", false),
        ("key_prefix b/c read", false),
        ("service a/b read", false),
        ("key_prefix a/b read", true),
        ("key a/ read", true),
    ] {
        assert_eq!(compile_rules(&[rule], AccessLevel::Deny).has_key_rules_below("a/"), differ, "{rule}");
    }
}

#[test]
fn access_control_itself_is_denied_by_default() {
    let open = compile_rules(&[], AccessLevel::Write);
    assert!(open.allows(&Permission::write(Resource::Operator, "")) && open.may_read_all_nodes());
    assert!(!open.allows(&Permission::read(Resource::Acl, "")));
    assert!(!compile_rules(&["node n9 deny"], AccessLevel::Write).may_read_all_nodes());
    assert!(compile_rules(&["node_prefix \"\" read"], AccessLevel::Deny).may_read_all_nodes());
}

#[test]
fn an_explanation_names_the_rule_and_its_sources() {
    let rules =
        compile_rules(&["service_prefix we read", "service_prefix we write", "service web read"], AccessLevel::Deny);
    let reason = rules.explain(&Permission::write(Resource::Service, "Web"));
    assert_eq!((reason.allowed, reason.sources), (false, vec!["service web read".to_owned()]));
    assert_eq!(reason.rule.unwrap().to_string(), "service \"web\" { policy = \"read\" }");
    let reason = rules.explain(&Permission::write(Resource::Service, "west"));
    assert_eq!((reason.allowed, reason.sources), (true, vec!["service_prefix we write".to_owned()]));
    let reason = rules.explain(&Permission::read(Resource::Key, "k"));
    assert_eq!((reason.allowed, reason.rule), (false, None));
}

/// A catalog with access control, a node, a service, a session and a prepared query.
fn state() -> CatalogState {
    let mut state = CatalogState::default();
    let named = |name: &str| Service { name: name.into(), ..Service::default() };
    let known = PreparedQuery { id: Uuid::from_u128(2), name: "old".to_owned(), ..PreparedQuery::default() };
    let session = Session { id: Uuid::from_u128(1), node: "n".into(), ..Session::default() };
    let node = Registration {
        node_id: "id-1".into(),
        node: "n".into(),
        address: "a".to_owned(),
        service: Some(named("s")),
        ..Default::default()
    };
    let defaults = AclDefaults { server_secret: "servers".into(), ..AclDefaults::default() };
    for (index, command) in (1..).zip([
        Command::Register(node),
        Command::Session(SessionChange::Create(session)),
        Command::Query(QueryChange::Create(Box::new(known))),
        Command::Access(AclChange::EnsureDefaults(Box::new(defaults))),
    ]) {
        state.apply(index, command, &mut ChangeSet::default()).unwrap();
    }
    state
}

fn resolver(enforce: bool) -> Arc<AclResolver> {
    let settings = AclSettings { enabled: true, allow_by_default: false, enforce, ..AclSettings::default() };
    Arc::new(AclResolver::new(settings, AgentTokens { recovery: "rescue".into(), ..AgentTokens::default() }))
}

/// An authorizer for a new token with exactly these rules.
fn authorizer_with(state: &mut CatalogState, rules: &[&str]) -> Authorizer {
    let index = state.applied_index().max(100);
    let policy = AclPolicy {
        id: Uuid::from_u128(u128::from(index)),
        name: format!("p{index}"),
        rules: rules.iter().map(|text| parse_rule(text)).collect(),
        ..AclPolicy::default()
    };
    let secret = format!("secret {index}");
    let token = AclToken {
        accessor: policy.id,
        secret: secret.as_str().into(),
        policies: vec![policy.id],
        ..AclToken::default()
    };
    for change in [AclChange::PutPolicy(Box::new(policy)), AclChange::CreateToken(Box::new(token))] {
        state.apply(index, Command::Access(change), &mut ChangeSet::default()).unwrap();
    }
    state.set_applied_index(index + 1);
    resolver(true).resolve_token(state, &secret, EntryPoint::Http).unwrap()
}

/// Asserts that these rules permit the command, and that none of them may be missing.
#[track_caller]
fn assert_needs(state: &mut CatalogState, command: &Command, needed: &[&str]) {
    assert_eq!(authorizer_with(state, needed).authorize_command(command, state), Ok(()), "{command:?}");
    for missing in 0..needed.len() {
        let mut others = needed.to_vec();
        others.remove(missing);
        let refused = authorizer_with(state, &others).authorize_command(command, state);
        assert!(refused.is_err(), "{command:?} with {others:?} alone");
    }
}

fn resolver_with(change: impl FnOnce(&mut AclSettings), tokens: AgentTokens) -> Arc<AclResolver> {
    let mut settings = resolver(true).settings().clone();
    change(&mut settings);
    Arc::new(AclResolver::new(settings, tokens))
}

#[test]
fn commands_need_permission_for_all_they_touch() {
    let mut state = state();
    let key = |verb| KvOperation { verb, key: "k".to_owned(), ..KvOperation::default() };
    let service = |name: &str| Some(Service { name: name.into(), id: "s".into(), ..Service::default() });
    let registration = Registration { node: "n".into(), address: "a".to_owned(), ..Registration::default() };
    let removal = Deregistration { node: "n".into(), ..Deregistration::default() };
    let query = PreparedQuery { id: Uuid::from_u128(2), name: "new".to_owned(), ..PreparedQuery::default() };
    let node = Node { name: "n".into(), ..Node::default() };
    let both = vec![TxnOp::Key(key(KvVerb::Set)), TxnOp::Node(CatalogVerb::Set, Box::new(node))];
    let with_id_of_n = Node { name: "m".into(), id: "ID-1".into(), ..Node::default() };
    let agent_check = Check { id: "SerfHealth".into(), service_id: "s".into(), ..Check::default() };
    for (command, needed) in [
        (Command::Key(key(KvVerb::Set)), vec!["key k write"]),
        (Command::Key(key(KvVerb::DeleteTree)), vec!["key_prefix k write"]),
        (Command::Register(Registration { address: "b".to_owned(), ..registration.clone() }), vec!["node n write"]),
        (Command::Register(Registration { service: service("s"), ..registration.clone() }), vec!["service s write"]),
        (
            Command::Register(Registration { service: service("t"), ..registration.clone() }),
            vec!["service s write", "service t write"],
        ),
        (
            Command::Register(Registration { resolved_names: Some(Box::default()), ..registration.clone() }),
            vec!["node n write"],
        ),
        (Command::Deregister(removal.clone()), vec!["node n write"]),
        (Command::Deregister(Deregistration { service_id: "s".into(), ..removal.clone() }), vec!["service s write"]),
        (Command::Deregister(Deregistration { service_id: "s".into(), ..removal }), vec!["node n write"]),
        (Command::Session(SessionChange::Destroy(Uuid::from_u128(1))), vec!["session n write"]),
        (Command::Query(QueryChange::Delete(query.id)), vec!["query old write"]),
        (Command::Query(QueryChange::Update(Box::new(query))), vec!["query old write", "query new write"]),
        (Command::Transaction(both), vec!["key k write", "node n write"]),
        // The id of another node, in any letter case, renames that node.
        (
            Command::Transaction(vec![TxnOp::Node(CatalogVerb::Set, Box::new(with_id_of_n))]),
            vec!["node m write", "node n write"],
        ),
        (
            Command::Register(Registration { node: "m".into(), node_id: "ID-1".into(), ..registration.clone() }),
            vec!["node m write", "node n write"],
        ),
        // The beginning of its id does not.
        (
            Command::Register(Registration { node: "m".into(), node_id: "id-".into(), ..registration.clone() }),
            vec!["node m write"],
        ),
        // The node's own id in other letters changes the node.
        (
            Command::Register(Registration { node_id: "ID-1".into(), service: service("s"), ..registration.clone() }),
            vec!["service s write", "node n write"],
        ),
        // The leader removes a node with this check and no agent.
        (
            Command::Register(Registration {
                service: service("s"),
                checks: vec![agent_check.clone()],
                ..registration.clone()
            }),
            vec!["service s write", "node n write"],
        ),
        (
            Command::Transaction(vec![TxnOp::Check(
                CatalogVerb::Set,
                Box::new(Check { node: "n".into(), ..agent_check }),
            )]),
            vec!["node n write"],
        ),
        (Command::Access(AclChange::DeleteTokens(Vec::new())), vec!["acl write"]),
    ] {
        assert_needs(&mut state, &command, &needed);
    }
    let unknown = Deregistration { node: "n".into(), service_id: "x".into(), ..Deregistration::default() };
    let error = authorizer_with(&mut state, &["service x write"])
        .authorize_command(&Command::Deregister(unknown), &state)
        .unwrap_err();
    assert_eq!(error, CommandRejection::Refused(CommandRefusal::Invalid("Unknown service 'x'".to_owned())));
}

#[test]
fn secrets_resolve_by_entry_point() {
    let state = state();
    let resolve = |secret, entry_point| resolver(true).resolve_token(&state, secret, entry_point).unwrap();
    let (read, key) = (Permission::read(Resource::Node, "n"), Permission::read(Resource::Key, "k"));
    let error = |authorizer: Authorizer, permission| authorizer.require(permission).unwrap_err().to_string();
    assert!(error(resolve("", EntryPoint::Http), &key).starts_with("Permission denied: the anonymous token"));
    assert_eq!(error(resolve("nobody's", EntryPoint::Http), &key), "ACL not found");
    assert!(resolve("servers", EntryPoint::Rpc).may(&Permission::write(Resource::Acl, "")));
    assert!(resolve("rescue", EntryPoint::AgentHttp).may(&read) && !resolve("rescue", EntryPoint::AgentHttp).may(&key));
    assert_eq!(error(resolve("rescue", EntryPoint::Http), &read), "ACL not found");
    assert!(Authorizer::allow_all().may(&key));
    assert!(!format!("{:?}", resolve("servers", EntryPoint::Rpc)).contains("servers"), "secrets are told by nobody");
}

#[test]
fn rules_apply_in_their_datacenters() {
    let mut state = state();
    let token = |number: u128, local, datacenters: &[&str]| {
        let policy = AclPolicy {
            id: Uuid::from_u128(number),
            name: format!("p{number}"),
            rules: vec![parse_rule("service web read")],
            datacenters: datacenters.iter().map(|&name| name.to_owned()).collect(),
            ..AclPolicy::default()
        };
        let (secret, policies) = (Secret::new(number.to_string()), vec![policy.id]);
        let token = AclToken { accessor: policy.id, secret, policies, local, ..AclToken::default() };
        [AclChange::PutPolicy(Box::new(policy)), AclChange::CreateToken(Box::new(token))]
    };
    let tokens = [token(20, false, &["dc1"]), token(21, false, &["DC2"]), token(22, false, &[]), token(23, true, &[])];
    for (index, change) in (10..).zip(tokens.into_iter().flatten()) {
        state.apply(index, Command::Access(change), &mut ChangeSet::default()).unwrap();
    }
    let settings =
        AclSettings { enabled: true, allow_by_default: false, datacenter: "dc1".to_owned(), ..AclSettings::default() };
    let resolver = Arc::new(AclResolver::new(settings, AgentTokens::default()));
    let web = Permission::read(Resource::Service, "web");
    for (secret, in_dc1, in_dc2) in [("20", true, false), ("21", false, true), ("22", true, true), ("23", true, false)]
    {
        let here = resolver.resolve_token(&state, secret, EntryPoint::Dns).unwrap();
        let there = here.in_datacenter("dc2", &state).unwrap();
        assert_eq!((here.may(&web), there.may(&web)), (in_dc1, in_dc2), "{secret}");
        assert_eq!(there.secret().is_empty(), secret == "23", "a local token stays here");
        there.refresh(&state);
        assert_eq!(there.may(&web), in_dc2, "{secret}");
        assert_eq!(there.in_datacenter("DC1", &state).unwrap().may(&web), in_dc1 && secret != "23");
        let again = here.in_datacenter("dc2", &state).unwrap();
        assert_eq!(again.compiled_rules().map(|it| it.id()), there.compiled_rules().map(|it| it.id()), "compiled once");
    }
    let unknown = resolver.resolve_token(&state, "nobody's", EntryPoint::Dns).unwrap();
    assert!(unknown.in_datacenter("dc2", &state).unwrap().require_known_token().is_err());
}

#[test]
fn without_enforcement_denials_are_only_logged() {
    let state = state();
    let resolver = resolver(false);
    for secret in ["", "nobody's", ""] {
        let authorizer = resolver.resolve_token(&state, secret, EntryPoint::Http).unwrap();
        assert!(authorizer.require_known_token().is_ok() && authorizer.may(&Permission::read(Resource::Key, "k")));
        assert!(!authorizer.may(&Permission::read(Resource::Acl, "")), "access control itself is never open");
    }
    let refused = resolver.denials();
    let times: Vec<_> = refused.iter().map(|it| (it.accessor, it.name.as_str(), it.count)).collect();
    assert_eq!(times, [(AclToken::ANONYMOUS, "k", 2), (Uuid::nil(), "k", 1)]);
}

#[test]
fn compiled_rules_are_cached_until_their_sources_change() {
    let mut state = state();
    let first = authorizer_with(&mut state, &["key k read"]);
    let refreshed_id = |state: &CatalogState| {
        first.refresh(state);
        first.compiled_rules().unwrap().id()
    };
    let id = refreshed_id(&state);
    let other = Command::Register(Registration { node: "m".into(), address: "a".into(), ..Default::default() });
    state.apply(900, other, &mut ChangeSet::default()).unwrap();
    assert_eq!(refreshed_id(&state), id);
    let accessor = first.accessor().unwrap();
    let policy =
        AclPolicy { id: accessor, name: "p100".into(), rules: vec![parse_rule("key k write")], ..AclPolicy::default() };
    let changed = AclChange::PutPolicy(Box::new(policy));
    state.apply(901, Command::Access(changed), &mut ChangeSet::default()).unwrap();
    assert_ne!(refreshed_id(&state), id);
    assert!(first.may(&Permission::write(Resource::Key, "k")));
    state.apply(902, Command::Access(AclChange::DeleteTokens(vec![accessor])), &mut ChangeSet::default()).unwrap();
    first.refresh(&state);
    assert!(first.require_known_token().is_err() && Secret::new("x") != Secret::default());
}

#[test]
fn the_right_to_a_txt_record_follows_its_name() {
    let mut state = state();
    let rules = ["service shop write", "node db.lan write", "query geo write", "node _dns-txt write"];
    let authorizers = rules.map(|rule| authorizer_with(&mut state, &[rule]));
    let add = |id: &str| {
        let (node, address) = ("_dns-txt".to_owned(), "100::".to_owned());
        let checks = vec![Check { id: id.into(), ..Check::default() }];
        Command::Register(Registration { node: node.into(), address, checks, ..Registration::default() })
    };
    for (id, holders) in [
        ("_acme-challenge.shop.service", &[0][..]),
        ("_ACME-challenge.blue.Shop.service", &[0]),
        ("_acme-challenge.db.lan.node", &[1]),
        ("_acme-challenge.geo.query", &[2]),
        ("_acme-challenge", &[3]),
        ("shop.service", &[0, 3]),
        ("DB.lan.node", &[1, 3]),
        ("owner.shop.service", &[3]),
        ("_acme-challenge.bank.service", &[]),
        ("_acme-challenge.shop.bank.service", &[]),
        ("_acme-challenge.service", &[]),
    ] {
        let allowed = (0..rules.len()).filter(|it| authorizers[*it].authorize_command(&add(id), &state).is_ok());
        assert_eq!(allowed.collect::<Vec<_>>(), holders, "{id}");
    }
}
