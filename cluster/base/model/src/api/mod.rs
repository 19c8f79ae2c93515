//! The JSON of the HTTP API, as the server writes it and commands read it.
//!
//! Unknown fields are ignored, and missing ones or `null` count as empty, so that agents of other versions work.

/// Declares types with Consul's style of names.
macro_rules! api_types {
    ($($(#[$about:meta])* pub struct $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* })*) => {
        $(
            $(#[$about])*
            #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
            #[serde(rename_all = "PascalCase", default)]
            pub struct $name { $($(#[$attribute])* #[serde(deserialize_with = "crate::api::or_empty")] pub $field: $type,)* }
        )*
    };
}

mod acl;
mod action;
mod agent;
mod catalog;
mod dns;
mod explanation_words;
mod operator;
mod registration;
mod semaphore;
mod status;
mod traffic;

use std::time::SystemTime;

use serde::{Deserialize, Deserializer};

pub use self::{
    acl::*, action::*, agent::*, catalog::*, dns::*, explanation_words::*, operator::*, registration::*, semaphore::*,
    status::*, traffic::*,
};

/// Header of a response with its warnings.
pub const WARNING_HEADER: &str = "x-usher-warning";

/// Header that says, with `?report-changes`, whether a registration or deregistration has changed anything.
pub const CHANGED_HEADER: &str = "x-usher-changed";

/// Text between two warnings in the header.
pub const WARNING_SEPARATOR: &str = " | ";

/// Deserializes `null` as the default value.
pub fn or_empty<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Formats a time as RFC 3339 in UTC, to the millisecond.
pub fn format_time(time: SystemTime) -> String {
    let time = jiff::Timestamp::try_from(time).and_then(|time| time.round(jiff::Unit::Millisecond));
    time.map_or_else(|_| String::new(), |time| time.to_string())
}

/// Parses a time written by [`format_time`].
pub fn parse_time(text: &str) -> Option<SystemTime> {
    text.parse::<jiff::Timestamp>().ok()?.try_into().ok()
}
