//! Targets without a host, such as `:8080` and `/health`, stand for the address of the check's service. Pure.

use usher_model::{Service, check::CheckSpec};

/// A check of its service's address, with a host in its target.
#[derive(Clone, Debug, PartialEq)]
pub struct CompletedCheck {
    pub(crate) spec: CheckSpec,
    /// The same check of localhost, if this one is of the node's address.
    pub(crate) of_localhost: Option<CheckSpec>,
    /// The same check of 127.0.0.1, if neither it nor its service names an address. The results of this host count then.
    pub(crate) of_loopback: Option<CheckSpec>,
    /// Beside that one, a TCP check of the port at the node's address, which has to pass first.
    pub(crate) of_port: Option<CheckSpec>,
}

impl CompletedCheck {
    /// A port of the service is probed at the address that its clients get. If it has no address of its own, any other port,
    /// such as one for administration, is that of localhost. `None` if the check is of another host.
    pub fn new(spec: &CheckSpec, service: &Service, node_address: &str) -> Option<Self> {
        if hostless_target(spec).is_none() {
            let hostless = (service.address == node_address).then(|| without_host(spec, node_address))??;
            return Some(Self {
                spec: spec.clone(),
                of_localhost: Some(complete_target(&hostless, "", 0)),
                of_loopback: None,
                of_port: None,
            });
        }
        let is_of_service =
            |port| port != 0 && (port == service.port || service.ports.iter().any(|it| it.port == port));
        let port = target_port(spec).unwrap_or(service.port);
        let has_node_address = service.address.is_empty() && is_of_service(port);
        let address = if has_node_address { node_address } else { &service.address };
        Some(Self {
            spec: complete_target(spec, address, service.port),
            of_localhost: (address == node_address).then(|| complete_target(spec, "", service.port)),
            of_loopback: has_node_address.then(|| complete_target(spec, "127.0.0.1", service.port)),
            of_port: has_node_address
                .then(|| CheckSpec { tcp: format!("{}:{port}", bracketed(address)), ..CheckSpec::default() }),
        })
    }
}

/// The check of a service's `former` address and port, for those that it has now. `None` for any other check.
pub fn follow_service(spec: &CheckSpec, former: &Service, service: &Service, node_address: &str) -> Option<CheckSpec> {
    let [before, now] = [former, service].map(|it| if it.address.is_empty() { node_address } else { &it.address });
    let mut hosts = vec![(former.address.as_str(), service.address.as_str()), (before, now), ("", "")];
    if before == node_address {
        hosts.extend(["localhost", "127.0.0.1", "::1"].map(|host| (host, host)));
    }
    let endpoint = |host: &str, service: &Service| format!("{}:{}", bracketed(host), service.port);
    let endpoints =
        Vec::from_iter(hosts.iter().map(|(before, now)| (endpoint(before, former), endpoint(now, service))));
    let follow = |authority: &str| endpoints.iter().find(|(before, _)| before == authority).map(|(_, now)| now.clone());
    with_authority(spec, follow).filter(|_| service.port != 0)
}

/// The check of the host `former`, for the host `now`. `None` for any other check.
pub fn follow_host(spec: &CheckSpec, former: &str, now: &str) -> Option<CheckSpec> {
    with_authority(spec, |authority| {
        let port =
            authority.strip_prefix(&bracketed(former)).filter(|rest| rest.is_empty() || rest.starts_with(':'))?;
        Some(bracketed(now) + port)
    })
}

/// The check with the host and port that `replace` returns for those of its target. `None` if that changes nothing.
fn with_authority(spec: &CheckSpec, replace: impl Fn(&str) -> Option<String>) -> Option<CheckSpec> {
    let follow = |target: &mut String| {
        let start = target
            .split_once("://")
            .filter(|(scheme, _)| !scheme.contains('/'))
            .map_or(0, |(scheme, _)| scheme.len() + 3);
        let (scheme, rest) = target.split_at(start);
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if let Some(now) = replace(authority) {
            *target = format!("{scheme}{now}{path}");
        }
    };
    let mut followed = spec.clone();
    follow(&mut followed.http);
    followed.service_addresses_mut().for_each(follow);
    (followed != *spec).then_some(followed)
}

/// The check without the host of its target, if that is `address` and has a port.
fn without_host(spec: &CheckSpec, address: &str) -> Option<CheckSpec> {
    let host = format!("{}:", bracketed(address));
    let mut spec = spec.clone();
    spec.http = spec.http.replacen(&host, ":", 1);
    for target in spec.service_addresses_mut() {
        *target = target.replacen(&host, ":", 1);
    }
    hostless_target(&spec).is_some().then_some(spec)
}

/// An address as it stands before a port.
fn bracketed(address: &str) -> String {
    if address.contains(':') && !address.starts_with('[') { format!("[{address}]") } else { address.to_owned() }
}

