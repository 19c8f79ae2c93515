//! Settings of the client. Flags override `USHER_…` variables, which override `CONSUL_…` variables, which override the
//! defaults.
//!
//! The environment is a parameter. `CONSUL_NAMESPACE` has no meaning here and is not read.

use std::path::PathBuf;

use base64::{Engine, prelude::BASE64_STANDARD};
use usher_syntax::values::go_bool;

use super::{
    address::ApiAddress,
    error::ClientError,
    flags::{ClusterFlags, HttpFlags},
};

/// Address of the agent if none is set.
const DEFAULT_ADDRESS: &str = "127.0.0.1:8500";

/// Address of the agent, credentials and options of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSettings {
    pub address: ApiAddress,
    /// ACL token. Empty for none.
    pub token: String,
    /// File with the ACL token, which overrides `token`.
    pub token_file: Option<PathBuf>,
    /// `Authorization` header, for a proxy in front of the agent.
    pub basic_auth: Option<String>,
    /// Datacenter to query. Empty for the agent's own.
    pub datacenter: String,
    /// Whether any server may respond.
    pub stale: bool,
    pub tls: TlsSettings,
}

/// TLS settings of the client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// File with CA certificates to trust. Without a file and a directory, those of the system are trusted.
    pub ca_file: Option<PathBuf>,
    /// Directory of CA certificates to trust.
    pub ca_path: Option<PathBuf>,
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    /// Name expected in the agent's certificate. Empty for the host's name.
    pub server_name: String,
    /// Whether to accept any certificate of the agent.
    pub skip_verify: bool,
}

/// Looks up an environment variable.
pub type EnvLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Looks up a variable in the process's environment. An empty one counts as not set. Line ends behind the value, as
/// secrets of Kubernetes and `.env` files of Windows have them, do not belong to it.
pub fn process_environment(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    let value = value.trim_end_matches(['\r', '\n']);
    (!value.is_empty()).then(|| value.to_owned())
}

impl ClientSettings {
    /// Combines flags with the environment.
    pub fn from_flags(flags: &HttpFlags, environment: EnvLookup<'_>) -> Result<Self, ClientError> {
        let variables = PrefixedEnv(environment);
        let force_tls = variables.boolean("HTTP_SSL")?.unwrap_or(false);
        let address = flags.http_addr.clone().or_else(|| variables.text("HTTP_ADDR"));
        let path = |flag: &Option<PathBuf>, name| flag.clone().or_else(|| variables.text(name).map(PathBuf::from));
        Ok(Self {
            address: ApiAddress::parse(address.as_deref().unwrap_or(DEFAULT_ADDRESS), force_tls)?,
            token: flags.token.clone().or_else(|| variables.text("HTTP_TOKEN")).unwrap_or_default(),
            // A token from a flag overrides a token file from the environment.
            token_file: match &flags.token {
                Some(_) => flags.token_file.clone(),
                None => path(&flags.token_file, "HTTP_TOKEN_FILE"),
            },
            basic_auth: variables.text("HTTP_AUTH").map(|pair| basic(&pair)),
            datacenter: String::new(),
            stale: false,
            tls: TlsSettings {
                ca_file: path(&flags.ca_file, "CACERT"),
                ca_path: path(&flags.ca_path, "CAPATH"),
                client_cert: path(&flags.client_cert, "CLIENT_CERT"),
                client_key: path(&flags.client_key, "CLIENT_KEY"),
                server_name: flags
                    .tls_server_name
                    .clone()
                    .or_else(|| variables.text("TLS_SERVER_NAME"))
                    .unwrap_or_default(),
                skip_verify: !variables.boolean("HTTP_SSL_VERIFY")?.unwrap_or(true),
            },
        })
    }

    /// Like [`Self::from_flags`], with the flags for the cluster.
    pub fn from_cluster_flags(flags: &ClusterFlags, environment: EnvLookup<'_>) -> Result<Self, ClientError> {
        let settings = Self::from_flags(&flags.http, environment)?;
        Ok(Self { datacenter: flags.datacenter.clone().unwrap_or_default(), stale: flags.stale, ..settings })
    }
}

/// `Authorization` header for `user:password`, or for a user without a password.
fn basic(pair: &str) -> String {
    let pair = if pair.contains(':') { pair.to_owned() } else { format!("{pair}:") };
    format!("Basic {}", BASE64_STANDARD.encode(pair))
}

struct PrefixedEnv<'a>(EnvLookup<'a>);

