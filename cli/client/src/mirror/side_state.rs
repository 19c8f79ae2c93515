//! Current data of one side, kept up to date by blocking queries.

use std::{sync::Arc, time::Duration};

use serde::de::DeserializeOwned;
use tokio::{sync::watch, time::sleep};

use crate::{ApiClient, ResultVersion, request_target::RequestTarget};

/// Maximum time for which a query waits for a change.
const WAIT: Duration = Duration::from_secs(60);
/// Pause after a response, so that many changes cause one response.
const PAUSE: Duration = Duration::from_millis(20);
/// Additional pause for each entry in it, because a list is always sent as a whole.
const PAUSE_EACH: Duration = Duration::from_micros(20);
/// Pause after an error.
const RETRY: Duration = Duration::from_secs(1);

/// State of one side.
#[derive(Debug)]
pub(super) struct SideState<T> {
    /// All entries, once they are read.
    pub(super) items: Option<Arc<Vec<T>>>,
    pub(super) index: u64,
    /// Error that may make the entries outdated.
    pub(super) problem: Option<String>,
}

impl<T> Default for SideState<T> {
    fn default() -> Self {
        Self { items: None, index: 0, problem: None }
    }
}

impl<T> Clone for SideState<T> {
    fn clone(&self) -> Self {
        Self { items: self.items.clone(), index: self.index, problem: self.problem.clone() }
    }
}

/// Keeps the state up to date until it is dropped.
pub(super) async fn keep_up_to_date<T: DeserializeOwned>(
    client: &ApiClient,
    request: RequestTarget,
    state: &watch::Sender<SideState<T>>,
) {
    let mut known = ResultVersion::default();
    loop {
        match client.get_blocking::<Option<Vec<T>>>(request.clone(), &known, WAIT).await {
            Ok((version, all)) => {
                let all = all.unwrap_or_default();
                let pause = PAUSE + PAUSE_EACH * u32::try_from(all.len()).unwrap_or(u32::MAX);
                let has_changed = version != known || state.borrow().problem.is_some();
                let index = version.index;
                known = known.next(version);
                if has_changed {
                    state.send_replace(SideState { items: Some(Arc::new(all)), index, problem: None });
                }
                sleep(pause).await;
            }
            Err(error) => {
                known = ResultVersion::default();
                state.send_modify(|state| state.problem = Some(error.to_string()));
                sleep(RETRY).await;
            }
        }
    }
}
