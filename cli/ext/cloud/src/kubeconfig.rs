//! The cluster and the user of a context in kubeconfig files.

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{
    cloud_api::{CloudApi, trusting_file},
    local::{output_of, read_text},
    lookup_error::LookupError,
};
use crate::yaml;

/// Settings that Usher lacks, and what to do instead. To ignore one would mean another identity, or another route.
const UNSUPPORTED: [(&str, &str); 4] = [
    ("auth-provider", "use exec, a token or a client certificate"),
    ("username", "use exec, a token or a client certificate"),
    ("as", "use the credentials of that user"),
    ("proxy-url", "set HTTPS_PROXY in the environment"),
];

/// A part of a file. Its paths are relative to the file's directory.
#[derive(Clone, Copy)]
struct ConfigSection<'a> {
    settings: &'a Value,
    directory: &'a Path,
}

/// A bearer token, and a certificate with its key in PEM. Each is empty if the user has none.
struct UserCredentials {
    token: String,
    certificate: String,
    key: String,
    origin: CredentialOrigin,
}

/// The API of a cluster, with credentials.
pub struct ClusterLogin {
    pub api: CloudApi,
    /// A bearer token; empty if the client has none.
    pub token: String,
    pub origin: CredentialOrigin,
    /// The server's URL and its authorities in PEM, which tell one cluster from another.
    pub server: [String; 2],
}

#[derive(Clone, Copy)]
pub enum CredentialOrigin {
    Files,
    Plugin { expires_at: Option<SystemTime> },
}

/// A context in the content of some files. Of these, the first that has a setting or a name decides.
#[derive(Clone)]
pub struct KubeContext {
    documents: Vec<(PathBuf, Value)>,
    name: String,
}

impl KubeContext {
    /// Reads the context with that name, or else the current one.
    pub(super) async fn read(paths: &[PathBuf], name: Option<&str>) -> Result<Self, LookupError> {
        let mut context = Self { documents: Vec::new(), name: String::new() };
        for path in paths {
            let document = yaml::parse(&read_text(path).await?);
            let document =
                document.map_err(|problem| LookupError::settings(format!("{}: {problem}", path.display())))?;
            context.documents.push((path.clone(), document));
        }
        let name = name.or_else(|| context.files().iter().find_map(|file| file.text("current-context")));
        context.name = name.ok_or_else(|| LookupError::settings("current-context is not set"))?.to_owned();
        Ok(context)
    }

    /// The same context with the credentials that the files have at present. It stays as it is if the files lack it, are
    /// being written, or name another server for it.
    pub(super) async fn refreshed(&self) -> Self {
        let paths: Vec<PathBuf> = self.documents.iter().map(|(path, _)| path.clone()).collect();
        match Self::read(&paths, Some(&self.name)).await {
            Ok(current) if current.server_url() == self.server_url() => current,
            _ => self.clone(),
        }
    }

    pub(super) async fn log_in(&self) -> Result<ClusterLogin, LookupError> {
        log_in(&self.files(), &self.name).await
    }

    fn server_url(&self) -> Option<&str> {
        let files = self.files();
        let cluster = find(&files, "context", &self.name).ok()?.text("cluster")?;
        find(&files, "cluster", cluster).ok()?.text("server")
    }

    fn files(&self) -> Vec<ConfigSection<'_>> {
        let files = self.documents.iter();
        files
            .map(|(path, settings)| ConfigSection { settings, directory: path.parent().unwrap_or(Path::new("")) })
            .collect()
    }
}

async fn log_in(files: &[ConfigSection<'_>], context: &str) -> Result<ClusterLogin, LookupError> {
    let context = find(files, "context", context)?;
    let cluster = find(files, "cluster", context.text("cluster").unwrap_or_default())?;
    let user = match context.text("user") {
        Some(name) => find(files, "user", name)?,
        None => ConfigSection { settings: &Value::Null, ..context },
    };
    let is_used = |name: &str| cluster.is_set(name) || user.is_set(name);
    if let Some((name, advice)) = UNSUPPORTED.into_iter().find(|(name, _)| is_used(name)) {
        return Err(LookupError::settings(format!("{name} is not supported: {advice}")));
    }
    let server = cluster.text("server").ok_or_else(|| LookupError::settings("the cluster has no server"))?;
    let api = CloudApi::at(server).map_err(LookupError::Settings)?;
    let authorities = cluster.pem("certificate-authority").await?;
    let UserCredentials { token, certificate, key, origin } = user.credentials(cluster, &authorities).await?;
    let tls = trusting_file(None)
        .trusting(&authorities)
        .presenting(&certificate, &key)
        .skip_verify(cluster.is_true("insecure-skip-tls-verify"))
        .named(cluster.text("tls-server-name").unwrap_or_default());
    let tls = tls.map_err(|error| LookupError::settings(format!("tls-server-name: {error}")))?;
    Ok(ClusterLogin { api: api.with_tls(tls), token, origin, server: [server.to_owned(), authorities] })
}

/// The context, cluster or user with this name.
fn find<'a>(files: &[ConfigSection<'a>], kind: &str, name: &str) -> Result<ConfigSection<'a>, LookupError> {
    let found = files.iter().find_map(|file| {
        let entry = file.list(&format!("{kind}s")).find(|entry| entry.text("name") == Some(name))?;
        Some(entry.child(kind))
    });
    found.ok_or_else(|| LookupError::settings(format!("there is no {kind} {name:?}")))
}

