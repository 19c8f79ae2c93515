//! Flags of `usher services register` for the [fields of a service](SERVICE_FIELDS) that Consul 1.8 lacks. Pure.

use std::collections::BTreeMap;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use serde_json::Value;
use usher_model::{
    ServiceDefinition,
    service::{SERVICE_FIELDS, ServiceField},
};
use usher_syntax::schema::key::ValueType;

/// The values that are given, by the names of the fields.
#[derive(Clone, Debug, Default)]
pub(super) struct FieldFlags(BTreeMap<&'static str, Value>);

impl FieldFlags {
    /// A definition with only these fields.
    pub(super) fn definition(&self) -> ServiceDefinition {
        ServiceDefinition::from_fields(|field| self.0.get(field.key.name).cloned().unwrap_or_default())
    }
}

impl Args for FieldFlags {
    fn augment_args(command: Command) -> Command {
        command.args(fields().map(to_arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for FieldFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |field: &ServiceField| Some((field.key.name, matches.get_one::<Value>(field.key.name)?.clone()));
        Ok(Self(fields().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

fn fields() -> impl Iterator<Item = &'static ServiceField> {
    SERVICE_FIELDS.iter().filter(|field| field.is_simple_option())
}

fn to_arg(field: &'static ServiceField) -> Arg {
    let key = &field.key;
    let default =
        if key.default_text.is_empty() { String::new() } else { format!(" The default is {}.", key.default_text) };
    let arg =
        Arg::new(key.name).long(key.name.replace('_', "-")).help(format!("{}{default}", key.help).replace('`', ""));
    let arg = arg.value_parser(|text: &str| field.parse(text).ok_or("parse error"));
    match key.value_type {
        ValueType::Bool => {
            arg.value_name("true|false").num_args(0..=1).require_equals(true).default_missing_value("true")
        }
        ValueType::Int => arg.value_name("number"),
        _ => arg.value_name("text"),
    }
}
