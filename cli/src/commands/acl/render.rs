//! Formats ACL entries as text in the layout of Consul's commands, or as JSON. Pure, except for [`AclOutputFlags::print`].

use std::fmt::Display;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::de::DeserializeOwned;
use serde_json::Value;
use usher_model::api::{
    AclLink, AuthMethodView, BindingRuleView, ExpandedTokenView, LinksView, PolicySummaryView, PolicyView, RoleView,
    TemplatedPolicyView, TokenView,
};

use crate::{
    commands::{
        CommandError,
        format::{FormatFlags, pretty_json},
    },
    output::Output,
};

/// Column of the values of a token's fields.
const WIDE: usize = 18;
/// Column of the values of other entries' fields.
const NARROW: usize = 14;
/// Indentation of nested lines.
const INDENT: &str = "   ";

/// Flags for the format of a result.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(super) struct AclOutputFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Show indexes and the content hash, too.
    #[arg(long)]
    meta: bool,
}

impl AclOutputFlags {
    /// Prints a response as it is, or formatted by `text`, whose second argument is whether to show indexes.
    pub(super) fn print<T: DeserializeOwned>(
        self,
        out: &mut Output,
        response: Value,
        text: impl Fn(&T, bool) -> String,
    ) -> Result<(), CommandError> {
        let text = self.format.print_or_parse(out, response)?.map(|result| text(&result, self.meta));
        if let Some(text) = text.filter(|text| !text.is_empty()) {
            out.line(text)?;
        }
        Ok(())
    }
}

/// A token with its links.
pub(super) fn token(token: &TokenView, meta: bool) -> String {
    EntryLines::new(WIDE)
        .field("AccessorID", &token.accessor_id)
        .field_if_set("SecretID", &token.secret_id)
        .field("Description", &token.description)
        .field("Local", token.local)
        .field_if_set("Auth Method", &token.auth_method)
        .field_if_set("Create Time", &time(&token.create_time))
        .field_if_set("Expiration Time", &time(&token.expiration_time))
        .meta(meta, &token.hash, [token.create_index, token.modify_index])
        .links(&token.links)
        .done()
}

/// Tokens, separated by empty lines.
pub(super) fn tokens(tokens: &[TokenView], meta: bool) -> String {
    tokens.iter().map(|it| token(it, meta)).collect::<Vec<_>>().join("\n\n")
}

/// A token with the rules of its policies and roles, as far as the agent returns them.
pub(super) fn expanded_token(expanded: &ExpandedTokenView, meta: bool) -> String {
    let mut parts = vec![token(&expanded.token, meta)];
    for it in &expanded.expanded_roles {
        parts.push(format!("Role {}:\n{}", it.name, indented(&role(it, meta))));
    }
    for it in &expanded.expanded_policies {
        parts.push(format!("Policy {}:\n{}", it.name, indented(&policy(it, meta))));
    }
    if !expanded.default_policy.is_empty() {
        parts.push(format!("Default policy: {}", expanded.default_policy));
    }
    parts.join("\n\n")
}

/// A policy with its rules.
pub(super) fn policy(policy: &PolicyView, meta: bool) -> String {
    let lines = EntryLines::new(NARROW)
        .field("ID", &policy.id)
        .field("Name", &policy.name)
        .field("Description", &policy.description)
        .field("Datacenters", policy.datacenters.join(", "))
        .meta(meta, &policy.hash, [policy.create_index, policy.modify_index]);
    format!("{}\nRules:\n{}", lines.done(), policy.rules).trim_end().to_owned()
}

/// Policies without their rules.
pub(super) fn policies(policies: &[PolicySummaryView], meta: bool) -> String {
    joined(policies, |it| {
        let lines = EntryLines::new(NARROW).field("ID", &it.id).field("Description", &it.description);
        let lines = lines.field("Datacenters", it.datacenters.as_deref().unwrap_or_default().join(", "));
        lines.meta(meta, &it.hash, [it.create_index, it.modify_index]).below(&it.name)
    })
}

