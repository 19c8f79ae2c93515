//! Imports the data directory of a Consul agent: its registrations, node id, gossip keys and tokens.
//!
//! ```text
//!   <data_dir>/{node-id, services/, checks/, serf/*.keyring, acl-tokens.json} ─► <data_dir>/usher/
//! ```
//!
//! Consul's files stay unchanged, so that Consul can run there again. The directory `usher` appears whole or not at
//! all, and is used from then on: remove it to import again.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rmpv::Value;
use usher_local::{self as local, InitialRegistrations};
use usher_model::{HealthStatus, ServiceDefinition, check::CheckSpec};
use usher_platform::datadir::{
    DataDirError, IMPORTED_DIRECTORY, create_private_directory, data_dir_error, sync_directory, write_atomically,
};

use super::{SkippedRecords, catalog, fields::RecordFields};

/// Name of [`IMPORTED_DIRECTORY`] while it is written.
const UNFINISHED: &str = "usher.new";
/// Files with the same format in both programs.
const SHARED: [&str; 4] = ["node-id", "acl-tokens.json", "serf/local.keyring", "serf/remote.keyring"];
/// Files that only a Consul server's Raft log has.
const LOGS: [&str; 2] = ["raft/raft.db", "raft/wal"];

/// The directory in which an agent with data directory `path` keeps its data: `path` itself, or, if that is Consul's,
/// the directory with the imported data.
pub fn resolve_data_dir(path: &Path, is_server: bool) -> Result<PathBuf, DataDirError> {
    let own = path.join(IMPORTED_DIRECTORY);
    if own.is_dir() {
        return Ok(own);
    }
    let has_log = LOGS.iter().any(|name| path.join(name).exists());
    if !has_log && !has_consul_snapshot(path) && !has_consul_registrations(path) {
        return Ok(path.to_owned());
    }
    if is_server && has_log {
        return Err(data_dir_error(
            path,
            format!(
                "it belongs to a Consul server, whose log Usher cannot read. Move the catalog in a file: while Consul \
                 runs, use 'consul snapshot save consul.snap'. Then stop Consul, move {} away, start this agent, and \
                 use 'usher snapshot restore consul.snap'",
                path.join("raft").display()
            ),
        ));
    }
    take_over(path, &own)
        .map_err(|error| data_dir_error(path, format!("cannot read the registrations of Consul: {error}")))?;
    Ok(own)
}

/// Whether a Consul agent wrote its gossip snapshot there. Usher writes that file as JSON.
fn has_consul_snapshot(path: &Path) -> bool {
    first_byte(&path.join("serf/local.snapshot")).is_some_and(|first| first != b'{')
}

/// Whether there are registrations of a Consul agent, and no directory `serf`, which an agent of either program makes:
/// a copy that has only these. Usher's registrations do not begin as JSON.
fn has_consul_registrations(path: &Path) -> bool {
    let all = ["services", "checks"].iter().filter_map(|directory| files(&path.join(directory)).ok());
    !path.join("serf").exists() && all.flatten().any(|file| first_byte(&file) == Some(b'{'))
}

fn first_byte(path: &Path) -> Option<u8> {
    let mut head = [0; 1];
    File::open(path).and_then(|mut file| file.read_exact(&mut head)).ok()?;
    Some(head[0])
}

