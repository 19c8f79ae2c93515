//! Tells commands that add data from those that do not. A leader that runs out of disk space refuses the former. It accepts
//! health updates, ends and removals for as long as they fit, so that a full disk does not make DNS answer dead instances.

use super::{
    acl::AclChange,
    command::Command,
    kv::KvVerb,
    prepared_query::QueryChange,
    registration::Registration,
    session::SessionChange,
    transaction::{CatalogVerb, TxnOp},
};

impl Command {
    /// Whether the command adds data to the catalog.
    pub fn adds_data(&self) -> bool {
        match self {
            Self::Register(registration) => registration.adds_data(),
            Self::Key(operation) => operation.verb.adds_data(),
            Self::Session(change) => matches!(change, SessionChange::Create(_)),
            Self::Query(change) => !matches!(change, QueryChange::Delete(_)),
            Self::Transaction(operations) => operations.iter().any(TxnOp::adds_data),
            // An operator needs them in an incident, and they are small.
            Self::Deregister(_)
            | Self::FailOpen(_)
            | Self::Traffic(_)
            | Self::Rotation(_)
            | Self::Access(AclChange::RevokeHost(_)) => false,
            Self::Access(change) => change.adds_data(),
            _ => true,
        }
    }
}

impl AclChange {
    /// Removals add nothing: revoked permissions must take effect even on a full disk.
    fn adds_data(&self) -> bool {
        use AclChange::{DeleteBinding, DeleteMethod, DeletePolicy, DeleteRole, DeleteTokens};
        !matches!(self, DeleteTokens(_) | DeletePolicy(_) | DeleteRole(_) | DeleteMethod(_) | DeleteBinding(_))
    }
}

impl TxnOp {
    fn adds_data(&self) -> bool {
        match self {
            Self::Key(operation) => operation.verb.adds_data(),
            Self::Node(verb, _) | Self::Service(verb, ..) => matches!(verb, CatalogVerb::Set | CatalogVerb::Cas),
            Self::Register(registration) => registration.adds_data(),
            Self::Check(..) | Self::Deregister(_) | Self::Unchanged { .. } => false,
        }
    }
}

impl Registration {
    /// A registration of checks alone only updates health.
    fn adds_data(&self) -> bool {
        self.service.is_some() || !self.skip_node_update
    }
}

impl KvVerb {
    fn adds_data(self) -> bool {
        matches!(self, Self::Set | Self::Cas | Self::Lock)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::registration::Deregistration, *};

    #[test]
    fn health_updates_and_removals_add_no_data() {
        let health_update = Registration { skip_node_update: true, ..Registration::default() };
        assert!(!Command::Register(health_update.clone()).adds_data());
        assert!(Command::Register(Registration::default()).adds_data());
        let removal = TxnOp::Deregister(Deregistration::default());
        assert!(!Command::Transaction(vec![removal.clone(), TxnOp::Register(Box::new(health_update))]).adds_data());
        assert!(Command::Transaction(vec![removal, TxnOp::Register(Box::default())]).adds_data());
    }
}