impl PrefixedEnv<'_> {
    /// A variable with the prefix `USHER_` or `CONSUL_`, and its value. An empty variable counts as not set.
    fn named(&self, name: &str) -> Option<(String, String)> {
        ["USHER", "CONSUL"].into_iter().find_map(|program| {
            let variable = format!("{program}_{name}");
            let text = (self.0)(&variable).filter(|text| !text.is_empty())?;
            Some((variable, text))
        })
    }

    fn text(&self, name: &str) -> Option<String> {
        self.named(name).map(|(_, text)| text)
    }

    fn boolean(&self, name: &str) -> Result<Option<bool>, ClientError> {
        let Some((variable, text)) = self.named(name) else { return Ok(None) };
        match go_bool(&text) {
            Some(value) => Ok(Some(value)),
            None => Err(ClientError::Environment { variable, problem: "must be true or false" }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(pairs: &[(&str, &str)], flags: &HttpFlags) -> Result<ClientSettings, ClientError> {
        ClientSettings::from_flags(flags, &|name| {
            pairs.iter().find(|(variable, _)| *variable == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn address_by_flag_environment_default() {
        let flag = HttpFlags { http_addr: Some("f:1".into()), ..HttpFlags::default() };
        let none = HttpFlags::default();
        type Case<'a> = (&'a [(&'a str, &'a str)], &'a HttpFlags, &'a str);
        let table: [Case<'_>; 8] = [
            (&[], &none, "http://127.0.0.1:8500"),
            (&[("CONSUL_HTTP_ADDR", "c:2")], &none, "http://c:2"),
            (&[("CONSUL_HTTP_ADDR", "c:2"), ("USHER_HTTP_ADDR", "u:3")], &none, "http://u:3"),
            (&[("CONSUL_HTTP_ADDR", "c:2"), ("USHER_HTTP_ADDR", "")], &none, "http://c:2"),
            (&[("CONSUL_HTTP_ADDR", "c:2"), ("USHER_HTTP_ADDR", "u:3")], &flag, "http://f:1"),
            (&[("CONSUL_HTTP_SSL", "true")], &flag, "https://f:1"),
            (&[("CONSUL_HTTP_SSL", "true"), ("USHER_HTTP_SSL", "0")], &flag, "http://f:1"),
            (&[("CONSUL_HTTP_SSL", "1"), ("CONSUL_HTTP_ADDR", "unix:///s")], &none, "unix:///s"),
        ];
        for (pairs, flags, expected) in table {
            assert_eq!(with(pairs, flags).unwrap().address.to_string(), expected, "{pairs:?}");
        }
    }

    #[test]
    fn the_rest_of_the_environment() {
        let pairs = [
            ("CONSUL_HTTP_TOKEN", "t"),
            ("CONSUL_HTTP_AUTH", "u:p"),
            ("CONSUL_HTTP_SSL_VERIFY", "false"),
            ("CONSUL_CACERT", "ca"),
            ("CONSUL_CAPATH", "cas"),
            ("CONSUL_CLIENT_CERT", "cert"),
            ("CONSUL_CLIENT_KEY", "key"),
            ("CONSUL_TLS_SERVER_NAME", "name"),
            ("CONSUL_NAMESPACE", "ignored"),
        ];
        let settings = with(&pairs, &HttpFlags::default()).unwrap();
        assert_eq!((settings.token.as_str(), settings.basic_auth.as_deref()), ("t", Some("Basic dTpw")));
        let tls = TlsSettings {
            ca_file: Some("ca".into()),
            ca_path: Some("cas".into()),
            client_cert: Some("cert".into()),
            client_key: Some("key".into()),
            server_name: "name".into(),
            skip_verify: true,
        };
        assert_eq!(settings.tls, tls);
    }

    #[test]
    fn an_invalid_variable_is_named() {
        let error = with(&[("USHER_HTTP_SSL", "maybe")], &HttpFlags::default()).unwrap_err();
        assert_eq!(error.to_string(), "USHER_HTTP_SSL: must be true or false");
    }

    #[test]
    fn tokens_in_their_order() {
        let environment = [("CONSUL_HTTP_TOKEN", "variable"), ("USHER_HTTP_TOKEN_FILE", "variable's file")];
        let flags = |token: Option<&str>, file: Option<&str>| HttpFlags {
            token: token.map(str::to_owned),
            token_file: file.map(PathBuf::from),
            ..HttpFlags::default()
        };
        for (flags, file, token) in [
            (flags(Some("flag"), Some("flag's file")), Some("flag's file"), "flag"),
            (flags(None, Some("flag's file")), Some("flag's file"), "variable"),
            (flags(Some("flag"), None), None, "flag"),
            (flags(Some(""), None), None, ""),
            (flags(None, None), Some("variable's file"), "variable"),
        ] {
            let settings = with(&environment, &flags).unwrap();
            assert_eq!((settings.token_file, settings.token.as_str()), (file.map(PathBuf::from), token));
        }
    }
}