impl<'a> ConfigSection<'a> {
    fn child(self, name: &str) -> Self {
        Self { settings: self.settings.get(name).unwrap_or(&Value::Null), ..self }
    }

    fn list(self, name: &str) -> impl Iterator<Item = Self> + use<'a> {
        self.child(name).settings.as_array().into_iter().flatten().map(move |settings| Self { settings, ..self })
    }

    fn text(self, name: &str) -> Option<&'a str> {
        self.child(name).settings.as_str().filter(|text| !text.is_empty())
    }

    fn is_set(self, name: &str) -> bool {
        self.text(name).is_some() || self.child(name).settings.is_object()
    }

    fn is_true(self, name: &str) -> bool {
        self.text(name).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// The text in `NAME-data`, or else in the file `NAME`. Empty if there is neither.
    async fn pem(self, name: &str) -> Result<String, LookupError> {
        match (self.text(&format!("{name}-data")), self.text(name)) {
            (Some(data), _) => {
                let bytes = BASE64_STANDARD.decode(usher_syntax::without_line_ends(data)).ok();
                let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
                text.ok_or_else(|| LookupError::settings(format!("{name}-data is not PEM in base64")))
            }
            (None, Some(file)) => read_text(self.directory.join(file)).await,
            (None, None) => Ok(String::new()),
        }
    }

    /// The credentials of this user: those in the file, or else those of its plugin.
    async fn credentials(self, cluster: Self, authorities: &str) -> Result<UserCredentials, LookupError> {
        let token = match self.text("tokenFile") {
            Some(file) => read_text(self.directory.join(file)).await?,
            None => self.text("token").unwrap_or_default().to_owned(),
        };
        let certificate = self.pem("client-certificate").await?;
        let key = self.pem("client-key").await?;
        if !self.is_set("exec") || !token.is_empty() || !certificate.is_empty() {
            return Ok(UserCredentials { token, certificate, key, origin: CredentialOrigin::Files });
        }
        let plugin = self.child("exec");
        let name = plugin.text("command").ok_or_else(|| LookupError::settings("exec has no command"))?;
        let output = output_of(plugin.plugin_command(name, cluster, authorities)).await;
        output.and_then(|output| credentials_in(&output)).map_err(|error| error.in_step(format!("exec {name}")))
    }

    /// The command of a credential plugin, such as `aws eks get-token`.
    fn plugin_command(self, name: &str, cluster: Self, authorities: &str) -> Command {
        let is_path = name.contains(std::path::is_separator);
        let mut command =
            usher_platform::process::command(if is_path { self.directory.join(name) } else { name.into() });
        command.args(self.list("args").filter_map(|argument| argument.settings.as_str()));
        command.envs(self.list("env").filter_map(|it| Some((it.text("name")?, it.text("value").unwrap_or_default()))));
        let cluster = self.is_true("provideClusterInfo").then(|| {
            json!({
                "server": cluster.text("server"), "tls-server-name": cluster.text("tls-server-name"),
                "insecure-skip-tls-verify": cluster.is_true("insecure-skip-tls-verify"),
                "certificate-authority-data": BASE64_STANDARD.encode(authorities),
            })
        });
        let request = json!({
            "apiVersion": self.text("apiVersion"), "kind": "ExecCredential", "spec": {"interactive": false, "cluster": cluster},
        });
        command.env("KUBERNETES_EXEC_INFO", request.to_string());
        command
    }
}

/// The credentials in the output of a plugin.
fn credentials_in(output: &str) -> Result<UserCredentials, LookupError> {
    let output: Value = serde_json::from_str(output).unwrap_or_default();
    let text = |name| output.pointer(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let token = text("/status/token");
    let certificate = text("/status/clientCertificateData");
    if token.is_empty() && certificate.is_empty() {
        return Err(LookupError::Content(
            "it printed no ExecCredential in JSON with a token or a certificate".to_owned(),
        ));
    }
    // Without a valid time they are used until the server refuses them.
    let expires_at =
        text("/status/expirationTimestamp").parse::<jiff::Timestamp>().ok().and_then(|time| time.try_into().ok());
    Ok(UserCredentials {
        token,
        certificate,
        key: text("/status/clientKeyData"),
        origin: CredentialOrigin::Plugin { expires_at },
    })
}
