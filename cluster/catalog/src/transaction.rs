//! Transactions: several operations of which all are applied, or none.

use serde::{Deserialize, Serialize};
use usher_model::{Check, Node, NodeName, Service};

use super::{
    kv::KvOperation,
    registration::{Deregistration, Registration},
};

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    Key(KvOperation),
    /// An operation on a node, by its name.
    Node(CatalogVerb, Box<Node>),
    /// An operation on an instance, by the name of its node and its id.
    Service(CatalogVerb, NodeName, Box<Service>),
    /// An operation on a check, by its node and id.
    Check(CatalogVerb, Box<Check>),
    Register(Box<Registration>),
    Deregister(Deregistration),
    /// Refuses the transaction if the node or the service changed after an index. Changes nothing itself.
    Unchanged {
        /// The node's name, or empty.
        node: NodeName,
        /// The service's name, or empty.
        service: String,
        /// The index.
        since: u64,
    },
}

/// An operation on a node, an instance or a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogVerb {
    /// Reads it; it must exist.
    Get,
    Set,
    /// Adds or replaces it if the given index last changed it; 0 if it must not exist.
    Cas,
    Delete,
    /// Removes it if the given index last changed it.
    DeleteCas,
}

impl TxnOp {
    /// Whether the operation changes nothing.
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Key(operation) => operation.verb.is_read_only(),
            Self::Node(verb, _) | Self::Service(verb, ..) | Self::Check(verb, _) => *verb == CatalogVerb::Get,
            Self::Register(_) | Self::Deregister(_) | Self::Unchanged { .. } => false,
        }
    }
}
