//! Traffic and fail-open rules. A part that has an end is an operator's measure, and does not belong in files.

use serde_json::{Value, json};
use usher_catalog::{fail_open::FailOpenRule, service_rules::ServiceRule, traffic::TrafficRule};
use usher_model::{api::TrafficRuleView, permission::Resource};
use usher_syntax::schema::key::{SettingKey, ValueType};

use super::{
    super::{
        form,
        object::{Deletion, Kind, Object, Owner, Request, StoredObject},
    },
    field, table,
};

const TRAFFIC_PATH: &str = "/v1/catalog/traffic";
const FAIL_OPEN_PATH: &str = "/v1/catalog/fail-open";

pub(super) static TRAFFIC: Kind = Kind {
    keyword: "traffic_rule",
    fields: || &const { table(TRAFFIC_FIELDS) },
    list_path: TRAFFIC_PATH,
    read: read_traffic_rule,
    complete: |rule| {
        let is_unlimited = rule.form.get("addresses") == Some(&json!(TrafficRuleView::ALL_ADDRESSES));
        Ok(in_lower_case(if is_unlimited { rule.with("addresses", 0) } else { rule }))
    },
    write: |rule, _| {
        for share in form::items(rule.form.get("shares")) {
            number_in(share.get("percent"), "the percent of each share", 0, 100)?;
        }
        let addresses = match rule.form.get("addresses") {
            None => 0,
            Some(limit) if limit == 0 => TrafficRuleView::ALL_ADDRESSES,
            limit => number_in(limit, "addresses", 0, u16::MAX)?,
        };
        check::<TrafficRule>(rule.body([("pattern", json!(rule.name)), ("addresses", json!(addresses))]))?;
        let body = json!({"Shares": form::items(rule.form.get("shares")), "Addresses": addresses});
        Ok(vec![Request::put(TRAFFIC_PATH, Some(&rule.name), body)])
    },
    deletion: |stored| {
        Some(deletion(stored, Request { flag: Some("all"), ..Request::delete(TRAFFIC_PATH, stored.id()) }))
    },
    ..Kind::USUAL
};

const TRAFFIC_FIELDS: &[SettingKey] = &[
    field(
        "shares",
        ValueType::ObjectList(&table(&[field("tag", ValueType::String), field("percent", ValueType::Int)])),
    ),
    field("addresses", ValueType::Int),
];

/// In a file, `addresses = 0` exempts a service from the limit of its prefix.
fn read_traffic_rule(item: &Value) -> Vec<StoredObject> {
    let rule = TRAFFIC.object(form::text(item, "Service"), item);
    let rule = match rule.form.get("addresses") {
        Some(limit) if limit == 0 => rule.with("addresses", Value::Null),
        Some(limit) if limit == TrafficRuleView::ALL_ADDRESSES => rule.with("addresses", 0),
        _ => rule,
    };
    let ending = if rule.form.contains_key("shares") { "shares" } else { "addresses" };
    vec![lasting_part(rule, ending, item)]
}

pub(super) static FAIL_OPEN: Kind = Kind {
    keyword: "fail_open_rule",
    fields: || &const { table(FAIL_OPEN_FIELDS) },
    list_path: FAIL_OPEN_PATH,
    read: |item| vec![lasting_part(FAIL_OPEN.object(form::text(item, "Service"), item), "below", item)],
    complete: |rule| Ok(in_lower_case(rule)),
    write: |rule, _| {
        number_in(rule.form.get("below"), "below", 1, 100)?;
        check::<FailOpenRule>(rule.body([("pattern", json!(rule.name))]))?;
        Ok(vec![Request::put(FAIL_OPEN_PATH, Some(&rule.name), rule.body([]))])
    },
    deletion: |stored| Some(deletion(stored, Request::delete(FAIL_OPEN_PATH, stored.id()))),
    ..Kind::USUAL
};

const FAIL_OPEN_FIELDS: &[SettingKey] = &[field("below", ValueType::Int)];

/// A rule without the field that its end applies to, if it has one.
fn lasting_part(rule: Object, ending: &str, item: &Value) -> StoredObject {
    let until = item.get("Until").and_then(Value::as_str).map(str::to_owned);
    let rule = if until.is_some() { rule.with(ending, Value::Null) } else { rule };
    let owner = if rule.form.is_empty() { Owner::Program } else { Owner::Files };
    StoredObject { owner, until, ..StoredObject::new(rule, item) }
}

fn in_lower_case(rule: Object) -> Object {
    Object { name: rule.name.to_ascii_lowercase(), ..rule }
}

fn number_in(value: Option<&Value>, name: &str, min: u16, max: u16) -> Result<u16, String> {
    let number = value.and_then(Value::as_u64).and_then(|number| u16::try_from(number).ok());
    number
        .filter(|number| (min..=max).contains(number))
        .ok_or_else(|| format!("set {name} to a number from {min} to {max}"))
}

fn check<R: ServiceRule + serde::de::DeserializeOwned>(fields: Value) -> Result<(), String> {
    let rule: R = serde_json::from_value(fields).map_err(|error| error.to_string())?;
    rule.validation_error().map_or(Ok(()), Err)
}

/// The name of a pattern, with its `*`, is one that only the permissions for its prefix cover.
fn deletion(stored: &StoredObject, request: Request) -> Deletion {
    Deletion { request, resource: Resource::Service, name: stored.object.name.clone() }
}