/// A role with its links.
pub(super) fn role(role: &RoleView, meta: bool) -> String {
    add_role(EntryLines::new(NARROW).field("ID", &role.id).field("Name", &role.name), role, meta).done()
}

/// Roles, each below its name.
pub(super) fn roles(roles: &[RoleView], meta: bool) -> String {
    joined(roles, |it| add_role(EntryLines::new(NARROW).field("ID", &it.id), it, meta).below(&it.name))
}

fn add_role(lines: EntryLines, role: &RoleView, meta: bool) -> EntryLines {
    let lines = lines.field("Description", &role.description);
    lines.meta(meta, &role.hash, [role.create_index, role.modify_index]).links(&role.links)
}

/// An auth method with its configuration.
pub(super) fn auth_method(method: &AuthMethodView, meta: bool) -> String {
    let lines = EntryLines::new(NARROW + 1)
        .field("Name", &method.name)
        .field("Type", &method.kind)
        .field_if_set("DisplayName", &method.display_name)
        .field("Description", &method.description)
        .field_if_set("MaxTokenTTL", &method.max_token_ttl)
        .field_if_set("TokenLocality", &method.token_locality)
        .meta(meta, "", [method.create_index, method.modify_index]);
    let config = method.config.as_ref().and_then(|config| pretty_json(config, "  ").ok()).unwrap_or_default();
    format!("{}\nConfig:\n{config}", lines.done())
}

/// Auth methods, each below its name.
pub(super) fn auth_methods(methods: &[AuthMethodView], meta: bool) -> String {
    joined(methods, |it| {
        let lines = EntryLines::new(NARROW).field("Type", &it.kind).field_if_set("DisplayName", &it.display_name);
        lines.field("Description", &it.description).meta(meta, "", [it.create_index, it.modify_index]).below(&it.name)
    })
}

pub(super) fn binding_rule(rule: &BindingRuleView, meta: bool) -> String {
    add_binding_rule(EntryLines::new(NARROW).field("ID", &rule.id), rule, meta).done()
}

/// Binding rules, each below its ID.
pub(super) fn binding_rules(rules: &[BindingRuleView], meta: bool) -> String {
    joined(rules, |it| add_binding_rule(EntryLines::new(NARROW), it, meta).below(&it.id))
}

fn add_binding_rule(lines: EntryLines, rule: &BindingRuleView, meta: bool) -> EntryLines {
    let variables = rule.bind_vars.as_ref().and_then(|it| serde_json::to_string(it).ok());
    lines
        .field("AuthMethod", &rule.auth_method)
        .field("Description", &rule.description)
        .field("BindType", &rule.bind_type)
        .field("BindName", &rule.bind_name)
        .field_if_set("BindVars", &variables.unwrap_or_default())
        .field("Selector", &rule.selector)
        .meta(meta, "", [rule.create_index, rule.modify_index])
}

fn joined<T>(entries: &[T], format: impl Fn(&T) -> String) -> String {
    entries.iter().map(format).collect::<Vec<_>>().join("\n")
}

