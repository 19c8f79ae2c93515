//! Finds what a configuration leaves open to strangers. Pure.

use std::net::IpAddr;

use usher_cluster::agent::{Exposure, Options};

use super::{HttpListenAddr, HttpSettings, keys::Settings};

/// The exposures of a server, unless `secure = false` permits them. Gossip counts whatever `encrypt` is, because the keys
/// may be in the data directory.
pub(crate) fn find(settings: &Settings, agent: &Options, http: &HttpSettings) -> Vec<Exposure> {
    if !agent.server || settings.secure == Some(false) {
        return Vec::new();
    }
    let is_on_network = |address: IpAddr| !address.to_canonical().is_loopback();
    let has_network = |listeners: &[HttpListenAddr]| {
        listeners.iter().any(|listener| matches!(listener, HttpListenAddr::Tcp(address) if is_on_network(address.ip())))
    };
    let gossip = [Some(agent.bind), agent.serf_lan, agent.serf_wan.filter(|_| agent.serf_wan_port.is_some())];
    let is_api_on_network =
        has_network(&http.addrs) || has_network(&http.encrypted.addrs) && !http.encrypted.tls.verify_incoming;
    let acl = &agent.acl.settings;
    let lacks_policy = acl.enabled && settings.acl.default_policy.as_deref().is_none_or(str::is_empty);
    [
        gossip.into_iter().flatten().any(is_on_network).then_some(Exposure::Gossip),
        (is_api_on_network && !acl.denies_by_default() && !lacks_policy).then_some(Exposure::Api),
        lacks_policy.then_some(Exposure::AclPolicy),
    ]
    .into_iter()
    .flatten()
    .collect()
}

#[cfg(test)]
mod tests {
    use usher_cluster::agent::Exposure::{AclPolicy, Api, Gossip};

    use crate::tests::load_valid;

    #[test]
    fn listeners_on_the_network_and_acls_without_a_policy_are_exposures() {
        let https =
            r#"ports { https = 8501 } addresses { https = "0.0.0.0" } cert_file = "c" key_file = "k" ca_file = "a""#;
        for (settings, expected) in [
            ("", &[][..]),
            (r#"addresses { dns = "0.0.0.0" }"#, &[]),
            (r#"bind_addr = "0.0.0.0" advertise_addr = "10.0.0.1""#, &[Gossip]),
            (r#"serf_wan = "0.0.0.0""#, &[Gossip]),
            (r#"serf_wan = "0.0.0.0" ports { serf_wan = -1 }"#, &[]),
            (r#"client_addr = "0.0.0.0""#, &[Api]),
            (r#"client_addr = "0.0.0.0" acl { default_policy = "deny" }"#, &[]),
            (r#"client_addr = "0.0.0.0" acl { default_policy = "deny" enforce = false }"#, &[Api]),
            (r#"client_addr = "0.0.0.0" acl { enabled = true default_policy = "allow" }"#, &[Api]),
            (r#"client_addr = "0.0.0.0" secure = false"#, &[]),
            (https, &[Api]),
            (&format!("{https} verify_incoming_https = true"), &[]),
            ("acl { enabled = true }", &[AclPolicy]),
            (r#"acl { enabled = true default_policy = "allow" }"#, &[]),
        ] {
            let bind = if settings.contains("bind_addr") { "" } else { r#"bind_addr = "127.0.0.1""# };
            assert_eq!(load_valid(&format!("server = true {bind} {settings}")).agent.exposures, expected, "{settings}");
        }
    }
}
