//! Makes `resolv.conf` work without the relay. This is no step of a plan, so that it protects the undo of any record.

use std::{fs, path::Path};

use usher_platform::host::ResolverSettings;

use super::{ExecutorError, StateLocation, files};
use crate::{
    detection::SHARED_ADDRESS,
    facts::{RESOLV_CONF, RESOLV_CONF_COPIES},
    former_servers::former_servers,
    hidden_servers,
};

pub(super) fn restore(location: &StateLocation, is_relay_alone: bool) -> Result<(), ExecutorError> {
    let read = |path: &str| fs::read(location.resolve(Path::new(path))).unwrap_or_default();
    let restored = |path: &str, content: &[u8]| {
        let has_outer_relay =
            !is_relay_alone && ResolverSettings::parse(content).servers.contains(&SHARED_ADDRESS.into());
        if has_outer_relay {
            content.to_vec()
        } else if path == RESOLV_CONF {
            hidden_servers::restore(content, &former_servers(content, read))
        } else {
            hidden_servers::restore_copy(content, &former_servers(content, read))
        }
    };
    for path in [RESOLV_CONF].into_iter().chain(RESOLV_CONF_COPIES) {
        files::edit(&location.resolve(Path::new(path)), |content| restored(path, content))
            .map_err(|source| ExecutorError::ServersNotRestored { path: path.into(), source })?;
    }
    Ok(())
}
