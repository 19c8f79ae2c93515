//! Tokens share results only if they may read the same.

use usher_model::msgpack;

use super::*;
use crate::rule_groups::RuleGroups;

#[test]
fn tokens_have_one_class_exactly_if_they_read_the_same() {
    let classes: [&[&[&str]]; 9] = [
        &[&[], &["key_prefix \"\" write"]],
        &[&["service web read"], &["service web write"]],
        &[&["service web deny"]],
        &[&["service web read", "service_prefix db read"]],
        &[&["service_prefix db read"]],
        &[&["node web read"]],
        &[&["service_prefix \"\" read"], &["service_prefix \"\" write", "service web write"]],
        &[&["service_prefix \"\" read", "service web deny"]],
        &[&["service_prefix \"\" read", "node_prefix \"\" read"]],
    ];
    let mut state = state();
    let mut seen = Vec::new();
    for tokens in classes {
        let class = authorizer_with(&mut state, tokens[0]).read_class();
        assert!(!seen.contains(&class), "{tokens:?}");
        seen.push(class);
        for rules in tokens {
            assert_eq!(authorizer_with(&mut state, rules).read_class(), class, "{rules:?}");
        }
    }
    assert_eq!(seen.last(), Some(&ReadClass::Everything));
}

#[test]
fn reading_all_services_needs_no_exception() {
    for (rules, default, expected) in [
        (vec![], AccessLevel::Deny, false),
        (vec![], AccessLevel::Write, true),
        (vec!["service web read"], AccessLevel::Deny, false),
        (vec!["service web read"], AccessLevel::Write, true),
        (vec!["service_prefix \"\" read"], AccessLevel::Deny, true),
        (vec!["service_prefix \"\" read", "service_prefix w deny"], AccessLevel::Write, false),
    ] {
        assert_eq!(compile_rules(&rules, default).may_read_all_services(), expected, "{rules:?} {default:?}");
    }
}

#[test]
fn rules_reach_another_agent_with_their_sources_and_datacenters() {
    let sourced = |(rule, source, datacenter): (&str, &str, &str)| SourcedRule {
        rule: parse_rule(rule),
        source: source.to_owned(),
        datacenters: vec![datacenter.to_owned()],
    };
    let rules = [("key a read", "p", "dc1"), ("key b read", "p", "dc2"), ("key c read", "q", "dc2")].map(sourced);
    let sent = TokenRules { rules: rules.iter().cloned().collect(), created: 7, ..TokenRules::default() };
    let [mut list, mut whole] = [Vec::new(), Vec::new()];
    msgpack::encode(&mut list, &sent.rules).unwrap();
    msgpack::encode(&mut whole, &sent).unwrap();
    assert_eq!(msgpack::decode::<Vec<SourcedRule>>(&list).unwrap(), rules);
    assert_eq!(msgpack::decode::<TokenRules>(&whole).unwrap(), sent);
}

#[test]
fn tokens_share_only_equal_rules() {
    let groups = |rule| {
        RuleGroups::from_iter([SourcedRule { rule: parse_rule(rule), source: "p".to_owned(), datacenters: Vec::new() }])
    };
    let known = groups("key a read");
    for (rule, is_shared) in [("key a read", true), ("key a deny", false)] {
        let mut received = groups(rule);
        received.share_with(&[&known]);
        assert_eq!(received, groups(rule));
        assert_eq!(Arc::ptr_eq(&received.all()[0].set, &known.all()[0].set), is_shared);
    }
}

#[test]
fn only_the_deciding_rule_is_named_as_a_source() {
    let rules = ["key a read", "key_prefix a read", "key b read", "event a read", "operator read"];
    let compiled = compile_rules(&rules, AccessLevel::Deny);
    assert_eq!(compiled.explain(&Permission::read(Resource::Key, "a")).sources, ["key a read"]);
    assert_eq!(compiled.explain(&Permission::read(Resource::Operator, "")).sources, ["operator read"]);
}
