//! The instances that a name stands for, for parts of the agent that connect to services themselves.
//!
//! The name is answered as for a client that queries its SRV records, so the choice of instances is that of DNS: health,
//! tags, priorities, weights, zones, limits and permissions. Instead of a message there is a list. Pure.

use std::{
    collections::{HashMap, HashSet},
    iter::repeat,
    net::{IpAddr, SocketAddr},
};

use usher_model::{
    NameKeyword,
    api::{InstanceList, ListedInstance, UnlistedInstance, UnlistedReason},
};

use crate::{
    answer::{
        Answer, AnswerContext, AnswerLimit, DatacenterResult, InstancePicker, NameResolution, answer,
        read_scope::DnsAuthorizer,
        registered_instances::{RegisteredInstance, registered_instances},
    },
    answer_config::AnswerConfig,
    client::DnsClient,
    explain::ExplainQuery,
    lookup::{AsyncLookup, LookupFailure},
    query_target::{QueryTarget, parse_name},
    wire::{
        name::{RecordName, display_name},
        record::RecordData,
        rtype,
    },
};

/// The name does not stand for instances.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is neither a service nor a DNS name of its healthy instances: give NAME or NAME.service.{domain}")]
pub struct InstanceQueryError {
    name: String,
    domain: String,
}

/// A name that stands for instances.
pub struct InstanceQuery {
    query: ExplainQuery,
}

/// The data that a list of instances was made from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceSource {
    /// Lower case.
    pub service: Option<String>,
    /// The other datacenters that were read: the one in the name, and the one that it has failed over to.
    pub datacenters: Vec<String>,
}

/// Why there is no list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstanceListError {
    NeedsLookup(AsyncLookup),
    Failed(LookupFailure),
}

impl InstanceQuery {
    /// The query for a DNS name of a service or of a prepared query, or for the name of a service alone.
    pub fn new(text: &str, config: &AnswerConfig) -> Result<Self, InstanceQueryError> {
        let domain = &config.policy.domain;
        // The name of a service may have dots, but none of the words that DNS names are made of, except `instance`.
        let is_word = |label: &str| {
            label.is_empty()
                || NameKeyword::of(label.to_ascii_lowercase()).is_some_and(|it| it != NameKeyword::Instance)
        };
        let is_in_domain = ExplainQuery::new(text, "SRV").is_ok_and(|query| query.is_in_domain(config));
        let is_dns_name = text.contains('.') && (is_in_domain || text.split('.').any(is_word));
        let name = if is_dns_name { text.to_owned() } else { format!("{text}.service.{domain}") };
        let invalid = || InstanceQueryError { name: text.to_owned(), domain: domain.clone() };
        let query = ExplainQuery::new(&name, "SRV").map_err(|_| invalid())?;
        match parse_name(&query.name, rtype::SRV, config).target {
            QueryTarget::Service { name: Some(_), .. } | QueryTarget::PreparedQuery { name: Some(_), .. } => {
                Ok(Self { query })
            }
            _ => Err(invalid()),
        }
    }

    /// The labels of its name.
    pub fn name(&self) -> &[u8] {
        self.query.name.wire()
    }

    /// The query in wire format.
    pub fn packet(&self) -> &[u8] {
        &self.query.packet
    }

    /// The instances, and where they are from.
    pub fn list(
        &self,
        seed: u64,
        client: &DnsClient,
        context: &AnswerContext<'_>,
    ) -> (InstanceSource, Result<InstanceList, InstanceListError>) {
        let request = self.query.request(context);
        let mut found = Answer::default();
        let resolution =
            answer(&request, client.address, AnswerLimit::NONE, context, &mut InstancePicker::new(seed), &mut found);
        let results = [&resolution.named].into_iter().chain(&resolution.failover);
        let source = InstanceSource {
            service: self.query.target_service(&resolution.named.context),
            datacenters: results.filter_map(|result| result.context.remote_datacenter()).map(str::to_owned).collect(),
        };
        let list = match (found.take_needed_lookup(), found.failure) {
            // After an error, a forward would keep the instance that may be a former primary.
            (_, Some(failure)) if failure == LookupFailure::SELECTION_UNPROVEN => {
                let service = source.service.clone().unwrap_or_default();
                Ok(InstanceList { service, reason: failure.extra_text.to_owned(), ..InstanceList::default() })
            }
            (_, Some(failure)) => Err(InstanceListError::Failed(failure)),
            // External host names are resolved when somebody connects.
            (None | Some(AsyncLookup::ResolveNames(_)), None) => {
                let service = source.service.clone().unwrap_or_default();
                Ok(InstanceList { service, ..self.list_of(&found, &resolution) })
            }
            (Some(lookup), None) => Err(InstanceListError::NeedsLookup(lookup)),
        };
        (source, list)
    }

