//! Checks that an update has the effect that the client is told. The catalog has entries that DNS cannot change: those
//! of agents and of other clients, and records that follow from others, as the address of an SRV target and reverse
//! names. If a record to be removed would still be answered, or a PTR record to be added would not, the update is
//! refused.

use std::iter;

use hickory_proto::{
    op::{Message, MessageType, OpCode, Query},
    rr::{DNSClass, Name, RData, Record, RecordType},
};
use usher_catalog::{
    CatalogState, ChangeSet,
    command::{Command, Registration},
    transaction::TxnOp,
    virtual_node::VirtualNode,
};

use crate::{
    answer::AnswerContext,
    answer_config::AnswerConfig,
    client::{DnsClient, DnsTransport},
    responder::{Responder, ResponderOutcome},
    update::{DnsUpdate, UpdateRefusal, UpdateTarget, dhcid_of, is_reverse},
    wire::rcode,
};

/// Passes if the answers after `operations` agree with the update.
pub fn check(update: &DnsUpdate, operations: &[TxnOp], context: &AnswerContext<'_>) -> Result<(), UpdateRefusal> {
    let removes_type = |record: &Record| {
        matches!(record.dns_class, DNSClass::ANY | DNSClass::NONE) && record.record_type() != RecordType::ANY
    };
    if operations.is_empty() {
        update.changes.iter().try_for_each(|record| check_removed_name(record, context))?;
    }
    if !update.changes.iter().any(|record| removes_type(record) || is_reverse(&record.name)) {
        return Ok(());
    }
    // An update that cannot be applied is reported by who writes it.
    let Some(next) = state_after(operations, context) else { return Ok(()) };
    let next = context.catalog.with_state(next);
    let next_context = AnswerContext { catalog: &next, ..*context };
    for record in &update.changes {
        let name = &record.name;
        let rtype = record.record_type();
        if is_reverse(name) && rtype != RecordType::PTR {
            continue;
        }
        // External names that an answer needs are not looked up. Unknown addresses would be forwarded: they have no
        // name.
        let answered = answered_records(name, rtype, &next_context).or_else(|| is_reverse(name).then(Vec::new));
        let Some(answered) = answered else { continue };
        let added: Vec<&Record> =
            update.changes.iter().filter(|other| other.dns_class == DNSClass::IN && other.name == *name).collect();
        if record.dns_class == DNSClass::IN {
            if is_reverse(name) && !answered.iter().any(|data| is_same_host(data, &record.data, context.config)) {
                return Err(follows_from_address(name, &answered));
            }
            continue;
        }
        if is_reverse(name) && !added.is_empty() {
            continue;
        }
        let remains = match record.dns_class {
            DNSClass::NONE => answered.contains(&record.data) && !added.iter().any(|other| other.data == record.data),
            _ => removes_type(record) && answered.len() > added.len(),
        };
        if remains && is_reverse(name) {
            return Err(follows_from_address(name, &answered));
        }
        if remains {
            let reason = format!(
                "{name} would still have {rtype} records, which others have registered or which are derived from other \
                 records"
            );
            return Err(UpdateRefusal::new(rcode::REFUSED, reason));
        }
    }
    Ok(())
}

/// Passes unless the change removes a name whose addresses are derived from other records.
fn check_removed_name(record: &Record, context: &AnswerContext<'_>) -> Result<(), UpdateRefusal> {
    let name = &record.name;
    let has = |rtype| answered_records(name, rtype, context).is_some_and(|records| !records.is_empty());
    let is_derived = || UpdateTarget::unless_tag(name, context.catalog, context.config).is_none();
    if record.record_type() == RecordType::ANY && is_derived() && (has(RecordType::A) || has(RecordType::AAAA)) {
        let reason = format!("{name} would still have addresses, which are derived from other records");
        return Err(UpdateRefusal::new(rcode::REFUSED, reason));
    }
    Ok(())
}

/// The catalog after the operations; `None` if they cannot be applied.
fn state_after(operations: &[TxnOp], context: &AnswerContext<'_>) -> Option<CatalogState> {
    let mut next = CatalogState::clone(context.catalog);
    if operations.is_empty() {
        return Some(next);
    }
    let node = Registration {
        node: VirtualNode::DNS.name().into(),
        address: VirtualNode::ADDRESS.into(),
        datacenter: context.config.policy.datacenter.clone(),
        skip_node_update: true,
        ..Registration::default()
    };
    let all = iter::once(TxnOp::Register(Box::new(node))).chain(operations.iter().cloned()).collect();
    next.apply(next.applied_index() + 1, Command::Transaction(all), &mut ChangeSet::default()).ok()?;
    Some(next)
}

/// Whether two PTR records name the same node or service: with or without the datacenter.
fn is_same_host(one: &RData, other: &RData, config: &AnswerConfig) -> bool {
    let (RData::PTR(one), RData::PTR(other)) = (one, other) else { return false };
    let target = UpdateTarget::of(one, config);
    one.0 == other.0 || (target.is_some() && target == UpdateTarget::of(other, config))
}

fn follows_from_address(name: &Name, answered: &[RData]) -> UpdateRefusal {
    let answer = answered.first().map_or("nothing".to_owned(), ToString::to_string);
    let reason = format!("reverse names are derived from the addresses of nodes and services: {name} is {answer}");
    UpdateRefusal::new(rcode::REFUSED, reason)
}

/// The records that a query would return; `None` if it needs a lookup.
pub fn answered_records(name: &Name, rtype: RecordType, context: &AnswerContext<'_>) -> Option<Vec<RData>> {
    if let (Some(UpdateTarget::Node(node)), 49) = (UpdateTarget::of(name, context.config), u16::from(rtype)) {
        return Some(dhcid_of(context.catalog, &node).into_iter().collect());
    }
    let mut query = Message::new(0, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(name.clone(), rtype));
    let mut reply = Vec::new();
    let client = DnsClient::internal(DnsTransport::Tcp);
    let outcome = Responder::new(0).respond(&query.to_vec().ok()?, &client, &context.for_zone_content(), &mut reply);
    if outcome != ResponderOutcome::Replied {
        return None;
    }
    let answers = Message::from_vec(&reply).ok()?.answers;
    Some(answers.into_iter().map(|record| record.data).collect())
}
