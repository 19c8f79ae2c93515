//! Environment variables that configure an agent, as they do in Consul's container image. Pure.

use serde_json::json;

/// Settings from a variable.
#[derive(Clone, Debug)]
pub(crate) struct VariableSettings {
    pub(crate) variable: String,
    pub(crate) json: String,
}

/// The settings that the agent's environment has.
#[derive(Clone, Debug, Default)]
pub struct AgentVariables {
    /// Replaces defaults, so that all other sources override it.
    pub(crate) defaults: Option<VariableSettings>,
    /// Replaces a default of `-dev`.
    pub(crate) dev: Option<VariableSettings>,
    /// These override files, and flags override them.
    pub(crate) settings: Vec<VariableSettings>,
}

impl AgentVariables {
    /// Reads the variables by `lookup`. A name with `USHER_` takes precedence over the same with `CONSUL_`.
    pub fn read(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let read = |variable: String, to_json: &dyn Fn(String) -> String| {
            Some(VariableSettings { json: to_json(lookup(&variable)?), variable })
        };
        let either = |name: &str, to_json: &dyn Fn(String) -> String| {
            read(format!("USHER_{name}"), to_json).or_else(|| read(format!("CONSUL_{name}"), to_json))
        };
        let address_of = |interface: String| format!("{{{{ GetInterfaceIP `{interface}` }}}}");
        let settings = [
            either("LOCAL_CONFIG", &|json| json),
            either("BIND_INTERFACE", &|name| json!({"bind_addr": address_of(name)}).to_string()),
            either("CLIENT_INTERFACE", &|name| json!({"client_addr": address_of(name)}).to_string()),
        ];
        Self {
            defaults: read("USHER_DEFAULT_CONFIG".to_owned(), &|json| json),
            dev: read("USHER_DEV_CLIENT_ADDR".to_owned(), &|address| json!({"client_addr": address}).to_string()),
            settings: settings.into_iter().flatten().collect(),
        }
    }

    /// Names of the variables that override files.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.settings.iter().map(|settings| settings.variable.as_str())
    }
}
