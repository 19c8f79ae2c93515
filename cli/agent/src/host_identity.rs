//! Keeps a node's ID and default name with its machine. A copy of the data directory on another machine becomes a new node.

use std::{
    io,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use tracing::{info, warn};
use usher_cluster::agent::Agent;
use usher_config::{Config, SecureSettings};
use usher_platform::{
    blocking,
    datadir::{DirectoryOwner, MachineRecord, is_unnamed, keep_node_name, replace_identity},
    host,
};

use super::print_error;

/// Time within which a booting host gets its name. It is below the time that systemd allows for a start.
const NAME_WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits for a limited time until this host has a name.
pub(crate) fn wait_for_host_name() {
    if !is_unnamed(&host::name()) {
        return;
    }
    print_error(&format!("Waiting up to {} s for this host to get a name", NAME_WAIT.as_secs()));
    let deadline = Instant::now() + NAME_WAIT;
    while is_unnamed(&host::name()) && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
    }
}

/// A data directory that another machine has written.
pub(crate) struct CopiedDirectory {
    path: PathBuf,
    is_server: bool,
    /// The name of the node on this machine.
    pub(crate) node_name: String,
}

impl CopiedDirectory {
    /// `None` if the directory may be this machine's.
    pub(crate) fn find(settings: &SecureSettings) -> Option<Self> {
        let path = settings.data_dir.clone()?;
        let present = || MachineRecord::present(settings.configured_node_name.as_deref());
        if present().owner_of(&path) == DirectoryOwner::Undecided {
            wait_for_host_name();
        }
        let present = present();
        let is_copy = present.owner_of(&path) == DirectoryOwner::OtherMachine;
        is_copy.then_some(Self { path, is_server: settings.server, node_name: present.node_name })
    }

    /// Removes the former identity. `store_secrets` stores those of the new one.
    pub(crate) fn adopt<E: From<usher_platform::datadir::DataDirError>>(
        self,
        store_secrets: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        replace_identity(&self.path, self.is_server, store_secrets)?;
        let outcome = if self.is_server { "the server takes the name" } else { "the agent starts as the new node" };
        print_error(&format!("{} comes from another machine: {outcome} {}", self.path.display(), self.node_name));
        Ok(())
    }
}

/// Stores the machine of a running agent, and its default name once a cluster has accepted that. Until then, a new host name
/// resolves a conflict with another host.
pub(crate) async fn remember(agent: Agent, config: Config) {
    let Some(data_dir) = config.agent.data_dir else { return };
    let (name, host_name) = (config.agent.node_name, host::name());
    let (configured, machine) =
        ((!config.has_default_node_name).then(|| name.clone()), MachineRecord::present(Some(&name)));
    let directory = data_dir.clone();
    store(move || match MachineRecord::present(configured.as_deref()).owner_of(&directory) {
        DirectoryOwner::ThisMachine => machine.store(&directory),
        // A copy that was not admitted tries again at its next start.
        DirectoryOwner::Undecided | DirectoryOwner::OtherMachine => Ok(()),
    })
    .await;
    if config.has_default_node_name {
        if name != host_name {
            info!(target: "agent", "The node keeps the name {name} on the host {host_name}. To rename it, set node_name");
        }
        agent.local().wait_for_first_sync().await;
    }
    store(move || keep_node_name(&data_dir, config.has_default_node_name.then_some(&name))).await;
}

async fn store(write: impl FnOnce() -> io::Result<()> + Send + 'static) {
    if let Err(error) = blocking::run(write).await.flatten() {
        warn!(target: "agent", %error, "Cannot store the identity of this host");
    }
}
