//! Puts the HTTP API together: the routes of the core and of the extensions, with their state and their tasks.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use usher_consul::EventBuffer;
use usher_eureka::EurekaDeltas;
use usher_http::{ApiState, RoutedApi, Router};
use usher_platform::{supervisor::restarting, tasks};
use usher_ui::Logins;

/// The state of the extensions.
#[derive(Default)]
pub(crate) struct ApiExtensions {
    events: Arc<EventBuffer>,
    eureka_deltas: Arc<EurekaDeltas>,
    logins: Arc<Logins>,
}

impl ApiExtensions {
    fn router(&self) -> Router {
        let routes = [
            usher_api::routes(Some(usher_eureka::agentless_node())),
            usher_consul::routes(self.events.clone()),
            usher_eureka::routes(self.eureka_deltas.clone()),
            usher_ui::routes(self.logins.clone(), self.events.clone()),
        ];
        Router::new(routes.into_iter().flatten())
    }

    /// Starts the tasks that the routes rely on, which end with the API. Returns what the server needs.
    pub(crate) fn start(self, api: Arc<ApiState>) -> RoutedApi {
        let router = self.router();
        let Self { events, eureka_deltas, logins } = self;
        let spawn = |task| tasks::spawn(api.stopping.clone().run_until_cancelled_owned(task));
        spawn(restarting("metrics-export", api.clone(), usher_api::export_metrics));
        spawn(restarting("remote-actions", api.agent.clone(), usher_api::perform_remote_actions));
        let collect_events = move |agent| usher_consul::collect_events(agent, events.clone());
        spawn(restarting("event-buffer", api.agent.clone(), collect_events));
        if api.agent.is_server() {
            let keep_deltas = move |catalog| usher_eureka::keep_deltas(catalog, eureka_deltas.clone());
            spawn(restarting("eureka-deltas", api.agent.catalog().clone(), keep_deltas));
        }
        RoutedApi { state: api, router, web_pages: Some(logins) }
    }
}