fn indented(text: &str) -> String {
    let lines = text.lines().map(|line| format!("{INDENT}{line}").trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n")
}

/// The lines of one entry.
struct EntryLines {
    /// Column of the values.
    width: usize,
    lines: Vec<String>,
}

impl EntryLines {
    fn new(width: usize) -> Self {
        Self { width, lines: Vec::new() }
    }

    /// Adds a field, even if it is empty.
    fn field(mut self, name: &str, value: impl Display) -> Self {
        self.lines.push(format!("{:<width$}{value}", format!("{name}:"), width = self.width).trim_end().to_owned());
        self
    }

    fn field_if_set(self, name: &str, value: &str) -> Self {
        if value.is_empty() { self } else { self.field(name, value) }
    }

    fn meta(self, shown: bool, hash: &str, [created, modified]: [u64; 2]) -> Self {
        if !shown {
            return self;
        }
        self.field_if_set("Hash", &hexadecimal(hash)).field("Create Index", created).field("Modify Index", modified)
    }

    fn links(self, links: &LinksView) -> Self {
        let link = |link: &AclLink| format!("{} - {}", link.id, link.name);
        self.list("Policies", &links.policies, link)
            .list("Roles", &links.roles, link)
            .list("Service Identities", &links.service_identities, |it| {
                format!("{} (Datacenters: {})", it.service_name, datacenters(&it.datacenters))
            })
            .list("Node Identities", &links.node_identities, |it| {
                format!("{} (Datacenter: {})", it.node_name, it.datacenter)
            })
            .list("Templated Policies", &links.templated_policies, templated)
    }

    fn list<T>(mut self, title: &str, links: &[T], format: impl Fn(&T) -> String) -> Self {
        if !links.is_empty() {
            self.lines.push(format!("{title}:"));
            self.lines.extend(links.iter().map(|link| indented(&format(link))));
        }
        self
    }

    fn done(self) -> String {
        self.lines.join("\n")
    }

    fn below(self, title: &str) -> String {
        format!("{title}:\n{}", indented(&self.done()))
    }
}

fn templated(policy: &TemplatedPolicyView) -> String {
    let mut lines = vec![policy.template_name.clone()];
    if let Some(variables) = policy.template_variables.as_ref().filter(|it| !it.name.is_empty()) {
        lines.push(format!("{INDENT}Name: {}", variables.name));
    }
    lines.push(format!("{INDENT}Datacenters: {}", datacenters(&policy.datacenters)));
    lines.join("\n")
}

fn datacenters(names: &[String]) -> String {
    if names.is_empty() { "all".into() } else { names.join(", ") }
}

/// Converts base64, which JSON has for bytes.
fn hexadecimal(text: &str) -> String {
    match BASE64_STANDARD.decode(text) {
        Ok(bytes) => usher_syntax::hex(&bytes),
        Err(_) => text.to_owned(),
    }
}

/// Formats a time of the API as Go prints it, because scripts parse it.
fn time(text: &str) -> String {
    match text.strip_suffix('Z').and_then(|text| text.split_once('T')) {
        Some((date, time)) => format!("{date} {time} +0000 UTC"),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    // Consul's command prints the same token this way.
    #[test]
    fn a_token_is_laid_out() {
        let entry = json!({
            "AccessorID": "a", "SecretID": "s", "Description": "", "Local": true, "AuthMethod": "corp",
            "CreateTime": "2026-12-21T00:31:49.007110973Z", "ExpirationTime": null,
            "Hash": "oyro", "CreateIndex": 14, "ModifyIndex": 15,
            "Policies": [{"ID": "p", "Name": "web"}],
            "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1", "dc2"]}, {"ServiceName": "db"}],
            "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}],
            "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "api"}}],
        });
        let entry = serde_json::from_value(entry).unwrap();
        let expected = "\
AccessorID:       a
SecretID:         s
Description:
Local:            true
Auth Method:      corp
Create Time:      2026-12-21 00:31:49.007110973 +0000 UTC
Hash:             a32ae8
Create Index:     14
Modify Index:     15
Policies:
   p - web
Service Identities:
   web (Datacenters: dc1, dc2)
   db (Datacenters: all)
Node Identities:
   n1 (Datacenter: dc1)
Templated Policies:
   builtin/service
      Name: api
      Datacenters: all";
        assert_eq!(token(&entry, true), expected);
        assert!(!token(&entry, false).contains("Hash"));
    }

    #[test]
    fn lists_have_titles() {
        let entries = [
            json!({"ID": "1", "Name": "a", "Description": "d", "Datacenters": null}),
            json!({"ID": "2", "Name": "b", "Description": "", "Datacenters": ["x", "y"]}),
        ]
        .map(|entry| serde_json::from_value(entry).unwrap());
        let expected = "\
a:
   ID:           1
   Description:  d
   Datacenters:
b:
   ID:           2
   Description:
   Datacenters:  x, y";
        assert_eq!(policies(&entries, false), expected);
        assert_eq!(policies(&[], false), "");
    }
}
