//! `usher agent -secure`: a secured agent without a configuration file. The first start creates what the agent needs in
//! `DATA/secure/`. That directory makes the agent a secured one: later starts need neither the flag nor the join
//! string.

use std::fs;

use usher_catalog::acl::Secret;
use usher_cloud::auto_join;
use usher_cluster::{
    agent::{SecureOptions, has_been_in_cluster},
    secure::{FirstStart, JOIN_VARIABLE, JoinBundle, JoinString, SecureDirectory, SecureError},
};
use usher_config::{self as config, ConfigError, MergedConfig, SecureSettings};
use usher_platform::datadir::{DataDirError, is_unnamed};

use super::{
    host_identity::{CopiedDirectory, wait_for_host_name},
    print_error,
};

/// Reason why the agent is not secured as its settings say.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("secure = true (-secure) needs data_dir (-data-dir), where the keys are stored")]
    NoDataDir,
    #[error(transparent)]
    Secure(#[from] SecureError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

/// An agent that is secured.
pub(crate) struct SecuredAgent {
    pub(crate) directory: SecureDirectory,
    pub(crate) options: SecureOptions,
}

/// Creates the files of a secured agent at its first start. An agent is secured by `secure = true`, by its data directory, or
/// by a join string if it is new. `secure = false` does not prevent that.
pub(crate) fn prepare(merged: &MergedConfig, dev: bool) -> Result<Option<SecuredAgent>, SetupError> {
    let settings = config::secure_settings(merged, auto_join::parse_entry)?;
    // For development nothing of the data directory is used.
    if settings.secure != Some(true) && (dev || settings.data_dir.is_none()) {
        return Ok(None);
    }
    let data_dir = settings.data_dir.clone().ok_or(SetupError::NoDataDir)?;
    let directory = SecureDirectory::new(&data_dir, &settings.datacenter, &settings.domain);
    if !dev && let Some(copy) = CopiedDirectory::find(&settings) {
        adopt(copy, &directory, &settings)?;
    }
    let has_join_string = !matches!(join_string(&settings), Ok(None));
    let join_string = if directory.exists()? {
        directory.resume()?;
        // Its file may be deleted after the first start.
        join_string(&settings).ok().flatten()
    } else if settings.secure == Some(true) || has_join_string && !has_been_in_cluster(&data_dir) {
        create(&directory, &settings)?;
        None
    } else {
        if has_join_string {
            print_error(&format!(
                "The join string ({JOIN_VARIABLE}, secure_join_file) is not used, because this agent has been in a \
                 cluster without it. To secure the agent, set secure = true (-secure)"
            ));
        }
        return Ok(None);
    };
    let has_foreign_join_string = join_string.as_ref().map_or(Ok(false), |given| directory.is_foreign(given))?;
    if has_foreign_join_string {
        print_error(&format!(
            "The join string ({JOIN_VARIABLE}, secure_join_file) has other secrets than {path}, and the agent stays in its \
             cluster. After a rotation, that is right. To join another cluster, stop the agent, empty {data}, and start it",
            path = directory.path().display(),
            data = data_dir.display(),
        ));
    }
    let options = SecureOptions { data_dir, join_string: join_string.map(Secret::new), has_foreign_join_string };
    Ok(Some(SecuredAgent { directory, options }))
}

fn create(directory: &SecureDirectory, settings: &SecureSettings) -> Result<(), SetupError> {
    // A host's token is for one name.
    if !settings.server && settings.configured_node_name.is_none() && is_unnamed(&settings.node_name()?) {
        wait_for_host_name();
    }
    let secrets = obtain_secrets(directory, settings, &settings.node_name()?)?;
    Ok(directory.create(&secrets, settings.server)?)
}

/// Gives a copy of a data directory its own identity. A secured client agent keeps the former one unless it is admitted.
fn adopt(copy: CopiedDirectory, directory: &SecureDirectory, settings: &SecureSettings) -> Result<(), SetupError> {
    if settings.server || !directory.exists()? {
        return copy.adopt(|| Ok(()));
    }
    let has_ticket = matches!(
        join_string(settings).ok().flatten().as_deref().map(JoinString::parse),
        Some(Ok(JoinString::Ticket(_)))
    );
    let reason = match obtain_secrets(directory, settings, &copy.node_name) {
        // The token of all agents is valid for the new name, too.
        Ok(secrets) if secrets.agents == directory.agent_token()?.reveal() => return copy.adopt(|| Ok(())),
        Ok(secrets) if has_ticket => return copy.adopt(|| Ok(directory.create(&secrets, false)?)),
        Ok(_) => "the join string is no ticket".to_owned(),
        Err(error) => error.to_string(),
    };
    print_error(&format!(
        "The data directory comes from another machine, and the agent keeps the identity that it had there. To become the \
         node {}, it needs a ticket in {JOIN_VARIABLE} or secure_join_file: {reason}",
        copy.node_name
    ));
    Ok(())
}

fn obtain_secrets(
    directory: &SecureDirectory,
    settings: &SecureSettings,
    node: &str,
) -> Result<JoinBundle, SecureError> {
    let join_string = join_string(settings)?;
    let first_start = FirstStart {
        directory,
        node,
        is_server: settings.server,
        join_string: join_string.as_deref(),
        retry_join: settings.retry_join.clone(),
        report: &print_error,
    };
    // A runtime without threads of its own: the environment is changed afterwards.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| SecureError::File { path: directory.path().to_owned(), source })?;
    runtime.block_on(first_start.obtain_secrets())
}

/// The join string, from the environment or from a file.
fn join_string(settings: &SecureSettings) -> Result<Option<String>, SecureError> {
    if let Some(given) = std::env::var(JOIN_VARIABLE).ok().filter(|given| !given.trim().is_empty()) {
        return Ok(Some(given));
    }
    let Some(path) = &settings.join_file else { return Ok(None) };
    fs::read_to_string(path).map(Some).map_err(|source| SecureError::File { path: path.clone(), source })
}

/// Removes the join string from the environment. Else every check and every handler of a watch would inherit it.
pub(crate) fn forget_join_string() {
    usher_platform::process::forget_variable(JOIN_VARIABLE);
}

/// The lines in which a secured server says how to add agents.
pub(crate) fn server_banner(directory: &SecureDirectory) -> [String; 4] {
    let directory = directory.path().display();
    [
        "==> This agent is secured. To add a server, or a client agent with a ticket:".to_owned(),
        format!("    {JOIN_VARIABLE}=$(cat {directory}/join-servers) usher agent -secure -server -data-dir=…"),
        format!("    {JOIN_VARIABLE}=$(usher secure ticket) usher agent -secure -data-dir=…"),
        format!("    To use the first token: export USHER_HTTP_TOKEN=$(cat {directory}/token)"),
    ]
}

#[cfg(test)]
mod tests {
    use std::{
        assert_matches,
        path::{Path, PathBuf},
    };

    use usher_cluster::secure::{JoinBundle, JoinString};
    use usher_config::{AgentFlags, ConfigFiles};

    use super::*;

    fn prepared(flags: &AgentFlags) -> Result<Option<PathBuf>, SetupError> {
        let secured = prepare(&config::merge(flags, &ConfigFiles::default())?, flags.dev)?;
        Ok(secured.map(|secured| secured.directory.config_file()))
    }

    fn flags(directory: &Path, server: bool) -> AgentFlags {
        let mut flags = AgentFlags::default();
        flags.values.insert("data_dir".to_owned(), directory.display().to_string().into());
        flags.values.insert("server".to_owned(), server.into());
        flags.values.insert("secure".to_owned(), true.into());
        flags
    }

    #[test]
    #[cfg(unix)]
    fn files_are_created_once_for_their_owner_alone() {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = tempfile::tempdir().unwrap();
        prepared(&flags(directory.path(), true)).unwrap();
        let secure = directory.path().join("secure");
        let read = |name: &str| fs::read_to_string(secure.join(name)).unwrap();
        let before = ["agent.json", "token", "ca.pem", "server.pem"].map(read);
        assert_eq!(prepared(&flags(directory.path(), true)).unwrap(), Some(secure.join("agent.json")));
        assert_eq!(before, ["agent.json", "token", "ca.pem", "server.pem"].map(read));
        for entry in fs::read_dir(&secure).unwrap() {
            let mode = entry.unwrap().metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "nobody else reads it");
        }
    }

    #[test]
    fn errors_name_the_missing_part() {
        let directory = tempfile::tempdir().unwrap();
        let mut without_directory = AgentFlags::default();
        without_directory.values.insert("secure".to_owned(), true.into());
        assert_matches!(prepared(&without_directory), Err(SetupError::NoDataDir));
        assert_matches!(prepared(&flags(directory.path(), false)), Err(SetupError::Secure(SecureError::NoJoinString)));
    }

    #[test]
    fn the_directory_makes_the_agent_a_secured_one() {
        let directory = tempfile::tempdir().unwrap();
        let start = |secure: Option<bool>| {
            let mut flags = flags(directory.path(), true);
            flags.values.remove("secure");
            flags.values.extend(secure.map(|secure| ("secure".to_owned(), secure.into())));
            prepared(&flags).map(|file| file.is_some())
        };
        assert!(!start(None).unwrap() && !start(Some(false)).unwrap());
        assert!(start(Some(true)).unwrap() && start(None).unwrap());
        assert!(start(Some(false)).unwrap(), "false only permits an open cluster");
    }

    #[test]
    fn a_join_string_secures_an_agent_that_has_been_in_no_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("join");
        let start = |name: &str| {
            let mut flags = flags(&directory.path().join(name), true);
            flags.values.insert("secure".to_owned(), false.into());
            flags.values.insert("secure_join_file".to_owned(), file.display().to_string().into());
            prepared(&flags).map(|file| file.is_some())
        };
        assert_matches!(start("new"), Err(SetupError::Secure(SecureError::File { .. })));
        let bundle = JoinBundle::for_new_cluster().unwrap();
        fs::write(&file, JoinString::Bundle(Box::new(bundle)).to_text()).unwrap();
        assert!(start("new").unwrap());
        fs::create_dir(directory.path().join("member")).unwrap();
        fs::write(directory.path().join("member/cluster-id"), "").unwrap();
        assert!(!start("member").unwrap());
    }
}
