//! JSON views of this agent's gossip members, services and health.
//!
//! Pure. The views borrow, as those of [`crate::v1::catalog::views`] do.

use std::collections::BTreeMap;

use serde::Serialize;
use usher_gossip::membership::Member;
use usher_model::{Service, TagKey, api::AgentMember};
use usher_syntax::filter::{FieldGetter, FieldTable};

use crate::v1::catalog::views::{CheckView, OptionalFields, TaggedAddressesView, WeightsView};

/// Selectors of members in filter expressions.
pub(super) const MEMBER: FieldTable<AgentMember> = &[
    ("Name", FieldGetter::String(|member| &member.name)),
    ("Addr", FieldGetter::String(|member| &member.addr)),
    ("Port", FieldGetter::Int(|member| member.port.into())),
    ("Tags", FieldGetter::StringMap(|member| &member.tags)),
    ("Status", FieldGetter::Int(|member| member.status)),
    ("ProtocolMin", FieldGetter::Int(|member| member.protocol_min.into())),
    ("ProtocolMax", FieldGetter::Int(|member| member.protocol_max.into())),
    ("ProtocolCur", FieldGetter::Int(|member| member.protocol_cur.into())),
    ("DelegateMin", FieldGetter::Int(|member| member.delegate_min.into())),
    ("DelegateMax", FieldGetter::Int(|member| member.delegate_max.into())),
    ("DelegateCur", FieldGetter::Int(|member| member.delegate_cur.into())),
];

/// A service registered on this agent.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AgentServiceView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: &'a [String],
    meta: &'a BTreeMap<String, String>,
    port: i64,
    address: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    tagged_addresses: Option<TaggedAddressesView<'a>>,
    weights: WeightsView,
    #[serde(flatten)]
    optional: OptionalFields<'a>,
    enable_tag_override: bool,
    datacenter: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_hash: Option<&'a str>,
}

impl<'a> AgentServiceView<'a> {
    pub(super) fn new(service: &'a Service, datacenter: &'a str) -> Self {
        Self {
            id: &service.id,
            service: &service.name,
            tags: &service.tags,
            meta: &service.meta,
            port: service.port,
            address: &service.address,
            tagged_addresses: TaggedAddressesView::unless_empty(&service.tagged_addresses),
            weights: service.weights.into(),
            optional: OptionalFields("", service),
            enable_tag_override: service.enable_tag_override,
            datacenter,
            content_hash: None,
        }
    }

    /// The view with its content hash, on whose change a client can block.
    pub(super) fn with_hash(self, hash: &'a str) -> Self {
        Self { content_hash: Some(hash), ..self }
    }
}

/// A service with its health (`/v1/agent/health/service/…`).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceHealthView<'a> {
    /// The worst status of its checks.
    pub(super) aggregated_status: &'static str,
    /// The service; `null` if unknown.
    pub(super) service: Option<AgentServiceView<'a>>,
    /// Its checks and the node's; `null` if the service is unknown.
    pub(super) checks: Option<Vec<AgentCheckView<'a>>>,
}

/// A check in that reply: without its type, and with an empty definition, as in Consul.
pub(super) type AgentCheckView<'a> = CheckView<'a, EmptyDefinitionView>;

/// A definition with Consul's keys and no values.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EmptyDefinitionView {
    interval: &'static str,
    timeout: &'static str,
    deregister_critical_service_after: &'static str,
    #[serde(rename = "HTTP")]
    http: &'static str,
    header: Option<()>,
    method: &'static str,
    body: &'static str,
    #[serde(rename = "TLSSkipVerify")]
    tls_skip_verify: bool,
    #[serde(rename = "TCP")]
    tcp: &'static str,
}

impl Default for EmptyDefinitionView {
    fn default() -> Self {
        let none = "0s";
        Self {
            interval: none,
            timeout: none,
            deregister_critical_service_after: none,
            http: "",
            header: None,
            method: "",
            body: "",
            tls_skip_verify: false,
            tcp: "",
        }
    }
}

/// The protocol versions are those of a member of Consul 1.8.
pub(super) fn member_view(member: Member) -> AgentMember {
    // The report of problems has the conditions. A filter on tags should not depend on them.
    let tags = member.tags.iter().filter(|(key, _)| *key != TagKey::Conditions.as_str());
    AgentMember {
        name: member.name.clone(),
        addr: member.address.to_string(),
        port: member.port,
        tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        status: member.status as i64,
        protocol_min: 1,
        protocol_max: 5,
        protocol_cur: 2,
        delegate_min: 2,
        delegate_max: 5,
        delegate_cur: 4,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use usher_gossip::membership::{Member, MemberInfo, MemberStatus};
    use usher_model::{Service, TagKey};

    use super::{AgentServiceView, ServiceHealthView, member_view};

    #[test]
    fn a_member() {
        let member = Member::from(MemberInfo {
            name: "n1".into(),
            address: Ipv4Addr::LOCALHOST.into(),
            port: 8301,
            tags: [(TagKey::Role, "consul")].into_iter().collect(),
            status: MemberStatus::Failed,
        });
        assert_eq!(
            serde_json::to_string(&member_view(member)).unwrap(),
            r#"{"Name":"n1","Addr":"127.0.0.1","Port":8301,"Tags":{"role":"consul"},"Status":4,"ProtocolMin":1,"ProtocolMax":5,"ProtocolCur":2,"DelegateMin":2,"DelegateMax":5,"DelegateCur":4}"#
        );
    }

    #[test]
    fn a_service() {
        let service = Service { id: "web".into(), name: "web".into(), port: 80, ..Service::default() };
        assert_eq!(
            serde_json::to_string(&AgentServiceView::new(&service, "dc1")).unwrap(),
            r#"{"ID":"web","Service":"web","Tags":[],"Meta":{},"Port":80,"Address":"","Weights":{"Passing":1,"Warning":1},"EnableTagOverride":false,"Datacenter":"dc1"}"#
        );
    }

    #[test]
    fn an_unknown_service_has_nulls() {
        let view = ServiceHealthView { aggregated_status: "critical", service: None, checks: None };
        assert_eq!(
            serde_json::to_string(&view).unwrap(),
            r#"{"AggregatedStatus":"critical","Service":null,"Checks":null}"#
        );
    }
}
