//! Formats ACL entries as text in the layout of Consul's commands, or as JSON. Pure, except for [`AclOutputFlags::print`].

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::Serialize;
use serde_json::Value;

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
    /// Prints a result as JSON, or formatted by `text`, whose second argument is whether to show indexes.
    pub(super) fn print<T: Serialize + ?Sized>(
        self,
        out: &mut Output,
        result: &T,
        text: impl Fn(&T, bool) -> String,
    ) -> Result<(), CommandError> {
        if self.format.print_if_json(out, result)? {
            return Ok(());
        }
        let text = text(result, self.meta);
        if !text.is_empty() {
            out.line(text)?;
        }
        Ok(())
    }
}

/// A token with its links.
pub(super) fn token(entry: &Value, meta: bool) -> String {
    let formatter = EntryFormatter::of(entry, WIDE)
        .field("AccessorID", "AccessorID")
        .field_if_set("SecretID", "SecretID")
        .field("Description", "Description")
        .field("Local", "Local")
        .field_if_set("Auth Method", "AuthMethod")
        .field_if_set("Create Time", "CreateTime")
        .field_if_set("Expiration Time", "ExpirationTime");
    formatter.meta(meta).links().done()
}

/// Tokens, separated by empty lines.
pub(super) fn tokens(entries: &[Value], meta: bool) -> String {
    entries.iter().map(|entry| token(entry, meta)).collect::<Vec<_>>().join("\n\n")
}

/// A token with the rules of its policies and roles, as far as the agent returns them.
pub(super) fn expanded_token(entry: &Value, meta: bool) -> String {
    let mut parts = vec![token(entry, meta)];
    for expanded in list_field(entry, "ExpandedRoles") {
        parts.push(format!("Role {}:\n{}", text_field(expanded, "Name"), indented(&role(expanded, meta))));
    }
    for expanded in list_field(entry, "ExpandedPolicies") {
        parts.push(format!("Policy {}:\n{}", text_field(expanded, "Name"), indented(&policy(expanded, meta))));
    }
    let default = text_field(entry, "AgentACLDefaultPolicy");
    if !default.is_empty() {
        parts.push(format!("Default policy: {default}"));
    }
    parts.join("\n\n")
}

/// A policy with its rules.
pub(super) fn policy(entry: &Value, meta: bool) -> String {
    let formatter = EntryFormatter::of(entry, NARROW)
        .field("ID", "ID")
        .field("Name", "Name")
        .field("Description", "Description")
        .field("Datacenters", "Datacenters")
        .meta(meta);
    let rules = text_field(entry, "Rules");
    format!("{}\nRules:\n{rules}", formatter.done()).trim_end().to_owned()
}

/// Policies without their rules.
pub(super) fn policies(entries: &[Value], meta: bool) -> String {
    titled(entries, "Name", |entry| {
        let formatter = EntryFormatter::of(entry, NARROW).field("ID", "ID").field("Description", "Description");
        formatter.field("Datacenters", "Datacenters").meta(meta)
    })
}

/// A role with its links.
pub(super) fn role(entry: &Value, meta: bool) -> String {
    let formatter =
        EntryFormatter::of(entry, NARROW).field("ID", "ID").field("Name", "Name").field("Description", "Description");
    formatter.meta(meta).links().done()
}

/// Roles, each below its name.
pub(super) fn roles(entries: &[Value], meta: bool) -> String {
    titled(entries, "Name", |entry| {
        let formatter = EntryFormatter::of(entry, NARROW).field("ID", "ID").field("Description", "Description");
        formatter.meta(meta).links()
    })
}

/// An auth method with its configuration.
pub(super) fn auth_method(entry: &Value, meta: bool) -> String {
    let formatter = EntryFormatter::of(entry, NARROW + 1)
        .field("Name", "Name")
        .field("Type", "Type")
        .field_if_set("DisplayName", "DisplayName")
        .field("Description", "Description")
        .field_if_set("MaxTokenTTL", "MaxTokenTTL")
        .field_if_set("TokenLocality", "TokenLocality")
        .meta(meta);
    let config = entry.get("Config").and_then(|config| pretty_json(config, "  ").ok()).unwrap_or_default();
    format!("{}\nConfig:\n{config}", formatter.done())
}

/// Auth methods, each below its name.
pub(super) fn auth_methods(entries: &[Value], meta: bool) -> String {
    titled(entries, "Name", |entry| {
        let formatter =
            EntryFormatter::of(entry, NARROW).field("Type", "Type").field_if_set("DisplayName", "DisplayName");
        formatter.field("Description", "Description").meta(meta)
    })
}

/// A binding rule.
pub(super) fn binding_rule(entry: &Value, meta: bool) -> String {
    add_binding_fields(EntryFormatter::of(entry, NARROW).field("ID", "ID")).meta(meta).done()
}

