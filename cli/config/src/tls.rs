//! TLS options of the HTTP API and of RPC between agents. Pure: files are read when the agent starts.
//!
//! Settings for one of them (`tls.https`, `tls.internal_rpc`) override those for all (`tls.defaults`), which override
//! the older top-level settings. The names of settings are kept, so that errors can name the right one.

use std::path::PathBuf;

use usher_http::TLS_PROTOCOLS;
use usher_net::tls::{CertificateAuthorities, Options, certificate::CertificateFiles};

use super::{ConfigError, Warning, invalid, keys::Settings, listen::enabled_port};

/// Name and value of a setting.
type NamedSetting<T> = (&'static str, T);

/// Applies the file names in `tls.defaults`, which replace those of the older top-level keys.
pub(crate) fn apply_defaults(settings: &mut Settings) {
    let newer = settings.tls.defaults.clone();
    for (newer, older) in [
        (newer.ca_file, &mut settings.ca_file),
        (newer.ca_path, &mut settings.ca_path),
        (newer.cert_file, &mut settings.cert_file),
        (newer.key_file, &mut settings.key_file),
    ] {
        if !newer.is_empty() {
            *older = newer;
        }
    }
}

/// The first setting that is not empty.
fn first_text<const N: usize>(settings: [NamedSetting<&String>; N]) -> Option<NamedSetting<&str>> {
    settings.into_iter().find(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.as_str()))
}

/// Name of the setting that enables an option. The first newer setting that is present decides, else any older one that
/// is true.
fn enabling_setting<const N: usize, const M: usize>(
    newer: [NamedSetting<Option<bool>>; N],
    older: [NamedSetting<Option<bool>>; M],
) -> Option<&'static str> {
    match newer.into_iter().find(|(_, value)| value.is_some()) {
        Some((name, value)) => value.unwrap_or_default().then_some(name),
        None => older.into_iter().find(|(_, value)| *value == Some(true)).map(|(name, _)| name),
    }
}

/// TLS options of the HTTP API. They are the defaults if its port is disabled.
pub(crate) fn https_options(settings: &Settings, warnings: &mut Vec<Warning>) -> Result<Options, ConfigError> {
    let own = &settings.tls.https;
    let defaults = &settings.tls.defaults;
    let verify = enabling_setting(
        [
            ("tls.https.verify_incoming", own.verify_incoming),
            ("tls.defaults.verify_incoming", defaults.verify_incoming),
        ],
        [("verify_incoming_https", settings.verify_incoming_https), ("verify_incoming", settings.verify_incoming)],
    );
    let options = common_options(
        settings,
        [
            ("tls.https.cert_file", &own.cert_file),
            ("tls.https.key_file", &own.key_file),
            ("tls.https.ca_file", &own.ca_file),
            ("tls.https.ca_path", &own.ca_path),
            ("tls.https.tls_min_version", &own.tls_min_version),
        ],
    )?;
    if enabled_port(settings.ports.https).is_none() {
        return Ok(Options::default());
    }
    if let Some(verify) = verify {
        require_verifiable(verify, &options)?;
    }
    if options.identity.is_none() {
        warnings.push(Warning(
            "ports.https: HTTPS is not available without a certificate. Set cert_file and key_file".into(),
        ));
    }
    Ok(Options { verify_incoming: verify.is_some(), protocols: TLS_PROTOCOLS, ..options })
}

