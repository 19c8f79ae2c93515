//! The secrets that a running agent uses, and their files.

use std::{net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use usher_net::tls::TlsConfig;
use usher_platform::blocking;

use super::{directory::SecureDirectory, error::SecureError};
use crate::context::NodeContext;

/// The files of a secured agent.
#[derive(Clone)]
pub(crate) struct OwnSecrets {
    pub(crate) node: Arc<NodeContext>,
    directory: SecureDirectory,
}

impl OwnSecrets {
    /// `None` unless the agent was secured with `-secure`.
    pub(crate) fn of(node: &Arc<NodeContext>) -> Option<Self> {
        let options = &node.options;
        let data_dir = &options.secure.as_ref()?.data_dir;
        let directory = SecureDirectory::new(data_dir, &options.datacenter, &options.tls.current().options().domain);
        Some(Self { node: node.clone(), directory })
    }

    /// Works with the files.
    pub(crate) async fn with_directory<T: Send + 'static>(
        &self,
        work: impl FnOnce(&SecureDirectory) -> Result<T, SecureError> + Send + 'static,
    ) -> Result<T, SecureError> {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let directory = self.directory.clone();
        let done = blocking::run(move || {
            let _guard = ONE_AT_A_TIME.lock();
            work(&directory)
        });
        let done = done.await;
        done.map_err(|source| SecureError::File { path: self.directory.path().to_owned(), source })?
    }

    /// Writes the key into the configuration, and a server's join strings with all their current secrets.
    pub(crate) async fn write_gossip_key(&self, key: String) -> Result<(), SecureError> {
        let options = &self.node.options;
        let server_address = options.server.then(|| SocketAddr::new(options.advertise, options.serf_lan_port));
        let write = move |directory: &SecureDirectory| {
            directory.use_gossip_key(&key)?;
            server_address.map_or(Ok(()), |address| directory.write_join_strings(address, key))
        };
        self.with_directory(write).await
    }

    /// Uses the certificates and tokens that the files have.
    pub(crate) async fn reload(&self) -> Result<(), SecureError> {
        self.change(|_| Ok(())).await
    }

    /// Changes the files, and uses the certificates and tokens that they have then.
    pub(crate) async fn change(
        &self,
        change: impl FnOnce(&SecureDirectory) -> Result<(), SecureError> + Send + 'static,
    ) -> Result<(), SecureError> {
        let NodeContext { options, acl_resolver, secrets_changed, .. } = &*self.node;
        let tls_options = options.tls.current().options().clone();
        let changed = self.with_directory(move |directory| {
            change(directory)?;
            Ok((TlsConfig::read(&tls_options)?, directory.agent_token()?, directory.replaced_tokens()?))
        });
        let (tls, token, replaced) = changed.await?;
        acl_resolver.update_agent_tokens(|tokens| {
            tokens.replaced.clone_from(&replaced);
            // The operator's own tokens take precedence over those of the directory, and stay.
            for own in [&mut tokens.agent, &mut tokens.dns] {
                if replaced.contains(&own.fingerprint()) {
                    own.clone_from(&token);
                }
            }
        });
        // It comes last: others see by it that this agent is ready.
        options.tls.replace(tls);
        secrets_changed.send_replace(());
        Ok(())
    }
}