/// Binding rules, each below its ID.
pub(super) fn binding_rules(entries: &[Value], meta: bool) -> String {
    titled(entries, "ID", |entry| add_binding_fields(EntryFormatter::of(entry, NARROW)).meta(meta))
}

fn add_binding_fields(formatter: EntryFormatter<'_>) -> EntryFormatter<'_> {
    formatter
        .field("AuthMethod", "AuthMethod")
        .field("Description", "Description")
        .field("BindType", "BindType")
        .field("BindName", "BindName")
        .field_if_set("BindVars", "BindVars")
        .field("Selector", "Selector")
}

fn titled<'a>(entries: &'a [Value], title: &str, formatter: impl Fn(&'a Value) -> EntryFormatter<'a>) -> String {
    let format_entry =
        |entry: &'a Value| format!("{}:\n{}", text_field(entry, title), indented(&formatter(entry).done()));
    entries.iter().map(format_entry).collect::<Vec<_>>().join("\n")
}

fn indented(text: &str) -> String {
    let lines = text.lines().map(|line| format!("{INDENT}{line}").trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n")
}

/// Builds the lines for one entry.
struct EntryFormatter<'a> {
    entry: &'a Value,
    width: usize,
    lines: Vec<String>,
}

impl<'a> EntryFormatter<'a> {
    fn of(entry: &'a Value, width: usize) -> Self {
        Self { entry, width, lines: Vec::new() }
    }

    /// Adds a field, even if it is empty.
    fn field(mut self, name: &str, field: &str) -> Self {
        let value = format_value(field, self.entry.get(field).unwrap_or(&Value::Null));
        self.lines.push(format!("{:<width$}{value}", format!("{name}:"), width = self.width).trim_end().to_owned());
        self
    }

    /// Adds a field, unless it is empty.
    fn field_if_set(self, name: &str, field: &str) -> Self {
        match self.entry.get(field) {
            Some(Value::Null) | None => self,
            Some(Value::String(text)) if text.is_empty() => self,
            Some(_) => self.field(name, field),
        }
    }

    fn meta(self, shown: bool) -> Self {
        if !shown {
            return self;
        }
        self.field_if_set("Hash", "Hash").field("Create Index", "CreateIndex").field("Modify Index", "ModifyIndex")
    }

    /// Adds the links of a token or a role.
    fn links(mut self) -> Self {
        let link = |link: &Value| format!("{} - {}", text_field(link, "ID"), text_field(link, "Name"));
        let node =
            |node: &Value| format!("{} (Datacenter: {})", text_field(node, "NodeName"), text_field(node, "Datacenter"));
        self.link_list("Policies", "Policies", link);
        self.link_list("Roles", "Roles", link);
        self.link_list("Service Identities", "ServiceIdentities", |service| {
            format!("{} (Datacenters: {})", text_field(service, "ServiceName"), datacenters(service))
        });
        self.link_list("Node Identities", "NodeIdentities", node);
        self.link_list("Templated Policies", "TemplatedPolicies", templated);
        self
    }

    fn link_list(&mut self, title: &str, field: &str, format_link: impl Fn(&Value) -> String) {
        let links = list_field(self.entry, field);
        if !links.is_empty() {
            self.lines.push(format!("{title}:"));
            self.lines.extend(links.iter().map(|link| indented(&format_link(link))));
        }
    }

    fn done(self) -> String {
        self.lines.join("\n")
    }
}

fn templated(policy: &Value) -> String {
    let mut lines = vec![text_field(policy, "TemplateName").to_owned()];
    let name = policy.get("TemplateVariables").map(|variables| text_field(variables, "Name")).unwrap_or_default();
    if !name.is_empty() {
        lines.push(format!("{INDENT}Name: {name}"));
    }
    lines.push(format!("{INDENT}Datacenters: {}", datacenters(policy)));
    lines.join("\n")
}

fn datacenters(link: &Value) -> String {
    match list_field(link, "Datacenters") {
        [] => "all".into(),
        some => joined(some),
    }
}

/// Value of a text field.
pub(super) fn text_field<'a>(entry: &'a Value, field: &str) -> &'a str {
    entry.get(field).and_then(Value::as_str).unwrap_or_default()
}

fn list_field<'a>(entry: &'a Value, field: &str) -> &'a [Value] {
    entry.get(field).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn joined(values: &[Value]) -> String {
    values.iter().map(|item| format_value("", item)).collect::<Vec<_>>().join(", ")
}

/// Formats the value of a field in one line.
fn format_value(field: &str, value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) if field == "Hash" => hexadecimal(text),
        Value::String(text) if field.ends_with("Time") => time(text),
        Value::String(text) => text.clone(),
        Value::Array(items) => joined(items),
        other => other.to_string(),
    }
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
        ];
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
