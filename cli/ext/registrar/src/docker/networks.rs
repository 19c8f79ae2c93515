//! Chooses the network whose address a container is registered with under `-internal`. Pure.
//!
//! ```text
//!   its label ─► the flag ─► a network of the agent's container, or else of the registrar's ─► the first by name
//! ```

use std::{collections::BTreeMap, net::IpAddr};

use serde::Deserialize;
use serde_json::Value;
use usher_model::api::or_empty;

/// Length of the beginning of a container's ID that is its default host name.
const SHORT_ID: usize = 12;

/// A container's addresses, by the names of its networks.
#[derive(Default, Deserialize)]
pub(super) struct ContainerNetworks {
    #[serde(rename = "Networks", default, deserialize_with = "or_empty")]
    networks: BTreeMap<String, Value>,
}

/// A container is in no network of the name in its label.
#[derive(Debug, thiserror::Error)]
#[error("it has no address in the network {0:?} of SERVICE_DOCKER_NETWORK")]
pub(super) struct MissingNetwork(String);

pub(super) fn addresses_in(network: &Value) -> impl Iterator<Item = &str> {
    let addresses = ["IPAddress", "GlobalIPv6Address"].into_iter().filter_map(|name| network.get(name)?.as_str());
    addresses.filter(|address| !address.is_empty())
}

/// The networks of the container with one of the `agent`'s addresses, or else of that with the registrar's host name.
pub(super) fn of_agent(containers: &[(&str, &ContainerNetworks)], agent: &[IpAddr], host: &str) -> Option<Vec<String>> {
    let is_agents = |address: &str| address.parse().is_ok_and(|address| agent.contains(&address));
    let of_agent = containers.iter().find(|(_, it)| it.networks.values().flat_map(addresses_in).any(is_agents));
    let (_, found) = of_agent.or_else(|| containers.iter().find(|(id, _)| id.get(..SHORT_ID) == Some(host)))?;
    Some(found.networks.keys().cloned().collect())
}

/// Removes all networks but the chosen one from a container's description. `preferred` has the best name first.
pub(super) fn keep_chosen(container: &mut Value, preferred: &[&String]) -> Result<(), MissingNetwork> {
    let label = |wanted: &str| {
        let labels = container.pointer("/Config/Labels")?.as_object()?;
        labels.iter().find(|(name, _)| name.replace('.', "_").eq_ignore_ascii_case(wanted))?.1.as_str()
    };
    let project = label("com_docker_compose_project").unwrap_or_default();
    // Compose puts the name of the project before those of its networks.
    let find = |name: &str| {
        let networks = container.pointer("/NetworkSettings/Networks")?;
        [name.to_owned(), format!("{project}_{name}")]
            .into_iter()
            .find(|name| networks.get(name).is_some_and(|network| addresses_in(network).next().is_some()))
    };
    let chosen = match label("service_docker_network") {
        Some(name) => Some(find(name).ok_or_else(|| MissingNetwork(name.to_owned()))?),
        None => preferred.iter().find_map(|name| find(name)),
    };
    if let (Some(chosen), Some(Value::Object(networks))) = (chosen, container.pointer_mut("/NetworkSettings/Networks"))
    {
        networks.retain(|name, _| *name == chosen);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(networks: &[(&str, &str)]) -> Value {
        json!({"Networks": networks.iter().map(|(name, it)| (*name, json!({"IPAddress": it}))).collect::<Value>()})
    }

    #[test]
    fn the_agent_is_found_by_its_address_and_the_registrar_by_its_name() {
        let [agent, registrar] = [&[("a", "10.0.0.2"), ("b", "10.1.0.2")][..], &[("c", "10.2.0.3")]]
            .map(|networks| ContainerNetworks::deserialize(settings(networks)).unwrap());
        let containers = [("0123456789abcdef", &registrar), ("ffff", &agent)];
        let find = |address: &str, host| of_agent(&containers, &[address.parse().unwrap()], host).map(|it| it.concat());
        assert_eq!(find("10.1.0.2", "0123456789ab").unwrap(), "ab");
        assert_eq!(find("127.0.0.1", "0123456789ab").unwrap(), "c");
        assert_eq!(find("127.0.0.1", "0"), None);
    }

    #[test]
    fn a_label_goes_before_the_preferred_networks() {
        let preferred = ["absent", "shop_default"].map(str::to_owned);
        for (label, expected) in
            [(None, Some("shop_default")), (Some("backend"), Some("shop_backend")), (Some("x"), None)]
        {
            let labels = json!({"com.docker.compose.project": "shop", "service.docker.network": label});
            let networks = settings(&[("shop_backend", "10.0.0.2"), ("shop_default", "10.1.0.2")]);
            let mut container = json!({"Config": {"Labels": labels}, "NetworkSettings": networks});
            let is_found = keep_chosen(&mut container, &preferred.each_ref()).is_ok();
            let kept: String = container["NetworkSettings"]["Networks"].as_object().unwrap().keys().cloned().collect();
            assert_eq!(is_found.then_some(kept.as_str()), expected);
        }
    }
}
