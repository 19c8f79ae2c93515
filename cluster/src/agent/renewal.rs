//! Renews what a client agent proves itself with: its token and its certificate.

use std::time::Duration;

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::sleep;
use usher_catalog::acl::Secret;
use uuid::Uuid;

use super::{Agent, auto_encrypt};
use crate::{
    role::AgentRole,
    rpc::{
        admission::{AgentIdentity, JoinRequest},
        certificate_rpc,
    },
    subscription::server_selector::ServerSelector as _,
};

/// Attempts, with a pause in between.
const ATTEMPTS: usize = 20;
const PAUSE: Duration = Duration::from_secs(1);

/// Identity of a client agent, and the authorities it trusts.
#[derive(Debug)]
pub struct RenewedIdentity {
    /// Secret of its new token.
    pub token: Secret,
    /// Certificate of the authority that signs for its servers, in PEM.
    pub authority: String,
}

impl Agent {
    /// Gets a new token from a server for the current one, and a certificate for the new token. The certificate is in
    /// use then, and the current token stays valid.
    pub fn renew_identity(&self) -> BoxFuture<'_, Result<RenewedIdentity, String>> {
        async move {
            let AgentRole::Client(servers) = &self.inner.role else {
                return Err("servers do not renew their secrets in this way".to_owned());
            };
            let node = self.inner.node.options.node_name.clone();
            let former = self.inner.node.acl_resolver.agent_tokens().agent_token().clone();
            let token = Secret::new(Uuid::new_v4().to_string());
            let request = JoinRequest { node: node.clone(), ticket: former, token: token.clone() };
            let transport = self.inner.node.connections.transport();
            let mut reason = "no server is known".to_owned();
            for _ in 0..ATTEMPTS {
                if let Some(server) = servers.node.servers.pick() {
                    let identity = AgentIdentity { node: node.clone(), token: token.clone() };
                    match certificate_rpc::join(transport, server, &request).await {
                        Ok(Err(refusal)) => return Err(refusal),
                        Ok(Ok(reply)) => match auto_encrypt::obtain(transport, server, identity).await {
                            Ok(_) => return Ok(RenewedIdentity { token, authority: reply.authority }),
                            Err(error) => reason = format!("{server}: {error}"),
                        },
                        Err(error) => reason = format!("{server}: {error}"),
                    }
                }
                sleep(PAUSE).await;
            }
            Err(reason)
        }
        .boxed()
    }
}