/// TLS options of RPC between agents.
pub(crate) fn internal_rpc_options(settings: &Settings, warnings: &mut Vec<Warning>) -> Result<Options, ConfigError> {
    let own = &settings.tls.internal_rpc;
    let defaults = &settings.tls.defaults;
    let incoming = enabling_setting(
        [
            ("tls.internal_rpc.verify_incoming", own.verify_incoming),
            ("tls.defaults.verify_incoming", defaults.verify_incoming),
        ],
        [("verify_incoming_rpc", settings.verify_incoming_rpc), ("verify_incoming", settings.verify_incoming)],
    );
    let hostname = enabling_setting(
        [
            ("tls.internal_rpc.verify_server_hostname", own.verify_server_hostname),
            ("tls.defaults.verify_server_hostname", defaults.verify_server_hostname),
        ],
        [("verify_server_hostname", settings.verify_server_hostname)],
    );
    let outgoing = enabling_setting(
        [
            ("tls.internal_rpc.verify_outgoing", own.verify_outgoing),
            ("tls.defaults.verify_outgoing", defaults.verify_outgoing),
        ],
        [("verify_outgoing", settings.verify_outgoing)],
    );
    let auto = &settings.auto_encrypt;
    if auto.tls && settings.server {
        return Err(invalid(
            "auto_encrypt.tls can only be used on a client agent: servers have certificates of their own",
        ));
    }
    // As in Consul, checking host names and requesting a signed certificate imply outgoing TLS.
    let outgoing = outgoing.or(hostname).or(auto.tls.then_some("auto_encrypt.tls"));
    let options = common_options(
        settings,
        [
            ("tls.internal_rpc.cert_file", &own.cert_file),
            ("tls.internal_rpc.key_file", &own.key_file),
            ("tls.internal_rpc.ca_file", &own.ca_file),
            ("tls.internal_rpc.ca_path", &own.ca_path),
            ("tls.internal_rpc.tls_min_version", &own.tls_min_version),
        ],
    )?;
    // Client agents accept no connections from other agents, so they verify none.
    let incoming = incoming.filter(|_| settings.server);
    if let Some(incoming) = incoming {
        require_verifiable(incoming, &options)?;
        if outgoing.is_none() {
            warnings.push(Warning(format!(
                "{incoming} = true without verify_outgoing: other servers with the same settings refuse this one"
            )));
        }
    }
    if let Some(outgoing) = outgoing {
        require_authorities(outgoing, &options)?;
    }
    let signs = auto.allow_tls && settings.server;
    if signs && auto.ca_key_file.is_empty() {
        warnings.push(Warning("auto_encrypt.allow_tls has no effect without auto_encrypt.ca_key_file".into()));
    }
    Ok(Options {
        signing_key: (signs && !auto.ca_key_file.is_empty()).then(|| PathBuf::from(&auto.ca_key_file)),
        signing_requires_token: auto.require_token,
        auto_encrypt: auto.tls && options.identity.is_none(),
        verify_incoming: incoming.is_some(),
        verify_outgoing: outgoing.is_some(),
        verify_server_hostname: hostname.is_some(),
        domain: settings.domain.trim_matches('.').to_lowercase(),
        ..options
    })
}

/// Certificate files and minimum version. `own` has the certificate, its key, the authorities' file and directory, and
/// the version.
fn common_options(settings: &Settings, own: [NamedSetting<&String>; 5]) -> Result<Options, ConfigError> {
    let [certificate, key, ca_file, ca_path, version] = own;
    let defaults = &settings.tls.defaults;
    Ok(Options {
        identity: identity(
            first_text([
                certificate,
                ("tls.defaults.cert_file", &defaults.cert_file),
                ("cert_file", &settings.cert_file),
            ]),
            first_text([key, ("tls.defaults.key_file", &defaults.key_file), ("key_file", &settings.key_file)]),
        ),
        authorities: authorities([
            ([ca_file.0, ca_path.0], [ca_file.1, ca_path.1]),
            (["tls.defaults.ca_file", "tls.defaults.ca_path"], [&defaults.ca_file, &defaults.ca_path]),
            (["ca_file", "ca_path"], [&settings.ca_file, &settings.ca_path]),
        ]),
        only_tls13: is_tls13_only(first_text([
            version,
            ("tls.defaults.tls_min_version", &defaults.tls_min_version),
            ("tls_min_version", &settings.tls_min_version),
        ]))?,
        ..Options::default()
    })
}

/// Checks that the settings allow verifying callers, which takes authorities and a certificate of this agent.
fn require_verifiable(setting: &str, options: &Options) -> Result<(), ConfigError> {
    require_authorities(setting, options)?;
    if options.identity.is_none() {
        return Err(invalid(format!("{setting} = true needs a certificate: set cert_file and key_file")));
    }
    Ok(())
}

fn require_authorities(setting: &str, options: &Options) -> Result<(), ConfigError> {
    if options.authorities.is_configured() {
        return Ok(());
    }
    Err(invalid(format!("{setting} = true needs trusted CAs: set ca_file or ca_path")))
}

/// Certificate and key. One without the other counts as none.
fn identity(certificate: Option<NamedSetting<&str>>, key: Option<NamedSetting<&str>>) -> Option<CertificateFiles> {
    let ((certificate_name, certificate), (key_name, key)) = certificate.zip(key)?;
    Some(CertificateFiles {
        certificate: PathBuf::from(certificate),
        key: PathBuf::from(key),
        setting_names: [certificate_name, key_name],
    })
}

