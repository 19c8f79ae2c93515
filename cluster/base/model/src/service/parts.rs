//! The values of an instance that have fields of their own.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Location of an instance besides its address. DNS may prefer the instances of a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Locality {
    pub socket_path: String,
    pub region: String,
    pub zone: String,
}

impl Locality {
    /// The locality, or `None` if every field is empty.
    pub fn non_empty(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

/// One of several ports of an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct NamedPort {
    /// The name clients ask for.
    pub name: String,
    pub port: i64,
    /// Whether clients that name no port get this one.
    pub default: bool,
}

impl NamedPort {
    /// Fills in defaults: without a default port the first becomes it, and a `port` of 0 becomes the default port's number.
    pub fn normalise(port: i64, mut ports: Vec<Self>) -> (i64, Vec<Self>) {
        if let (false, Some(first)) = (ports.iter().any(|port| port.default), ports.first_mut()) {
            first.default = true;
        }
        let main = ports.iter().find(|port| port.default).map_or(0, |port| port.port);
        (if port == 0 { main } else { port }, ports)
    }

    /// Describes what is wrong with normalised ports, if anything.
    pub fn validation_error(port: i64, ports: &[Self]) -> Option<String> {
        let mut names = BTreeSet::new();
        for Self { name, port: number, default } in ports {
            if name.is_empty() {
                return Some(format!("Invalid Ports: port {number} has no name"));
            }
            if !names.insert(name.to_ascii_lowercase()) {
                return Some(format!("Invalid Ports: the name {name:?} is repeated"));
            }
            if *default && *number != port {
                return Some(format!(
                    "Invalid Ports: the default port is {number}, but Port is {port}; set only one of them"
                ));
            }
        }
        (ports.iter().filter(|port| port.default).count() > 1)
            .then(|| "Invalid Ports: there are two default ports".to_owned())
    }
}

/// An address with a port, for one purpose (`lan`, `wan`, …).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceAddress {
    /// An IP address or host name.
    pub address: String,
    /// The port; 0 when the registration gave none.
    pub port: i64,
}

/// SRV weights by aggregated health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Weights {
    /// Weight while every check passes.
    pub passing: i64,
    /// Weight while a check warns.
    pub warning: i64,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}
