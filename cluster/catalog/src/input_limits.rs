//! Holds the commands of API clients to the [limits], before they enter the log. Reads only.
//!
//! Removals in a transaction make no room for its other operations. Commands that are in progress together do not see
//! each other, so they may pass a limit by their own size.

use std::collections::BTreeMap;

use usher_model::{
    AnyCase, Check, NodeName, Service, ServiceId,
    limits::{self, InstanceSize, LimitExceeded, NodeSize},
};

use crate::{
    command::Command,
    entry::NodeEntry,
    kv::{KvOperation, KvVerb},
    outcome::{CommandRefusal, FailedOperation},
    prepared_query::{PreparedQuery, QueryChange},
    registration::Registration,
    state::CatalogState,
    transaction::{CatalogVerb, TxnOp},
};

impl CatalogState {
    /// Refuses a command that is above a limit, or would take a node or an instance of this state above one.
    pub fn check_limits(&self, command: &Command) -> Result<(), CommandRefusal> {
        let invalid = |exceeded: LimitExceeded| CommandRefusal::Invalid(exceeded.to_string());
        match command {
            Command::Register(registration) => {
                PlannedNode::of(self, &registration.node).register(registration).map_err(invalid)
            }
            Command::Query(QueryChange::Create(query) | QueryChange::Update(query)) => {
                check_query(query).map_err(invalid)
            }
            Command::Transaction(operations) => {
                let mut nodes = BTreeMap::new();
                operations.iter().enumerate().try_for_each(|(position, operation)| {
                    self.check_operation(operation, operations, &mut nodes).map_err(|exceeded| {
                        CommandRefusal::Transaction(vec![FailedOperation::of(position, &invalid(exceeded))])
                    })
                })
            }
            _ => Ok(()),
        }
    }

    /// Checks one of `all` operations. `nodes` has the effects of those before it, by name.
    fn check_operation<'a>(
        &'a self,
        operation: &'a TxnOp,
        all: &[TxnOp],
        nodes: &mut BTreeMap<NodeName, PlannedNode<'a>>,
    ) -> Result<(), LimitExceeded> {
        use CatalogVerb::{Cas, Set};
        let name = match operation {
            TxnOp::Node(Set | Cas, node) => &node.name,
            TxnOp::Service(Set | Cas, node, _) => node,
            TxnOp::Check(Set | Cas, check) => &check.node,
            TxnOp::Register(registration) => &registration.node,
            _ => {
                let Some(tree) = tree_read_by(operation) else { return Ok(()) };
                let reads = all.iter().filter_map(tree_read_by).filter(|other| tree.starts_with(other));
                return limits::TREE_READS.check("key prefix", tree, reads.count());
            }
        };
        let planned = nodes.entry(name.clone()).or_insert_with(|| PlannedNode::of(self, name));
        match operation {
            TxnOp::Register(registration) => return planned.register(registration),
            TxnOp::Node(_, node) => planned.put_node(&node.address, &node.tagged_addresses, &node.meta)?,
            TxnOp::Service(_, _, service) => planned.put_service(service)?,
            TxnOp::Check(_, check) => planned.put_check(check),
            _ => {}
        }
        planned.check_growth()
    }
}

fn tree_read_by(operation: &TxnOp) -> Option<&str> {
    let TxnOp::Key(KvOperation { verb: KvVerb::GetTree, key, .. }) = operation else { return None };
    Some(key)
}

fn check_query(PreparedQuery { name, template, service, .. }: &PreparedQuery) -> Result<(), LimitExceeded> {
    let lists = [&service.tags, &service.ignore_checks, &service.failover.datacenters].into_iter().flatten();
    let conditions = lists.chain(service.node_meta.values()).chain(service.service_meta.values());
    limits::NAME_BYTES.check("prepared query", name, name.len())?;
    limits::QUERY_CONDITIONS.check("prepared query", name, conditions.clone().count())?;
    if !template.is_set() {
        return Ok(());
    }
    let expressions = conditions.chain([&service.name, &service.near]).map(|text| text.matches("${").count());
    limits::TEMPLATE_EXPRESSIONS.check("template", name, expressions.sum())?;
    limits::TEMPLATE_PATTERN_BYTES.check("template", name, template.regexp.len())
}

/// The size of a node, and of the instances on it that a command touches, before and after the command.
struct PlannedNode<'a> {
    name: &'a str,
    entry: Option<&'a NodeEntry>,
    before: NodeSize,
    after: NodeSize,
    /// By id.
    instances: BTreeMap<ServiceId, [InstanceSize; 2]>,
}

impl<'a> PlannedNode<'a> {
    fn of(state: &'a CatalogState, name: &'a str) -> Self {
        let entry = state.nodes.get(&AnyCase(name)).map(|entry| &**entry);
        let before = entry.map_or_default(NodeEntry::size);
        Self { name, entry, before, after: before, instances: BTreeMap::new() }
    }

    fn register(&mut self, registration: &Registration) -> Result<(), LimitExceeded> {
        if !registration.skip_node_update || self.entry.is_none() {
            self.put_node(&registration.address, &registration.tagged_addresses, &registration.node_meta)?;
        }
        registration.service.iter().try_for_each(|service| self.put_service(service))?;
        registration.checks.iter().for_each(|check| self.put_check(check));
        self.check_growth()
    }

    fn put_node(
        &mut self,
        address: &str,
        tagged_addresses: &BTreeMap<String, String>,
        meta: &BTreeMap<String, String>,
    ) -> Result<(), LimitExceeded> {
        let bytes = NodeSize::node_bytes(self.name, address, [tagged_addresses, meta]);
        self.after.bytes += bytes.saturating_sub(self.entry.map_or(0, NodeEntry::node_bytes));
        limits::check_node(self.name, tagged_addresses)
    }

    fn put_service(&mut self, service: &Service) -> Result<(), LimitExceeded> {
        let id = &service.effective_id();
        self.after.instances += usize::from(self.entry.is_none_or(|entry| entry.service(id).is_none()));
        let size = self.instance(id);
        *size = InstanceSize::new(id, &service.name, &service.tags, size.checks);
        limits::check_service(service)
    }

    fn put_check(&mut self, check: &Check) {
        let known = self.entry.and_then(|entry| entry.check(&check.id));
        let known = known.filter(|known| known.service_id == check.service_id);
        if check.service_id.is_empty() {
            let before = known.map_or(0, |known| NodeSize::check_bytes(self.name, known));
            self.after.bytes += NodeSize::check_bytes(self.name, check).saturating_sub(before);
        } else if known.is_none() {
            self.instance(&check.service_id).checks += 1;
        }
    }

    /// The size of an instance after the command.
    fn instance(&mut self, id: &str) -> &mut InstanceSize {
        let entry = self.entry;
        let registered = || Some(InstanceSize::of(entry?.service(id)?, entry?.checks_of(id).count()));
        let sizes = self.instances.entry(id.into());
        let [_, after] = sizes.or_insert_with(|| [registered().unwrap_or_default(); 2]);
        after
    }

    fn check_growth(&self) -> Result<(), LimitExceeded> {
        self.instances.iter().try_for_each(|(id, [before, after])| after.check_growth(*before, id))?;
        self.after.check_growth(self.before, self.name)
    }
}