/// The first entry that sets a file or a directory. If it sets both, both apply.
fn authorities<const N: usize>(named: [([&'static str; 2], [&String; 2]); N]) -> CertificateAuthorities {
    let Some((settings, paths)) = named.into_iter().find(|(_, paths)| paths.iter().any(|path| !path.is_empty())) else {
        return CertificateAuthorities::default();
    };
    let [file, directory] = paths.map(|path| (!path.is_empty()).then(|| PathBuf::from(path)));
    CertificateAuthorities { file, directory, settings }
}

/// Whether TLS 1.3 is the minimum. Versions before TLS 1.2 are never used, so settings for them mean 1.2.
fn is_tls13_only(version: Option<NamedSetting<&str>>) -> Result<bool, ConfigError> {
    let Some((name, version)) = version else { return Ok(false) };
    match version.to_ascii_lowercase().as_str() {
        "tls10" | "tls11" | "tls12" | "tlsv1_0" | "tlsv1_1" | "tlsv1_2" | "tls_auto" => Ok(false),
        "tls13" | "tlsv1_3" => Ok(true),
        _ => Err(invalid(format!("{name} cannot be {version:?}: it is \"TLSv1_2\" or \"TLSv1_3\""))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Settings parsed from JSON, with the HTTPS port enabled.
    fn settings(json: serde_json::Value) -> Settings {
        let mut settings: Settings = serde_json::from_value(json).unwrap();
        settings.ports.https = 8501;
        settings
    }

    fn built(json: serde_json::Value) -> Result<Options, String> {
        https_options(&settings(json), &mut Vec::new()).map_err(|error| error.to_string())
    }

    #[test]
    fn https_settings_override_defaults() {
        let older = serde_json::json!({"cert_file": "c", "key_file": "k", "ca_file": "a", "tls_min_version": "tls13"});
        let options = built(older.clone()).unwrap();
        let files = options.identity.unwrap();
        assert_eq!((files.certificate, files.setting_names), ("c".into(), ["cert_file", "key_file"]));
        assert_eq!((options.authorities.file, options.only_tls13), (Some("a".into()), true));

        let mut newer = older;
        newer["tls"] = serde_json::json!({
            "defaults": {"cert_file": "d", "ca_path": "directory", "tls_min_version": "TLSv1_2"},
            "https": {"cert_file": "h"},
        });
        let options = built(newer).unwrap();
        let files = options.identity.unwrap();
        assert_eq!((files.certificate, files.key), ("h".into(), "k".into()));
        assert_eq!(files.setting_names, ["tls.https.cert_file", "key_file"]);
        // A directory in `tls.defaults` is not combined with a file in the older settings.
        assert_eq!((options.authorities.file, options.authorities.directory), (None, Some("directory".into())));
        assert!(!options.only_tls13);
    }

    #[test]
    fn precedence_of_verify_incoming() {
        let table = [
            (serde_json::json!({}), false),
            (serde_json::json!({"verify_incoming": true}), true),
            (serde_json::json!({"verify_incoming": true, "verify_incoming_https": false}), true),
            (serde_json::json!({"verify_incoming": true, "tls": {"defaults": {"verify_incoming": false}}}), false),
            (
                serde_json::json!({"tls": {"defaults": {"verify_incoming": true}, "https": {"verify_incoming": false}}}),
                false,
            ),
            (serde_json::json!({"tls": {"https": {"verify_incoming": true}}}), true),
        ];
        for (mut json, expected) in table {
            for (name, value) in [("cert_file", "c"), ("key_file", "k"), ("ca_file", "a")] {
                json[name] = value.into();
            }
            assert_eq!(built(json.clone()).unwrap().verify_incoming, expected, "{json}");
        }
    }

    #[test]
    fn impossible_tls_options_are_refused() {
        for (json, expected) in [
            (
                serde_json::json!({"cert_file": "c", "key_file": "k", "verify_incoming_https": true}),
                "ca_file or ca_path",
            ),
            (
                serde_json::json!({"ca_file": "a", "cert_file": "c", "verify_incoming_https": true}),
                "needs a certificate",
            ),
            (serde_json::json!({"tls_min_version": "tls9"}), "tls_min_version cannot be \"tls9\""),
        ] {
            let error = built(json.clone()).unwrap_err();
            assert!(error.contains(expected), "{json}: {error}");
        }
    }

    #[test]
    fn verification_between_agents() {
        let built = |mut json: serde_json::Value| {
            for (name, value) in [("cert_file", "c"), ("key_file", "k"), ("ca_file", "a"), ("domain", "Corp.Test.")] {
                json[name] = value.into();
            }
            let mut warnings = Vec::new();
            let options = internal_rpc_options(&settings(json), &mut warnings).unwrap();
            assert_eq!(options.domain, "corp.test");
            ([options.verify_incoming, options.verify_outgoing, options.verify_server_hostname], warnings.len())
        };
        for (json, expected) in [
            (serde_json::json!({}), ([false, false, false], 0)),
            (serde_json::json!({"server": true, "verify_incoming": true}), ([true, false, false], 1)),
            (
                serde_json::json!({"server": true, "verify_incoming_rpc": true, "verify_outgoing": true}),
                ([true, true, false], 0),
            ),
            (serde_json::json!({"verify_incoming": true, "verify_server_hostname": true}), ([false, true, true], 0)),
            (
                serde_json::json!({
                    "server": true, "verify_outgoing": true,
                    "tls": {"defaults": {"verify_incoming": true}, "internal_rpc": {"verify_incoming": false}},
                }),
                ([false, true, false], 0),
            ),
        ] {
            assert_eq!(built(json.clone()), expected, "{json}");
        }
        let error = internal_rpc_options(&settings(serde_json::json!({"verify_outgoing": true})), &mut Vec::new());
        assert!(error.unwrap_err().to_string().contains("verify_outgoing = true needs trusted CAs"));
    }
}
