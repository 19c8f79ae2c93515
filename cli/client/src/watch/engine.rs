//! Loop of a watch: query, report a change, wait.

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    spec::{WAIT, WatchSpec, WatchTarget},
    watch_progress::{PollOutcome, WatchProgress},
};
use crate::{ApiClient, ClientError, ResultVersion, kv_pair::ApiKvPair};

/// A change of the watched data.
#[derive(Clone, Debug)]
pub struct WatchUpdate {
    pub index: u64,
    /// All current data, as compact JSON.
    pub json: String,
}

/// Receives the changes of a watch.
pub trait WatchObserver {
    /// Handles a change. The next query follows when this is done. An error ends the watch.
    fn on_update(&mut self, change: &WatchUpdate) -> impl Future<Output = Result<(), Self::Stop>> + Send;

    /// Handles a failed query. The watch continues after `wait`.
    fn on_error(&mut self, error: &ClientError, wait: std::time::Duration);

    /// Reason why a watch ends.
    type Stop;
}

/// Queries the current data once.
pub async fn query_once(client: &ApiClient, watch: &WatchSpec) -> Result<WatchUpdate, ClientError> {
    let (version, json) = query(client, watch, &ResultVersion::default()).await?;
    Ok(WatchUpdate { index: version.index, json: json.to_string() })
}

/// Watches until the observer returns an error.
pub async fn run<T: WatchObserver>(client: &ApiClient, watch: &WatchSpec, observer: &mut T) -> T::Stop {
    let mut last_event = matches!(watch.target, WatchTarget::Event(_)).then(LastEvent::default);
    let mut progress = if last_event.is_some() { WatchProgress::for_events() } else { WatchProgress::default() };
    loop {
        let started = Instant::now();
        match query(client, watch, progress.last_version()).await {
            Err(error) => {
                let wait = progress.on_error();
                observer.on_error(&error, wait);
                sleep(wait).await;
            }
            Ok((version, mut json)) => {
                if let Some(last) = &mut last_event {
                    last.retain_new(&mut json);
                }
                let index = version.index;
                let json = json.to_string();
                match progress.on_answer(version, &json, started.elapsed()) {
                    PollOutcome::Unchanged(pause) => sleep(pause).await,
                    PollOutcome::Changed => {
                        if let Err(end) = observer.on_update(&WatchUpdate { index, json }).await {
                            return end;
                        }
                    }
                }
            }
        }
    }
}

/// Queries for a change after `known`. Keys have the form of Consul's watches: all fields, a single key as an object
/// instead of a list, and `null` if nothing exists.
async fn query(
    client: &ApiClient,
    watch: &WatchSpec,
    known: &ResultVersion,
) -> Result<(ResultVersion, Value), ClientError> {
    let request = watch.request();
    match &watch.target {
        WatchTarget::Key(_) => {
            let (version, pairs): (ResultVersion, Option<Vec<ApiKvPair>>) =
                client.get_blocking(request, known, WAIT).await?;
            Ok((version, json!(pairs.and_then(|pairs| pairs.into_iter().next()))))
        }
        WatchTarget::KeyPrefix(_) => {
            let (version, pairs): (ResultVersion, Option<Vec<ApiKvPair>>) =
                client.get_blocking(request, known, WAIT).await?;
            Ok((version, json!(pairs)))
        }
        _ => client.get_blocking(request, known, WAIT).await,
    }
}

/// ID of the last reported event. It is kept over errors and restarts of the agent.
#[derive(Debug, Default)]
struct LastEvent(Option<String>);

impl LastEvent {
    /// Removes events that were reported before.
    fn retain_new(&mut self, list: &mut Value) {
        let Value::Array(events) = list else { return };
        let id = |event: &Value| event.get("ID").and_then(Value::as_str).map(str::to_owned);
        if let Some(last_index) = events.iter().position(|event| self.0.is_some() && id(event) == self.0) {
            events.drain(..=last_index);
        }
        if let Some(last) = events.last().and_then(id) {
            self.0 = Some(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_event_is_reported_once() {
        let mut last = LastEvent::default();
        for (list, expected) in [
            (json!([]), json!([])),
            (json!([{"ID": "a"}, {"ID": "b"}]), json!([{"ID": "a"}, {"ID": "b"}])),
            (json!([{"ID": "a"}, {"ID": "b"}, {"ID": "c"}]), json!([{"ID": "c"}])),
            (json!([{"ID": "b"}, {"ID": "c"}]), json!([])),
            (json!([{"ID": "b"}, {"ID": "c"}, {"ID": "d"}]), json!([{"ID": "d"}])),
            // The agent was restarted.
            (json!([]), json!([])),
            (json!([{"ID": "e"}]), json!([{"ID": "e"}])),
        ] {
            let mut left = list.clone();
            last.retain_new(&mut left);
            assert_eq!(left, expected, "{list}");
        }
    }
}
