//! Completes the targets of checks that leave out the service's own address: `/health`, `5432`, `:5432` or `true`. Pure.

use usher_model::ServiceDefinition;

/// Completes the checks of a service. The error says what is missing. If the service has no address, the agent adds the host.
pub fn complete(service: &mut ServiceDefinition) -> Result<(), String> {
    let host = match service.address.trim_matches(['[', ']']) {
        address if address.contains(':') => format!("[{address}]"),
        address => address.to_owned(),
    };
    let port = service.port;
    let own_endpoint = |target: &str| match port {
        0 => Err(format!("The check \"{target}\" is for the port of the service, which has none. Add -port.")),
        port => Ok(format!("{host}:{port}")),
    };
    for check in &mut service.checks {
        if check.http.starts_with('/') {
            check.http = format!("http://{}{}", own_endpoint(&check.http)?, check.http);
        }
        for target in check.service_addresses_mut() {
            if let Ok(port) = target.trim_prefix(':').parse::<u16>() {
                *target = format!("{host}:{port}");
            } else if target == "true" {
                *target = own_endpoint(target)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use usher_model::check::CheckSpec;

    use super::*;

    #[test]
    fn short_targets_are_those_of_the_service() {
        let table = [
            ("", 80, "/health?a=1", "", Ok("http://:80/health?a=1")),
            ("::1", 80, "/", "", Ok("http://[::1]:80/")),
            ("10.0.0.1", 80, "https://other/", "", Ok("https://other/")),
            ("db.example", 0, "", "5432", Ok("db.example:5432")),
            ("[::1]", 0, "", ":5432", Ok("[::1]:5432")),
            ("", 80, "", "true", Ok(":80")),
            ("", 80, "", "other:1", Ok("other:1")),
            ("", 0, "/health", "", Err(true)),
        ];
        for (address, port, http, tcp, expected) in table {
            let checks = vec![CheckSpec { http: http.into(), tcp: tcp.into(), ..CheckSpec::default() }];
            let mut service =
                ServiceDefinition { address: address.into(), port, checks, ..ServiceDefinition::default() };
            let result =
                complete(&mut service).map(|()| format!("{}{}", service.checks[0].http, service.checks[0].tcp));
            assert_eq!(result.map_err(|error| error.ends_with("Add -port.")), expected.map(str::to_owned));
        }
    }
}