    fn list_of(&self, found: &Answer<'_>, resolution: &NameResolution<'_>) -> InstanceList {
        let mut instances = listed_instances(found, self.query.name.wire());
        let mut reason =
            found.ede.map_or_default(|(_, text)| String::from_utf8_lossy(text.of(&found.buffer)).into_owned());
        if !instances.is_empty() {
            instances.retain(|instance| instance.port != 0);
            reason = if instances.is_empty() { "its instances have no port".to_owned() } else { String::new() };
        }
        let registered = self.registered(resolution.answering(), &resolution.named.context);
        let hosts: HashSet<&String> = registered.iter().filter_map(|it| it.host.as_ref()).collect();
        instances.iter_mut().for_each(|it| it.has_host_name = hosts.contains(&format!("{}:{}", it.host, it.port)));
        set_traffic_groups(&mut instances, &registered);
        let failover = resolution.failover.as_ref().map(|result| result.context.config.policy.datacenter.clone());
        let mut list = InstanceList {
            instances,
            is_nearest_first: found.is_nearest_first,
            failover: failover.unwrap_or_default(),
            reason,
            ..InstanceList::default()
        };
        add_unlisted(&mut list, registered);
        if resolution.failover.is_some() {
            // New clients go to the other datacenter, so the instances that fail have left the name.
            let mut left_behind = self.registered(&resolution.named, &resolution.named.context);
            for failing in left_behind.iter_mut().filter(|it| it.reason == UnlistedReason::Failing) {
                failing.reason = UnlistedReason::Left;
            }
            add_unlisted(&mut list, left_behind);
        }
        list
    }

    /// All instances that a datacenter has of the service. `named` is the datacenter in the name.
    fn registered(&self, found: &DatacenterResult<'_>, named: &AnswerContext<'_>) -> Vec<RegisteredInstance> {
        let Some(query) = self.query.prepared_query(named) else {
            let target = self.query.parse(named).target;
            let port_name = if let QueryTarget::Service { filter, .. } = target { filter.port_name } else { None };
            return registered_instances(found, found.context.read_scope, port_name, &[]);
        };
        let authorizer = found.context.authorizer_of_query(&query, named);
        let read_scope = authorizer.as_ref().map_or(found.context.read_scope, DnsAuthorizer::read_scope);
        registered_instances(found, read_scope, None, &query.service.ignore_checks)
    }
}

/// Each `HOST:PORT` that identifies an instance.
fn names_of(it: &ListedInstance) -> Vec<String> {
    let addresses = it.addresses.iter().map(|ip| SocketAddr::new(*ip, it.port).to_string());
    if it.has_host_name { vec![format!("{}:{}", it.host, it.port)] } else { addresses.collect() }
}

/// Adds the groups, which SRV records do not tell.
fn set_traffic_groups(instances: &mut [ListedInstance], registered: &[RegisteredInstance]) {
    let grouped = registered.iter().filter_map(|it| Some(it.names().zip(repeat(it.traffic_group?))));
    let groups: HashMap<String, usize> = grouped.flatten().collect();
    for instance in instances {
        instance.traffic_group = names_of(instance).iter().find_map(|name| groups.get(name).copied());
    }
}

/// Adds the instances that DNS does not return. Some of them take the connections that all others refuse.
fn add_unlisted(list: &mut InstanceList, registered: Vec<RegisteredInstance>) {
    let mut returned: HashSet<String> = list.instances.iter().flat_map(names_of).collect();
    for instance in registered {
        let names: Vec<String> = instance.names().collect();
        let RegisteredInstance { addresses, is_critical, reason, last_resort, .. } = instance;
        if names.iter().any(|name| returned.contains(name)) {
            continue;
        }
        if let Some(instance) = last_resort {
            returned.extend(names);
            list.instances.push(instance);
            continue;
        }
        list.unlisted.extend(names.into_iter().map(|address| UnlistedInstance { address, state: reason }));
        if is_critical {
            list.critical.extend(addresses);
        }
    }
}

/// The SRV records of an answer, with the addresses of their targets.
fn listed_instances(found: &Answer<'_>, question: &[u8]) -> Vec<ListedInstance> {
    let labels = |name: &RecordName<'_>| {
        let (head, tail) = name.pieces(question, &found.buffer);
        [head, tail].concat().to_ascii_lowercase()
    };
    let mut addresses: HashMap<Vec<u8>, Vec<IpAddr>> = HashMap::new();
    for record in &found.additional {
        let address: IpAddr = match record.data {
            RecordData::A(address) => address.into(),
            RecordData::Aaaa(address) => address.into(),
            _ => continue,
        };
        let known = addresses.entry(labels(&record.owner)).or_default();
        if !known.contains(&address) {
            known.push(address);
        }
    }
    let instance = |data: &RecordData<'_>| {
        let RecordData::Srv(srv) = data else { return None };
        let target = labels(&srv.target);
        Some(ListedInstance {
            addresses: addresses.get(&target).cloned().unwrap_or_default(),
            host: display_name(&target).trim_end_matches('.').to_owned(),
            has_host_name: false,
            port: srv.port,
            priority: srv.priority,
            weight: srv.weight,
            traffic_group: None,
        })
    };
    found.answers.iter().filter_map(|record| instance(&record.data)).collect()
}
