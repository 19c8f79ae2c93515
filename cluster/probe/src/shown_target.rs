//! The target of a check, for people. Pure.

use usher_model::{
    Service,
    check::{CheckKind, CheckSpec},
};
use usher_net::http::{parse_url, without_secrets};
use usher_syntax::program_name;

use crate::CompletedCheck;

const INVALID: &str = "(not valid)";

/// The target of a check of `service`, without credentials, query, headers and arguments. Empty for a TTL check.
pub fn shown_target(spec: &CheckSpec, service: &Service, node_address: &str) -> String {
    let completed = CompletedCheck::new(spec, service, node_address);
    let spec = completed.as_ref().map_or(spec, |completed| &completed.spec);
    let program = || program_name(spec.args.first().map_or("", String::as_str));
    // A valid address has none of these characters. One in a file may be a URL by mistake.
    let address = |text: &str| if text.contains(['@', '?']) { INVALID } else { text }.to_owned();
    match spec.kind() {
        None | Some(CheckKind::Ttl) => String::new(),
        Some(CheckKind::Http) => {
            let url = parse_url(&spec.http).ok().filter(|url| url.has_host());
            url.map_or_else(|| INVALID.to_owned(), |url| without_secrets(&url))
        }
        Some(CheckKind::Tcp) => address(&spec.tcp),
        Some(CheckKind::Udp) => address(&spec.udp),
        Some(CheckKind::H2Ping) => address(&spec.h2ping),
        Some(CheckKind::Grpc) => address(&spec.grpc),
        Some(CheckKind::Dns) => format!("{} at {}", spec.dns, address(&spec.dns_server)),
        Some(CheckKind::Script) => spec.os_service_name().unwrap_or_else(program).to_owned(),
        Some(CheckKind::Docker) => format!("{} in {}", program(), spec.docker_container_id),
        Some(CheckKind::Alias) => format!("{}/{}", spec.alias_node, spec.alias_service).trim_matches('/').to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_target_has_no_secrets() {
        let service = Service { port: 80, ..Service::default() };
        for (setting, value, expected) in [
            ("http", json!("https://me:secret@db:8443/health?key=secret#secret"), "https://db:8443/health"),
            ("http", json!("/health?key=secret"), "http://10.0.0.1/health"),
            ("http", json!("me:secret@db/health"), INVALID),
            ("tcp", json!("postgres://me:secret@db"), INVALID),
            ("tcp", json!(":80"), "10.0.0.1:80"),
            ("args", json!(["mysql -psecret", "secret"]), "mysql"),
            ("os_service", json!("nginx"), "nginx"),
        ] {
            let spec = CheckSpec::from_settings(|it| if it.name == setting { value.clone() } else { json!(null) });
            assert_eq!(shown_target(&spec, &service, "10.0.0.1"), expected);
        }
    }
}
