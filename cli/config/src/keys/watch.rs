//! Settings of an entry in `watches`: the watch and its handler.

use serde::Deserialize;
use usher_client::watch::spec::{HandlerParameters, WatchParameters};

use crate::key::{KeyTable, SettingGroup, SettingKey, ValueType, used};

/// An entry in `watches`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct WatchConfig {
    #[serde(flatten)]
    pub(crate) target: WatchParameters,
    #[serde(flatten)]
    pub(crate) handler: HandlerParameters,
}

const TYPES: &str = "Type of the watch: `key`, `keyprefix`, `services`, `nodes`, `service`, `checks`, `agent_service` or `event`. Required.";

impl SettingGroup for WatchConfig {
    const TABLE: &'static KeyTable = &KeyTable {
        name: "Watch",
        effective: &[
            used("type", ValueType::String, TYPES),
            used("key", ValueType::String, "Key to watch, for the type `key`."),
            used("prefix", ValueType::String, "Prefix of the keys to watch, for the type `keyprefix`."),
            used("service", ValueType::String, "Service to watch, for the types `service` and `checks`."),
            used("service_id", ValueType::String, "ID of the agent's service to watch, for the type `agent_service`."),
            used(
                "state",
                ValueType::String,
                "State of the checks to watch, for the type `checks`. The default is all.",
            ),
            used("name", ValueType::String, "Name of the events to watch, for the type `event`. The default is all."),
            used("tag", ValueType::StringOrList, "Tags that instances must have, for the type `service`."),
            used(
                "passingonly",
                ValueType::Bool,
                "Include only instances whose checks all pass, for the type `service`.",
            ),
            used("filter", ValueType::String, "Filter expression, for types that return a list from the catalog."),
            used("stale", ValueType::Bool, "Let any server respond, not only the leader."),
            SettingKey { default_text: "the agent's", ..used("datacenter", ValueType::String, "Datacenter to query.") },
            SettingKey { default_text: "the agent's", ..used("token", ValueType::String, "Token for the queries.") },
            used("args", ValueType::StringList, "Command with its arguments. It gets the new state on standard input."),
            used("handler", ValueType::String, "Command line for a shell. It gets the new state on standard input."),
            SettingKey {
                default_text: "`script`",
                ..used(
                    "handler_type",
                    ValueType::String,
                    "Type of the handler: `script` runs a command, `http` sends a request.",
                )
            },
            used("http_handler_config", ValueType::Object(&HTTP), ""),
        ],
        ..KeyTable::NONE
    };
}

static HTTP: KeyTable = KeyTable {
    name: "WatchHttp",
    effective: &[
        used("path", ValueType::String, "URL of the request to send, for the handler type `http`."),
        SettingKey { default_text: "`POST`", ..used("method", ValueType::String, "Method of the request.") },
        used("header", ValueType::StringListMap, "Headers of the request."),
        SettingKey { default_text: "`10s`", ..used("timeout", ValueType::Duration, "Timeout of the request.") },
        used("tls_skip_verify", ValueType::Bool, "Accept any certificate of the server."),
        SettingKey {
            default_text: "`4096`",
            ..used("output_max_size", ValueType::Int, "Maximum number of bytes of the response in the log.")
        },
    ],
    ..KeyTable::NONE
};
