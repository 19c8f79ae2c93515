//! Status of the secondaries that this server notifies: the version of each zone that they have, the last NOTIFY,
//! and the last error. Shown by `usher dns secondaries` and the UI.

use std::{collections::HashMap, net::SocketAddr, time::SystemTime};

use parking_lot::Mutex;

/// Status of one copy of a zone on a secondary.
#[derive(Clone, Debug, Default)]
pub(super) struct CopyStatus {
    pub(super) serial: Option<u32>,
    pub(super) notified_at: Option<SystemTime>,
    pub(super) last_error: Option<(SystemTime, String)>,
}

/// The copies by secondary and zone. There is one for each pair of the settings `notify` and `transfers`.
#[derive(Debug, Default)]
pub(crate) struct SecondaryTable(Mutex<HashMap<(SocketAddr, Vec<u8>), CopyStatus>>);

impl SecondaryTable {
    /// Changes what is known of a copy.
    pub(super) fn update(&self, secondary: SocketAddr, origin: &[u8], change: impl FnOnce(&mut CopyStatus)) {
        change(self.0.lock().entry((secondary, origin.to_vec())).or_default());
    }

    /// Status of a copy.
    pub(super) fn status(&self, secondary: SocketAddr, origin: &[u8]) -> CopyStatus {
        self.0.lock().get(&(secondary, origin.to_vec())).cloned().unwrap_or_default()
    }
}

/// Whether a secondary with `serial` has the version `newest`, or a newer one from another server (RFC 1982).
pub(super) fn has_version(serial: Option<u32>, newest: u32) -> bool {
    serial.is_some_and(|serial| serial.wrapping_sub(newest) <= u32::MAX / 2)
}