fn take_over(from: &Path, own: &Path) -> io::Result<()> {
    let unfinished = from.join(UNFINISHED);
    if unfinished.exists() {
        usher_platform::fs::remove_directory(&unfinished)?;
    }
    create_private_directory(&unfinished)?;
    create_private_directory(&unfinished.join("serf"))?;
    for name in SHARED {
        match fs::read(from.join(name)) {
            Ok(bytes) => write_atomically(&unfinished.join(name), &bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let (registered, skipped) = read(from, usher_platform::clock::now())?;
    let services = registered.services.len();
    let checks = registered.checks.len();
    local::write_initial_registrations(&unfinished, registered).map_err(io::Error::other)?;
    usher_platform::fs::rename(&unfinished, own)?;
    sync_directory(from)?;
    tracing::info!(
        target: "agent", directory = %own.display(), services, checks, without = %skipped,
        "This is Consul's data directory: its registrations were copied, and its files are unchanged"
    );
    Ok(())
}

/// Registrations by the API. Unreadable files have no effect in Consul either.
fn read(from: &Path, now: SystemTime) -> io::Result<(InitialRegistrations, SkippedRecords)> {
    let mut registered = InitialRegistrations::default();
    let mut skipped = SkippedRecords::default();
    let mut skipped_ids = BTreeSet::new();
    for value in records(&from.join("services"))? {
        let stored = RecordFields::of(&value);
        let object = RecordFields::of(&value).object("Service");
        let kind = object.text("Kind");
        if kind.is_empty() {
            registered.services.push(service(&object, stored.text("Token")));
        } else {
            skipped_ids.insert(object.text("ID"));
            skipped.note(format!("service of kind {kind:?}"));
        }
    }
    let states: Vec<Value> = records(&from.join("checks/state"))?;
    let states: BTreeMap<String, RecordFields<'_>> =
        states.iter().rev().map(RecordFields::of).map(|state| (state.text("CheckID"), state)).collect();
    for value in records(&from.join("checks"))? {
        let stored = RecordFields::of(&value);
        let spec = check(&stored.object("Check"), &stored.object("ChkType"), stored.text("Token"));
        if skipped_ids.contains(spec.service_id.as_str()) {
            continue;
        }
        let state = states.get(spec.id.as_str()).copied();
        let until = |state: &RecordFields<'_>| UNIX_EPOCH.checked_add(Duration::from_secs(state.number("Expires")));
        let known = state.filter(|state| until(state).is_some_and(|until| until > now));
        let result = match known {
            Some(state) => (HealthStatus::from(&*state.text("Status")), state.text("Output")),
            None => (HealthStatus::Critical, String::new()),
        };
        registered.checks.push((spec, result.0, result.1));
    }
    Ok((registered, skipped))
}

/// The content of each file in a directory.
fn records(directory: &Path) -> io::Result<Vec<Value>> {
    let mut all = Vec::new();
    for path in files(directory)? {
        let json = serde_json::from_slice::<serde_json::Value>(&fs::read(&path)?);
        match json
            .map_err(|error| error.to_string())
            .and_then(|json| rmpv::ext::to_value(json).map_err(|error| error.to_string()))
        {
            Ok(value) => all.push(value),
            Err(error) => {
                tracing::warn!(
                    target: "agent", path = %path.display(), %error,
                    "Ignoring a file of Consul that is not a registration"
                );
            }
        }
    }
    Ok(all)
}

fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries.collect::<io::Result<Vec<_>>>()?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(error),
    };
    let mut paths: Vec<PathBuf> = entries.into_iter().map(|entry| entry.path()).collect();
    paths.retain(|path| path.is_file() && path.extension().is_none());
    paths.sort();
    Ok(paths)
}

fn service(fields: &RecordFields<'_>, token: String) -> ServiceDefinition {
    ServiceDefinition { token, ..(&catalog::service(fields)).into() }
}

fn check(check: &RecordFields<'_>, kind: &RecordFields<'_>, token: String) -> CheckSpec {
    CheckSpec {
        id: check.text("CheckID").into(),
        name: check.text("Name"),
        notes: check.text("Notes"),
        service_id: check.text("ServiceID").into(),
        // A check without a type was set by an operator: maintenance mode.
        status: kind.is_empty().then(|| HealthStatus::from(&*check.text("Status"))),
        token,
        ..catalog::check_spec(kind, |_| true)
    }
}

#[cfg(test)]
mod tests {
    use usher_platform::simulation::VolatileDisk;

    use super::*;

    /// A directory with these files.
    fn directory(contents: &[(&str, &str)]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in contents {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        directory
    }

    #[test]
    fn registrations_alone_show_that_a_directory_is_consuls() {
        let (web, usher) =
            (("services/0a", r#"{"Service": {"Service": "web"}}"#), ("services/0a", "usher service 1 0\n{}"));
        let cases: [(&[(&str, &str)], bool); 5] = [
            (&[], false),
            (&[usher], false),
            (&[web, ("serf/local.snapshot", "{}")], false),
            (&[web], true),
            (&[("serf/local.snapshot", "alive: n 127.0.0.1:8301")], true),
        ];
        for (files, is_consuls) in cases {
            let directory = directory(files);
            let resolved = resolve_data_dir(directory.path(), false).unwrap();
            assert_eq!(resolved != directory.path(), is_consuls, "{files:?}");
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn an_import_is_complete_or_repeated_after_a_power_loss() {
        let disk = VolatileDisk::empty();
        fs::create_dir(disk.path().join("services")).unwrap();
        fs::write(disk.path().join("services/0a"), r#"{"Service": {"Service": "web"}}"#).unwrap();
        fs::write(disk.path().join("node-id"), "id").unwrap();
        disk.settle();
        resolve_data_dir(disk.path(), false).unwrap();
        disk.acknowledge();
        for loss in disk.power_losses() {
            loss.assert_recovered(&loss.disk.path().join(IMPORTED_DIRECTORY).exists(), &[false, true]);
            let imported = resolve_data_dir(loss.disk.path(), false).unwrap();
            assert_eq!(fs::read_to_string(imported.join("node-id")).unwrap(), "id");
            assert_eq!(fs::read_dir(imported.join("services")).unwrap().count(), 1);
        }
    }
}
