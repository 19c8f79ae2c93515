//! Who has registered an instance. Only the instance's own agent knows that.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Key in the metadata of the instances that a registrar has registered.
const REGISTRAR_META_KEY: &str = "registrar";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceOrigin {
    /// A program, by the HTTP API.
    #[default]
    Api,
    /// `usher services register`.
    Command,
    /// The same with `-exec`.
    Exec,
    Registrar,
    /// This part of the agent's configuration, which is a file unless it is a flag or a variable.
    File(String),
}

impl ServiceOrigin {
    /// That of a registration by the API, with this metadata, whose caller calls itself `name`.
    pub fn of_request(name: &str, meta: &BTreeMap<String, String>) -> Self {
        let named = [Self::Command, Self::Exec].into_iter().find(|origin| origin.name() == name);
        named.unwrap_or(if meta.contains_key(REGISTRAR_META_KEY) { Self::Registrar } else { Self::Api })
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Command => "command",
            Self::Exec => "exec",
            Self::Registrar => "registrar",
            Self::File(_) => "file",
        }
    }

    pub fn file(&self) -> Option<&str> {
        if let Self::File(name) = self { Some(name) } else { None }
    }

    pub(super) fn is_api(&self) -> bool {
        *self == Self::Api
    }

    /// Says what will undo a change that somebody else makes to the instance, and how to make it last.
    pub fn advice(&self) -> Option<String> {
        match self {
            Self::Api | Self::Command => None,
            Self::Exec => Some(
                "A command with -exec has registered it, and does so again. To make this last, change or stop that command.".into(),
            ),
            Self::Registrar => Some(
                "The registrar registers it again while its container runs. To make this last, change or stop that.".into(),
            ),
            Self::File(name) => Some(format!(
                "The next reload or restart of the agent undoes this. To make it last, edit its configuration in {name}, and run \
                 'usher reload'."
            )),
        }
    }
}
