//! Instances and checks at the address of their node follow the node to its next address. Pure.
//!
//! Their definitions stay as they are, because files and programs keep naming the former address. Only those that were there
//! at the time of the move follow: another host may get that address afterwards.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use usher_model::{ServiceDefinition, ServiceId, check::CheckSpec};
use usher_probe::follow_host;

use super::RegistrationTable;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AddressMoves {
    /// The node's address. Until the configuration files are read, it is the one that the node has just left, if any.
    pub(crate) node_address: Option<String>,
    /// The former address that each instance or its checks name. The empty ID stands for the checks of the node.
    pub(crate) instances: BTreeMap<ServiceId, String>,
}

impl RegistrationTable {
    pub(crate) fn moves(&self) -> &Arc<AddressMoves> {
        &self.moves
    }

    /// The address for which `address` stands in the definition of this instance.
    pub(crate) fn present_address<'a>(&'a self, id: &ServiceId, address: &'a str) -> &'a str {
        if self.moves.instances.get(id).is_some_and(|former| former == address) { &self.node.address } else { address }
    }

    /// The check of the node's present address, if it names a former one.
    pub(crate) fn followed_check(&self, spec: &CheckSpec) -> Option<CheckSpec> {
        follow_host(spec, self.moves.instances.get(&spec.service_id)?, &self.node.address)
    }

    /// The definition with the node's present address in place of a former one.
    pub(super) fn follow_node<'d>(&mut self, definition: &'d ServiceDefinition) -> Cow<'d, ServiceDefinition> {
        let id = definition.effective_id();
        if !self.is_configured && self.moves.node_address.as_ref() == Some(&definition.address) {
            Arc::make_mut(&mut self.moves).instances.insert(id.clone(), definition.address.clone());
        }
        if !self.moves.instances.contains_key(&id) {
            return Cow::Borrowed(definition);
        }
        let mut moved = definition.clone();
        let tagged = moved.tagged_addresses.values_mut().map(|tagged| &mut tagged.address);
        for address in tagged.chain([&mut moved.address]) {
            *address = self.present_address(&id, address).to_owned();
        }
        Cow::Owned(moved)
    }

    /// Ends a move, when all registrations of this start are known.
    pub(super) fn finish_move(&mut self) {
        let moves = Arc::make_mut(&mut self.moves);
        moves.instances.retain(|id, _| id.is_empty() || self.services.contains_key(id));
        if let Some(left) = moves.node_address.replace(self.node.address.clone()) {
            let following = self.specs.values().filter(|spec| follow_host(spec, &left, &self.node.address).is_some());
            moves.instances.extend(following.map(|spec| (spec.service_id.clone(), left.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{OwnNode, RegistrationOperation, RegistrationSource},
        *,
    };

    fn definition(name: &str, address: &str) -> ServiceDefinition {
        let check = CheckSpec { http: "http://10.0.0.1/health".to_owned(), ..CheckSpec::default() };
        ServiceDefinition {
            name: name.into(),
            address: address.to_owned(),
            checks: vec![check],
            ..ServiceDefinition::default()
        }
    }

    fn start(address: &str, moves: AddressMoves) -> RegistrationTable {
        let mut table = RegistrationTable::new(&OwnNode { address: address.to_owned(), ..OwnNode::named("n1") });
        table.moves = Arc::new(moves);
        let services = vec![definition("own", "10.0.0.1"), definition("plain", ""), definition("other", "10.9.9.9")];
        table.apply(RegistrationOperation::Reload { services, checks: Vec::new(), keep_api: true }).unwrap();
        table
    }

    #[test]
    fn only_what_was_at_the_address_follows_also_through_a_second_move() {
        let mut moves = AddressMoves { node_address: Some("10.0.0.1".to_owned()), ..AddressMoves::default() };
        for address in ["10.0.0.2", "10.0.0.3"] {
            let mut table = start(address, moves);
            for name in ["own", "later"] {
                let (definition, source) = (Box::new(definition(name, "10.0.0.1")), RegistrationSource::Api);
                let operation =
                    RegistrationOperation::RegisterService { definition, source, replace_existing_checks: false };
                table.apply(operation).unwrap();
            }
            let addresses =
                ["own", "plain", "other", "later"].map(|id| table.service(&id.into()).unwrap().address.as_str());
            assert_eq!(addresses, [address, "", "10.9.9.9", "10.0.0.1"]);
            let target = |id: &str| Some(table.followed_check(&table.specs()[&usher_model::CheckId::from(id)])?.http);
            assert_eq!(target("service:plain"), Some(format!("http://{address}/health")));
            assert_eq!(target("service:later"), None);
            moves = AddressMoves::clone(table.moves());
        }
    }
}
