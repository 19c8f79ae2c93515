//! The permissions for checks, for the reads of transactions, and for their results.

use usher_model::HealthStatus;

use super::*;
use crate::{command::OperationResult, kv::KvPair, virtual_node::VirtualNode};

fn check(id: &str, service_id: &str) -> Check {
    Check { node: "n".into(), id: id.into(), service_id: service_id.into(), ..Check::default() }
}

fn register(service: Option<&str>, check: Check) -> Command {
    let service = service.map(|name| Service { name: name.into(), ..Service::default() });
    let node = "n".to_owned();
    Command::Register(Registration {
        node: node.into(),
        skip_node_update: true,
        service,
        checks: vec![check],
        ..Default::default()
    })
}

#[test]
fn a_check_belongs_to_its_service_but_its_node_may_report_results() {
    let mut state = state();
    for known in [check("of-s", "s"), check("of-n", "")] {
        state.apply(10, register(None, known), &mut ChangeSet::default()).unwrap();
    }
    let result = Check { status: HealthStatus::Warning, ..check("of-s", "s") };
    let remove =
        |id: &str| Command::Deregister(Deregistration { node: "n".into(), check_id: id.into(), ..Default::default() });
    for (command, needed) in [
        (register(None, result.clone()), vec!["service s write"]),
        (register(None, result.clone()), vec!["node n write"]),
        (register(None, check("of-s", "")), vec!["node n write", "service s write"]),
        (register(None, check("of-n", "s")), vec!["node n write", "service s write"]),
        (register(Some("t"), check("new", "t")), vec!["service t write"]),
        (register(Some("t"), check("new", "s")), vec!["service t write", "service s write"]),
        (register(Some("t"), check("new", "")), vec!["service t write", "node n write"]),
        (remove("of-s"), vec!["service s write"]),
        (remove("of-n"), vec!["node n write"]),
    ] {
        assert_needs(&mut state, &command, &needed);
    }

    let of_node = authorizer_with(&mut state, &["node n write"]);
    let changes: [fn(&mut Check); 4] =
        [|it| it.name.push('x'), |it| it.notes.push('x'), |it| it.kind.push('x'), |it| it.definition.timeout_ns = 1];
    for change in changes {
        let mut redefined = result.clone();
        change(&mut redefined);
        assert!(of_node.authorize_command(&register(None, redefined.clone()), &state).is_err(), "{redefined:?}");
    }
}

#[test]
fn the_owner_of_a_txt_record_may_create_its_node_but_not_change_it() {
    let mut state = state();
    let registration = Registration {
        node: VirtualNode::DNS_TXT.name().into(),
        address: VirtualNode::ADDRESS.to_owned(),
        datacenter: "dc1".to_owned(),
        checks: vec![check("_acme-challenge.s.service", "")],
        ..Registration::default()
    };
    let moved = Registration { address: "10.0.0.1".to_owned(), ..registration.clone() };
    let empty = Registration { checks: Vec::new(), ..registration.clone() };
    assert_needs(&mut state, &Command::Register(registration), &["service s write"]);
    assert_needs(&mut state, &Command::Register(moved), &["service s write", "node _dns-txt write"]);
    assert_needs(&mut state, &Command::Register(empty), &["node _dns-txt write"]);
}

#[test]
fn reads_are_filtered_but_conditions_and_lists_are_refused() {
    let mut state = state();
    let key =
        |verb| Command::Transaction(vec![TxnOp::Key(KvOperation { verb, key: "k".to_owned(), ..Default::default() })]);
    assert_needs(&mut state, &key(KvVerb::Get), &[]);
    assert_needs(&mut state, &key(KvVerb::GetTree), &[]);
    assert_needs(&mut state, &key(KvVerb::CheckIndex), &["key k read"]);
    let resolver = resolver_with(|settings| settings.key_list_policy = true, AgentTokens::default());
    for (rule, verb, is_allowed) in [
        ("key_prefix k read", KvVerb::Get, true),
        ("key_prefix k read", KvVerb::GetTree, false),
        ("key_prefix k list", KvVerb::GetTree, true),
        ("key_prefix k list", KvVerb::Set, false),
    ] {
        let token = authorizer_with(&mut state, &[rule]);
        let authorizer = resolver.resolve_token(&state, token.secret(), EntryPoint::Http).unwrap();
        assert_eq!(authorizer.authorize_command(&key(verb), &state).is_ok(), is_allowed, "{rule} {verb:?}");
    }
}

#[test]
fn each_result_needs_the_permission_of_its_owner() {
    let mut state = state();
    let results = [
        ("key k read", OperationResult::Key(KvPair { key: "k".into(), ..KvPair::default() }.into())),
        ("node n read", OperationResult::Node(Node { name: "n".into(), ..Node::default() }.into())),
        ("node n read", OperationResult::Check(check("of-n", "").into())),
        ("service s read", OperationResult::Service(Service { name: "s".into(), ..Service::default() }.into())),
        ("service s read", OperationResult::Check(Check { service_name: "s".into(), ..check("of-s", "s") }.into())),
    ];
    for (rule, _) in &results {
        let authorizer = authorizer_with(&mut state, &[rule]);
        for (needed, result) in &results {
            assert_eq!(authorizer.may_read_result(result), rule == needed, "{rule} {result:?}");
        }
    }
}
