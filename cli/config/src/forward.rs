//! Forwards: the ports that the agent listens on for applications that know no SRV records. Pure.

use usher_dns_core::{answer_config::AnswerConfig, instance_query::InstanceQuery, policy::DnsPolicy};
use usher_model::forward::{ForwardOptions, ForwardSpec};

use super::{ConfigError, invalid, keys::Settings};

/// Settings of forwards.
#[derive(Clone, Debug)]
pub struct ForwardSettings {
    /// The forwards. Their targets stand for instances in DNS.
    pub forwards: Vec<ForwardSpec>,
    pub options: ForwardOptions,
}

/// Forwards from the settings. `policy` is that of the agent's DNS, and `has_dns` whether it is enabled.
pub(crate) fn forward_settings(
    settings: &Settings,
    options: ForwardOptions,
    policy: &DnsPolicy,
    has_dns: bool,
) -> Result<ForwardSettings, ConfigError> {
    if settings.forward.is_empty() {
        return Ok(ForwardSettings { forwards: Vec::new(), options });
    }
    if options.connect_timeout.is_zero() {
        return Err(invalid("forward_config.connect_timeout must be more than 0"));
    }
    if options.udp_idle_timeout.is_zero() {
        return Err(invalid("forward_config.udp_idle_timeout must be more than 0"));
    }
    if !has_dns {
        return Err(invalid("forward needs the agent's DNS, which finds the instances: ports.dns disables it"));
    }
    let config = AnswerConfig::new(policy.clone()).map_err(|error| invalid(error.to_string()))?;
    let forward = |(listen, target): (&String, &String)| {
        let spec = ForwardSpec::parse(listen, target).map_err(|error| invalid(format!("forward: {error}")))?;
        InstanceQuery::new(&spec.target, &config).map_err(|error| invalid(format!("forward {listen:?}: {error}")))?;
        Ok(spec)
    };
    Ok(ForwardSettings { forwards: settings.forward.iter().map(forward).collect::<Result<_, ConfigError>>()?, options })
}

#[cfg(test)]
mod tests {
    use crate::tests::load_error;

    #[test]
    #[cfg(unix)] // Windows refuses unix sockets
    fn forwards_have_a_place_and_a_name_that_dns_understands() {
        use std::time::Duration;

        use crate::tests::load_valid;

        let config = load_valid(
            "forward { \"127.0.0.1:5432\" = \"db\" \"/run/cache.sock\" = \"v1.redis.service.dc2.consul\"
                       \"80\" = \"shop.query.consul\" }
             forward_config { idle_timeout = \"1h\" close_failed = false }",
        );
        let forwards = config.forward.forwards.iter().map(|it| format!("{} {}", it.listen, it.target));
        let expected =
            ["/run/cache.sock v1.redis.service.dc2.consul", "127.0.0.1:5432 db", "127.0.0.1:80 shop.query.consul"];
        assert_eq!(forwards.collect::<Vec<_>>(), expected);
        let options = config.forward.options;
        assert_eq!((options.idle_timeout, options.close_failed), (Some(Duration::from_secs(3600)), false));
        assert_eq!(load_valid("").forward.options, usher_model::forward::ForwardOptions::default());
    }

    #[test]
    fn what_cannot_be_forwarded_is_refused() {
        for (text, expected) in [
            ("forward { \"localhost:80\" = \"web\" }", "forward: cannot listen at \"localhost:80\": give"),
            (
                "forward { \"127.0.0.1:80\" = \"db.service.other\" }",
                "forward \"127.0.0.1:80\": \"db.service.other\" is neither a service nor a DNS name of its healthy instances: give NAME or \
                 NAME.service.consul",
            ),
            ("forward { \"80\" = \"n1.node.consul\" }", "forward \"80\": \"n1.node.consul\" is neither a service"),
            ("forward { \"80\" = \"\" }", "forward \"80\": \"\" is neither a service"),
            (
                "forward { \"80\" = \"a\" \"127.0.0.1:80\" = \"b\" }",
                "forward address 127.0.0.1:80 already configured for forward",
            ),
            (
                "forward { \"80\" = \"a,proxy\" }",
                "forward: \"a,proxy\" has an unknown option: give NAME, NAME,send-proxy",
            ),
            ("forward { \"udp://80\" = \"a,send-proxy\" }", "udp://127.0.0.1:80 cannot have send-proxy"),
            ("forward { \"udp://8600\" = \"a\" }", "forward address 127.0.0.1:8600 already configured for DNS"),
            ("forward { \"80\" = \"a\" } forward_config { udp_idle_timeout = \"0s\" }", "must be more than 0"),
            ("forward { \"8500\" = \"a\" }", "forward address 127.0.0.1:8500 already configured for HTTP"),
            ("ports { dns = -1 } forward { \"80\" = \"a\" }", "forward needs the agent's DNS"),
            (
                "forward { \"80\" = \"a\" } forward_config { connect_timeout = \"0s\" }",
                "connect_timeout must be more than 0",
            ),
        ] {
            let error = load_error(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
