//! Makes `resolv.conf` work without the relay. This is no step of a plan, so that it protects the undo of any record.

use std::{
    fs,
    path::{Path, PathBuf},
};

use usher_platform::host::ResolverSettings;

use super::{ExecutorError, StateLocation, files};
use crate::{
    detection::{FORWARDER, SHARED_ADDRESS},
    facts::{RESOLV_CONF, RESOLVCONF_COPIES},
    former_servers::former_servers,
    hidden_servers, name_server_line,
};

/// Programs save `resolv.conf` in these directories and in those directly below them.
const PLACES_OF_COPIES: [&str; 2] = ["/etc", "/run"];

pub(super) fn restore(location: &StateLocation, is_relay_alone: bool) -> Result<(), ExecutorError> {
    let read = |path: &str| fs::read(location.resolve(Path::new(path))).unwrap_or_default();
    let own = location.resolve(Path::new(RESOLV_CONF));
    let restored = |path: &Path, content: &[u8]| {
        let has_outer_relay =
            !is_relay_alone && ResolverSettings::parse(content).servers.contains(&SHARED_ADDRESS.into());
        if has_outer_relay {
            content.to_vec()
        } else if path == own {
            hidden_servers::restore(content, &former_servers(content, read))
        } else {
            name_server_line::remove_marked(
                &hidden_servers::restore_copy(content, &former_servers(content, read)),
                FORWARDER,
            )
        }
    };
    let known = RESOLVCONF_COPIES.map(|path| location.resolve(Path::new(path)));
    let found = PLACES_OF_COPIES.iter().flat_map(|place| find_copies(&location.resolve(Path::new(place)), 1));
    // The file itself may be a link to one of them.
    let target = fs::canonicalize(&own).ok();
    let found = found.filter(|path| fs::canonicalize(path).ok() != target);
    for path in [own.clone()].into_iter().chain(known).chain(found) {
        files::edit(&path, |content| restored(&path, content))
            .map_err(|source| ExecutorError::ServersNotRestored { path: path.clone(), source })?;
    }
    Ok(())
}

/// The files that may be copies of `resolv.conf`, such as the one that a VPN client restores when it disconnects.
fn find_copies(directory: &Path, depth: usize) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() && depth > 0 => found.extend(find_copies(&entry.path(), depth - 1)),
            Ok(kind) if kind.is_file() && is_name_of_copy(&entry.file_name().to_string_lossy()) => {
                found.push(entry.path())
            }
            _ => {}
        }
    }
    found
}

/// `resolv.conf.head` is a setting, which a step of the plan restores.
fn is_name_of_copy(name: &str) -> bool {
    name.contains("resolv.conf") && name != "resolv.conf.head"
}
