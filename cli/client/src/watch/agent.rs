//! Watches in an agent's configuration. Each one is a task that uses the agent's own HTTP API. A reload ends removed
//! watches, starts new ones and lets the others continue.

use std::{net::IpAddr, time::Duration};

use tokio::task::JoinHandle;
use usher_platform::tasks;

use super::{
    command_handler::{self, HandlerOutput},
    engine::{self, WatchObserver, WatchUpdate},
    http_handler,
    spec::{WatchHandler, WatchSpec},
};
use crate::{
    ApiClient, ClientError,
    address::{ApiAddress, HttpListenAddr},
    settings::{ClientSettings, TlsSettings},
};

/// A watch with its handler, as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfiguredWatch {
    pub watch: WatchSpec,
    pub handler: WatchHandler,
}

/// The running watches. They end on drop.
#[derive(Debug, Default)]
pub struct RunningWatches(Vec<WatchTask>);

#[derive(Debug)]
struct WatchTask {
    watching: ConfiguredWatch,
    task: JoinHandle<()>,
}

impl Drop for WatchTask {
    fn drop(&mut self) {
        // This also kills the process group of its handler.
        self.task.abort();
    }
}

impl RunningWatches {
    /// Starts and ends watches so that those in `wanted` run. They use the API of the agent that listens at `listeners`.
    pub fn update(&mut self, wanted: &[ConfiguredWatch], listeners: &[HttpListenAddr]) {
        let mut before = std::mem::take(&mut self.0);
        for watching in wanted {
            let known = before.iter().position(|running| running.watching == *watching);
            match known {
                Some(at) => self.0.push(before.swap_remove(at)),
                None => self.0.extend(start(watching, listeners)),
            }
        }
    }
}

fn start(watching: &ConfiguredWatch, listeners: &[HttpListenAddr]) -> Option<WatchTask> {
    let Some(address) = own_address(listeners) else {
        tracing::warn!(target: "agent.watch", watch = %watching.watch, "A watch needs the HTTP API, which is disabled");
        return None;
    };
    let settings = ClientSettings {
        address,
        token: watching.watch.token.clone(),
        token_file: None,
        basic_auth: None,
        datacenter: String::new(),
        stale: false,
        tls: TlsSettings::default(),
    };
    let client = match ApiClient::new(settings) {
        Ok(client) => client,
        Err(error) => {
            tracing::error!(target: "agent.watch", watch = %watching.watch, %error, "A watch cannot be started");
            return None;
        }
    };
    let configured = watching.clone();
    let task = tasks::spawn(async move {
        let mut observer = LoggingObserver { watching: &configured };
        engine::run(&client, &configured.watch, &mut observer).await
    });
    Some(WatchTask { watching: watching.clone(), task })
}

/// Address at which this agent reaches its own HTTP API.
fn own_address(listeners: &[HttpListenAddr]) -> Option<ApiAddress> {
    Some(match listeners.first()? {
        HttpListenAddr::Unix(path) => ApiAddress::Unix(path.clone()),
        HttpListenAddr::Tcp(address) => {
            let host = match address.ip() {
                IpAddr::V4(any) if any.is_unspecified() => "127.0.0.1".to_owned(),
                IpAddr::V6(any) if any.is_unspecified() => "::1".to_owned(),
                ip => ip.to_string(),
            };
            ApiAddress::Tcp { host, port: address.port(), tls: false, prefix: String::new() }
        }
    })
}

/// Runs the handler for each change and logs the result.
struct LoggingObserver<'a> {
    watching: &'a ConfiguredWatch,
}

impl WatchObserver for LoggingObserver<'_> {
    /// A configured watch does not end by itself.
    type Stop = !;

    async fn on_update(&mut self, change: &WatchUpdate) -> Result<(), !> {
        let watch = &self.watching.watch;
        let result = match &self.watching.handler {
            WatchHandler::Command(command) => {
                command_handler::run_command(command, change, HandlerOutput::Capture).await
            }
            WatchHandler::Http(http) => http_handler::send(http, change).await,
        };
        match result {
            Ok(output) => {
                tracing::debug!(target: "agent.watch", %watch, output, "watch handler output");
            }
            Err(error) => {
                tracing::error!(target: "agent.watch", %watch, %error, "Failed to run watch handler");
            }
        }
        Ok(())
    }

    fn on_error(&mut self, error: &ClientError, wait: Duration) {
        tracing::error!(target: "agent.watch", watch = %self.watching.watch, %error, retry = ?wait, "Watch errored");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_uses_its_own_api() {
        let tcp = |text: &str| vec![HttpListenAddr::Tcp(text.parse().unwrap())];
        let at = |listeners: &[HttpListenAddr]| own_address(listeners).map(|address| address.to_string());
        assert_eq!(at(&[]), None);
        assert_eq!(at(&tcp("0.0.0.0:8500")).as_deref(), Some("http://127.0.0.1:8500"));
        assert_eq!(at(&tcp("[::]:8500")).as_deref(), Some("http://[::1]:8500"));
        assert_eq!(at(&tcp("10.0.0.1:80")).as_deref(), Some("http://10.0.0.1:80"));
        assert_eq!(at(&[HttpListenAddr::Unix("/run/u.sock".into())]).as_deref(), Some("unix:///run/u.sock"));
    }
}
