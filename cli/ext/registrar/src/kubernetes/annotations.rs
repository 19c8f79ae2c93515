//! Decides from flags and consul-k8s's annotations whether a Service is registered, and with which settings. Pure.

use std::{collections::BTreeMap, num::IntErrorKind};

use usher_model::{
    Service,
    discoverability::are_host_labels,
    registrar::{EXPIRY_KEY, SOURCE_KEY},
    service::meta::{LABEL_META_KEY, MAX_META_PAIRS, MetaOwner, validate_meta},
};
use usher_syntax::values::go_bool;

use super::objects::KubeService;
use crate::instance::split_tags;

const PREFIX: &str = "consul.hashicorp.com/service-";
/// Name of a default port that an annotation gives by number, and that the Service does not have.
pub(super) const ANNOTATED_PORT: &str = "service-port";
const POD_NAME_KEY: &str = "external-k8s-ref-name";
/// Metadata keys that differ between the instances of a Service.
pub(super) const ENDPOINT_KEYS: [&str; 4] =
    ["external-k8s-ref-kind", POD_NAME_KEY, "external-k8s-node-name", "external-k8s-topology-zone"];
/// Metadata keys that are equal in a whole cluster. No annotation can set them.
const CLUSTER_KEYS: [&str; 2] = [SOURCE_KEY, EXPIRY_KEY];

/// The Services to register.
#[derive(Clone, Debug, Default)]
pub struct ServiceSelection {
    /// Whether Services without the annotation `service-sync` are registered.
    pub all: bool,
    /// Empty for all namespaces.
    pub allowed_namespaces: Vec<String>,
    /// These take precedence over the allowed ones.
    pub denied_namespaces: Vec<String>,
    /// Whether names end with a dash and the namespace.
    pub adds_namespace: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AnnotationError {
    #[error("{PREFIX}{key} is {value:?}: expected {expected}")]
    Value { key: &'static str, value: String, expected: &'static str },
    #[error("{PREFIX}meta-*: {0}")]
    Meta(String),
    #[error("{PREFIX}meta-*: with the default metadata there are more than {MAX_META_PAIRS} pairs")]
    TooMuchMeta,
}

/// The port that DNS returns by default.
#[derive(Clone)]
pub(super) enum PortChoice {
    Number(u16),
    Named(String),
}

/// What all instances of a Service have in common.
#[derive(Clone)]
pub(super) struct ServiceSettings {
    pub(super) name: String,
    pub(super) port: PortChoice,
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    pub(super) weight: i64,
    /// Whether the host name of a pod is the label of its stable name.
    pub(super) has_stable_names: bool,
}

impl ServiceSettings {
    /// `None` if the Service is not to be registered.
    pub(super) fn of(service: &KubeService, selection: &ServiceSelection) -> Result<Option<Self>, AnnotationError> {
        let namespace = &service.metadata.namespace;
        let annotation = |key: &str| service.metadata.annotations.get(&format!("{PREFIX}{key}")).map(|it| it.trim());
        let invalid = |key, value: &str, expected| AnnotationError::Value { key, value: value.to_owned(), expected };
        if selection.denied_namespaces.contains(namespace) {
            return Ok(None);
        }
        let switch = |key, default| match annotation(key) {
            Some(text) => go_bool(text).ok_or_else(|| invalid(key, text, "true or false")),
            None => Ok(default),
        };
        if !switch("sync", selection.all)? {
            return Ok(None);
        }
        let name = match annotation("name") {
            Some(name) if are_host_labels(name) => name.to_owned(),
            Some(name) => return Err(invalid("name", name, "a DNS name of letters, digits and dashes")),
            None if selection.adds_namespace => format!("{}-{namespace}", service.metadata.name),
            None => service.metadata.name.clone(),
        };
        let port = annotation("port").unwrap_or_default();
        let port = choose_port(service, port).ok_or_else(|| invalid("port", port, "a port's name, or 1 to 65535"))?;
        let weight = match annotation("weight") {
            Some(text) => text.parse::<u16>().map_err(|_| invalid("weight", text, "a number up to 65535"))?,
            None => 1,
        };
        let mut tags = vec!["k8s".to_owned()];
        tags.extend(split_tags(annotation("tags").unwrap_or_default()));
        let has_stable_names = switch("stable-names", false)?;
        let meta = metadata_of(service, ENDPOINT_KEYS.len() + usize::from(has_stable_names))?;
        Ok(Some(Self { name, port, tags, meta, weight: weight.max(1).into(), has_stable_names }))
    }

    /// The settings with which an instance of the Service was registered.
    pub(super) fn of_instance(instance: &Service, service: &KubeService) -> Option<Self> {
        let port = match instance.ports.iter().find(|port| port.default) {
            Some(port) if port.name == ANNOTATED_PORT => port.port.to_string(),
            port => port.map_or_default(|port| port.name.clone()),
        };
        let mut meta = instance.meta.clone();
        // Any other label is from `service-meta-dns-label`.
        let has_stable_names = meta.contains_key(POD_NAME_KEY) && meta.remove(LABEL_META_KEY).is_some();
        meta.retain(|key, _| ENDPOINT_KEYS.iter().chain(&CLUSTER_KEYS).all(|other| other != key));
        Some(Self {
            name: instance.name.to_string(),
            port: choose_port(service, &port)?,
            tags: instance.tags.clone(),
            meta,
            weight: instance.weights.passing,
            has_stable_names,
        })
    }
}

/// An unknown name stands for the first port. `None` for a number that is no port.
fn choose_port(service: &KubeService, text: &str) -> Option<PortChoice> {
    match text.parse::<i64>() {
        Ok(number) => u16::try_from(number).ok().filter(|port| *port > 0).map(PortChoice::Number),
        Err(error) if matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => None,
        Err(_) => {
            let ports = &service.spec.ports;
            let port = ports.iter().find(|port| port.name == text).or(ports.first());
            Some(PortChoice::Named(port.map_or_default(|port| port.name.clone())))
        }
    }
}

/// Leaves room for this number of pairs of an endpoint.
fn metadata_of(service: &KubeService, endpoint_pairs: usize) -> Result<BTreeMap<String, String>, AnnotationError> {
    let mut meta = BTreeMap::from([
        (usher_model::service::meta::SOURCE_META_KEY.to_owned(), "kubernetes".to_owned()),
        ("external-k8s-ns".to_owned(), service.metadata.namespace.clone()),
    ]);
    let annotated =
        service.metadata.annotations.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix(PREFIX)?.strip_prefix("meta-")?.to_owned(), value.clone()))
        });
    let annotated: BTreeMap<String, String> = annotated.collect();
    validate_meta(&annotated, MetaOwner::Instance).map_err(AnnotationError::Meta)?;
    meta.extend(annotated.into_iter().filter(|(key, _)| !CLUSTER_KEYS.contains(&key.as_str())));
    // The other ports are still named ports.
    let room = (MAX_META_PAIRS - endpoint_pairs - CLUSTER_KEYS.len())
        .checked_sub(meta.len())
        .ok_or(AnnotationError::TooMuchMeta)?;
    for port in service.spec.ports.iter().take(room) {
        meta.entry(format!("port-{}", port.name)).or_insert_with(|| port.port.to_string());
    }
    Ok(meta)
}
