//! `auto_reload_config`: reloads the configuration when its files have changed.

use std::{mem, time::Duration};

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use usher_config::{AgentFlags, config_files};
use usher_http::Control;

use super::file_stamps::FileStamps;

/// Interval at which files are checked. A change counts once two checks in a row see the same files, so that several
/// files written one after the other cause one reload.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Requests a reload for every change since the stamps `loaded`, until `stop`.
pub(crate) async fn reload_on_change(
    flags: AgentFlags,
    loaded: FileStamps,
    control: mpsc::Sender<Control>,
    stop: CancellationToken,
) {
    let (mut loaded, mut previous) = (loaded.clone(), loaded);
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let flags = flags.clone();
        let Ok(now) = tokio::task::spawn_blocking(move || FileStamps::read(config_files(&flags))).await else {
            continue;
        };
        let settled = now == mem::replace(&mut previous, now.clone());
        if !settled || now == loaded {
            continue;
        }
        loaded = now;
        info!(target: "agent", "Configuration files have changed");
        let (reply, done) = oneshot::channel();
        if control.send(Control::Reload(reply)).await.is_err() {
            return;
        }
        if let Ok(Err(error)) = done.await {
            error!(target: "agent", %error, "The changed configuration is invalid, keeping the current one");
        }
    }
}
