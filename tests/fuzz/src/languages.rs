//! Targets for the languages that people write: HCL, ACL rules, filters, address templates and zone files.

use std::{path::Path, sync::Arc};

use usher_api::v1::catalog::selectors;
use usher_catalog::{
    CatalogState,
    authz::{CompiledRules, SourcedRule, TokenRules},
};
use usher_dns_core::{
    answer_config::AnswerConfig,
    client::DnsTransport,
    policy::DnsPolicy,
    zone_file::{IncludeFiles, ZoneFile},
};
use usher_model::permission::{AccessLevel, Permission};
use usher_syntax::filter::Filter;

use crate::{catalog::SMALL_CATALOG, common::DnsFixture, input::first_parts};

/// A configuration file in any encoding.
pub(crate) fn hcl(input: &[u8]) {
    let Ok(text) = usher_syntax::decode_text(input) else { return };
    if usher_syntax::hcl::parse(&text).is_ok() {
        usher_config::fuzzing::hcl_file(&text);
    }
}

/// The rules of a policy. One that denies a name has the last word on it.
pub(crate) fn acl_rules(input: &[u8]) {
    let Ok(rules) = usher_catalog::acl_rules::parse(&String::from_utf8_lossy(input)) else { return };
    let sourced =
        rules.iter().cloned().map(|rule| SourcedRule { rule, source: String::new(), datacenters: Vec::new() });
    let token_rules = TokenRules { rules: sourced.collect(), ..TokenRules::default() };
    let compiled = CompiledRules::new(Arc::new(token_rules), "dc1", AccessLevel::Write);
    for rule in &rules {
        let permission = Permission::read(rule.resource, &rule.name);
        let decision = compiled.explain(&permission);
        assert!(decision.rule.is_some(), "no rule decides on {permission}, though there is {rule}");
        let must_deny = rule.access == AccessLevel::Deny && !(rule.prefix && rule.resource.is_named());
        assert!(!(must_deny && decision.allowed), "{permission} is allowed in spite of {rule}");
        compiled.allows(&Permission::write_prefix(&rule.name));
    }
}

/// A filter of instances. Its negation matches all others.
pub(crate) fn filter(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let Ok(matches) = filter_instances(&text, &SMALL_CATALOG) else { return };
    // The negation may exceed a limit.
    if let Ok(others) = filter_instances(&format!("not ({text})"), &SMALL_CATALOG) {
        assert!(matches.iter().zip(&others).all(|(one, other)| one != other), "{matches:?}, and negated {others:?}");
    }
}

/// A setting with addresses.
pub(crate) fn address_template(input: &[u8]) {
    usher_config::fuzzing::address_template(&String::from_utf8_lossy(input));
}

/// The text of every file that a zone includes.
struct IncludedText<'a> {
    text: &'a str,
    inclusions_left: usize,
}

impl IncludeFiles for IncludedText<'_> {
    fn read(&mut self, _: &Path) -> std::io::Result<String> {
        self.inclusions_left =
            self.inclusions_left.checked_sub(1).ok_or_else(|| std::io::Error::other("it is included too often"))?;
        Ok(self.text.to_owned())
    }
}

/// The file of the zone `example`, and one that it includes. The names that begin its lines are then queried.
pub(crate) fn zone_file(input: &[u8]) {
    let [text, included] = first_parts(input).map(String::from_utf8_lossy);
    if generates_many(&text) || generates_many(&included) {
        return;
    }
    let mut includes = IncludedText { text: &included, inclusions_left: 20 };
    let Ok(zone) = ZoneFile::read("example".to_owned(), "example.zone".into(), &text, &mut includes) else { return };
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let Ok(config) = AnswerConfig::new(DnsPolicy { zones: vec![zone], ..DnsPolicy::default() }) else { return };
    fixture.config = config;
    let owners = text.lines().filter_map(|line| line.split_whitespace().next()).take(8);
    for (owner, record_type) in owners.flat_map(|owner| [(owner, 1), (owner, 255)]) {
        let mut packet = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in owner.split('.').filter(|label| (1..64).contains(&label.len()) && *label != "@") {
            packet.push(label.len() as u8);
            packet.extend(label.bytes());
        }
        packet.extend(b"\x07example\0");
        packet.extend([0, record_type, 0, 1]);
        fixture.packet(1, &packet, DnsTransport::Tcp);
    }
}

/// Whether `$GENERATE` may have a range beyond 99. It is meant to make millions of records of one line.
fn generates_many(text: &str) -> bool {
    let text = text.to_uppercase();
    let has_long_number = |rest: &str| rest.bytes().take(3).filter(u8::is_ascii_digit).count() == 3;
    text.split_once("$GENERATE")
        .is_some_and(|(_, rest)| rest.split('-').map(|it| it.trim_start_matches('+')).any(has_long_number))
}

/// For each instance, whether it matches the filter of `/v1/health/service`.
fn filter_instances(text: &str, state: &CatalogState) -> Result<Vec<bool>, String> {
    let filter = Filter::compile(text, selectors::HEALTH).map_err(|error| error.to_string())?;
    Ok(state.service_entries().flat_map(|entry| &entry.instances).map(|instance| filter.matches(instance)).collect())
}