/// The target without a host, from its port or path on.
fn hostless_target(spec: &CheckSpec) -> Option<&str> {
    let hostless = spec.addresses().map(|(_, address)| address).find(|address| address.starts_with(':'));
    hostless.or_else(|| Some(split_url(&spec.http)?.1))
}

/// The port in a target without a host.
fn target_port(spec: &CheckSpec) -> Option<i64> {
    hostless_target(spec)?.strip_prefix(':')?.split(['/', '?', '#']).next()?.parse().ok()
}

/// The check of this address, or of localhost if it is empty. `port` is for a URL without one.
pub(crate) fn complete_target(spec: &CheckSpec, address: &str, port: i64) -> CheckSpec {
    let host = bracketed(address);
    let mut spec = spec.clone();
    for (_, address) in spec.addresses_mut() {
        if address.starts_with(':') {
            address.insert_str(0, &host);
        }
    }
    if let Some((scheme, rest)) = split_url(&spec.http) {
        let host = if host.is_empty() { "localhost" } else { &host };
        let port = if rest.starts_with('/') && port != 0 { format!(":{port}") } else { String::new() };
        spec.http = format!("{scheme}://{host}{port}{rest}");
    }
    spec
}

/// The scheme of a URL without a host, and the rest from its port or path on.
fn split_url(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.split_once("://").filter(|_| !url.starts_with(['/', ':'])).unwrap_or(("http", url));
    rest.starts_with(['/', ':']).then_some((scheme, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ports_of_a_service_are_probed_at_its_node() {
        for (given, address, port, expected) in [
            ("/", "", 80, "http://10.0.0.1:80/"),
            (":80/", "", 80, "http://10.0.0.1:80/"),
            (":81/", "", 80, "http://localhost:81/"),
            (":81/", "10.0.0.2", 80, "http://10.0.0.2:81/"),
            ("/", "", 0, "http://localhost/"),
        ] {
            let spec = CheckSpec { http: given.to_owned(), ..CheckSpec::default() };
            let service = Service { address: address.to_owned(), port, ..Service::default() };
            assert_eq!(CompletedCheck::new(&spec, &service, "10.0.0.1").unwrap().spec.http, expected);
        }
    }

    #[test]
    fn the_service_gives_what_a_target_lacks() {
        for (given, address, port, expected) in [
            ("/health?to=http://a", "10.0.0.1", 81, "http://10.0.0.1:81/health?to=http://a"),
            ("/health", "", 0, "http://localhost/health"),
            (":8080/health", "fd00::1", 81, "http://[fd00::1]:8080/health"),
            ("https://:8443", "web.example", 81, "https://web.example:8443"),
            ("https:///health", "web.example", 81, "https://web.example:81/health"),
            ("http://other/health", "web.example", 81, "http://other/health"),
        ] {
            let spec = CheckSpec { http: given.to_owned(), ..CheckSpec::default() };
            assert_eq!(complete_target(&spec, address, port).http, expected);
            assert_eq!(hostless_target(&spec).is_some(), given != expected, "{given}");
        }
        let spec = CheckSpec { grpc: ":9090/web".to_owned(), ..CheckSpec::default() };
        assert_eq!(complete_target(&spec, "10.0.0.1", 81).grpc, "10.0.0.1:9090/web");
        let spec = CheckSpec { dns_server: ":8600".to_owned(), ..CheckSpec::default() };
        assert_eq!(complete_target(&spec, "10.0.0.1", 81).dns_server, "10.0.0.1:8600");
    }

    #[test]
    fn only_a_check_of_the_former_endpoint_follows_its_service() {
        let service = |address: &str, port| Service { address: address.to_owned(), port, ..Service::default() };
        for (former, now, target, expected) in [
            ("", "", "http://:80/up?a=:80", Some("http://:81/up?a=:80")),
            ("", "10.0.0.2", "https://:80", Some("https://10.0.0.2:81")),
            ("fd00::1", "", "http://[fd00::1]:80/", Some("http://:81/")),
            ("10.0.0.1", "10.0.0.2", ":80/svc", Some(":81/svc")),
            ("", "", "http://localhost:80/", Some("http://localhost:81/")),
            ("", "10.0.0.2", "10.0.0.9:80", Some("10.0.0.2:81")),
            ("10.0.0.1", "10.0.0.1", "http://localhost:80/", None),
            ("", "", "http://10.0.0.1:80/", None),
            ("", "", "http://:8080/", None),
            ("", "", "/up?next=http://:80", None),
        ] {
            let spec = CheckSpec { http: target.to_owned(), grpc: target.to_owned(), ..CheckSpec::default() };
            let followed = follow_service(&spec, &service(former, 80), &service(now, 81), "10.0.0.9");
            let expected = expected.map(|it| [it.to_owned(), it.to_owned()]);
            assert_eq!(followed.map(|spec| [spec.http, spec.grpc]), expected, "{target}");
        }
    }
}
