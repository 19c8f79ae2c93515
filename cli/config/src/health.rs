//! Options of health checks. They apply from the start of the agent, and a reload reports changes that wait for the
//! next start. `discard_check_output` alone takes effect at a reload.

use std::{path::PathBuf, time::Duration};

use usher_local::health::Options;
use usher_net::{
    dial::tls_client::ClientTlsOptions,
    tls::{CertificateAuthorities, certificate::CertificateFiles},
};

use super::{ConfigError, keys::Settings};

/// Minimum time after which the service of a critical check is removed.
const DEREGISTER_MIN: Duration = Duration::from_secs(1);

/// Completes the options by those that are derived from settings.
pub(crate) fn complete(mut options: Options, settings: &Settings) -> Result<Options, ConfigError> {
    options.probe.tls = tls(settings)?;
    options.deregister_min = options.deregister_min.max(DEREGISTER_MIN);
    Ok(options)
}

/// TLS options of checks. The agent's certificates apply only with `enable_agent_tls_for_checks`.
fn tls(settings: &Settings) -> Result<ClientTlsOptions, ConfigError> {
    if !settings.enable_agent_tls_for_checks {
        return Ok(ClientTlsOptions::default());
    }
    let path = |text: &str| (!text.is_empty()).then(|| PathBuf::from(text));
    let identity = match (path(&settings.cert_file), path(&settings.key_file)) {
        (Some(certificate), Some(key)) => {
            Some(CertificateFiles { certificate, key, setting_names: ["cert_file", "key_file"] })
        }
        (None, None) => None,
        (Some(_), None) => return Err(missing_counterpart("cert_file", "key_file")),
        (None, Some(_)) => return Err(missing_counterpart("key_file", "cert_file")),
    };
    let authorities = CertificateAuthorities {
        file: path(&settings.ca_file),
        directory: path(&settings.ca_path),
        settings: ["ca_file", "ca_path"],
    };
    Ok(ClientTlsOptions { authorities, identity, server_name: settings.server_name.clone() })
}

fn missing_counterpart(given: &str, missing: &str) -> ConfigError {
    ConfigError::Invalid(format!("enable_agent_tls_for_checks needs {missing} besides {given}"))
}

#[cfg(test)]
mod tests {
    use super::{super::key::DurationNs, *};

    #[test]
    fn nothing_is_removed_within_a_second() {
        let second = Duration::from_secs(1);
        for (nanoseconds, expected) in [(-5, second), (0, second), (5_000_000_000, 5 * second)] {
            let built = complete(
                Options { deregister_min: DurationNs(nanoseconds).to_duration(), ..Options::default() },
                &Settings::default(),
            )
            .unwrap();
            assert_eq!(built.deregister_min, expected, "{nanoseconds}");
        }
    }

    #[test]
    fn certificates_count_where_it_is_asked_for() {
        let files = |cert: &str, key: &str, enabled| Settings {
            ca_file: "ca.pem".into(),
            cert_file: cert.into(),
            key_file: key.into(),
            enable_agent_tls_for_checks: enabled,
            ..Settings::default()
        };
        assert_eq!(
            complete(Options::default(), &files("c", "", false)).unwrap().probe.tls,
            ClientTlsOptions::default()
        );
        let tls = complete(Options::default(), &files("c", "k", true)).unwrap().probe.tls;
        let identity = tls.identity.unwrap();
        assert_eq!((identity.certificate, identity.key), ("c".into(), "k".into()));
        assert_eq!((tls.authorities.file, tls.authorities.directory), (Some("ca.pem".into()), None));
        assert!(complete(Options::default(), &files("", "", true)).unwrap().probe.tls.identity.is_none());
        for (cert, key) in [("c", ""), ("", "k")] {
            let error = complete(Options::default(), &files(cert, key, true)).unwrap_err().to_string();
            assert!(error.contains("cert_file") && error.contains("key_file"), "{error}");
        }
    }
}
