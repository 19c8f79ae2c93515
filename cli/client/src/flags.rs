//! Flags of all commands that send requests to an agent.
//!
//! Values stay as typed. [`super::settings`] combines them with the environment.

use std::path::PathBuf;

use clap::Args;

/// Flags for reaching the agent.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[command(next_help_heading = "HTTP API options")]
pub struct HttpFlags {
    /// Address of the agent's HTTP API: host:port, http://…, https://… or unix://path of a socket. It can also be set
    /// with USHER_HTTP_ADDR or CONSUL_HTTP_ADDR. The default is http://127.0.0.1:8500.
    #[arg(long, value_name = "address")]
    pub http_addr: Option<String>,
    /// ACL token to send. It can also be set with USHER_HTTP_TOKEN or CONSUL_HTTP_TOKEN. Without one, the agent uses
    /// acl.tokens.default, or else the anonymous token.
    #[arg(long, value_name = "value")]
    pub token: Option<String>,
    /// File with the ACL token, which overrides any other token. It can also be set with USHER_HTTP_TOKEN_FILE or
    /// CONSUL_HTTP_TOKEN_FILE, which -token overrides.
    #[arg(long, value_name = "file")]
    pub token_file: Option<PathBuf>,
    /// File with CA certificates to trust. It can also be set with USHER_CACERT or CONSUL_CACERT.
    #[arg(long, value_name = "file")]
    pub ca_file: Option<PathBuf>,
    /// Directory of CA certificates to trust. It can also be set with USHER_CAPATH or CONSUL_CAPATH.
    #[arg(long, value_name = "directory")]
    pub ca_path: Option<PathBuf>,
    /// Client certificate, for an agent that verifies its clients. It can also be set with USHER_CLIENT_CERT or
    /// CONSUL_CLIENT_CERT.
    #[arg(long, value_name = "file")]
    pub client_cert: Option<PathBuf>,
    /// Private key of the client certificate. It can also be set with USHER_CLIENT_KEY or CONSUL_CLIENT_KEY.
    #[arg(long, value_name = "file")]
    pub client_key: Option<PathBuf>,
    /// Name expected in the agent's certificate. It can also be set with USHER_TLS_SERVER_NAME or CONSUL_TLS_SERVER_NAME.
    #[arg(long, value_name = "name")]
    pub tls_server_name: Option<String>,
}

/// Flags for requests to the cluster.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[command(next_help_heading = "HTTP API options")]
pub struct ClusterFlags {
    /// Flags for reaching the agent.
    #[command(flatten)]
    pub http: HttpFlags,
    /// Datacenter to query. The default is the agent's own.
    #[arg(long, value_name = "name")]
    pub datacenter: Option<String>,
    /// Let any server respond, not only the leader. This is faster, but the response may be stale.
    #[arg(long)]
    pub stale: bool,
}
