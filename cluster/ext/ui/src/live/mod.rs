//! `GET /ui/live?path=PATH`: streams the changes of a page to the script that shows it.
//!
//! ```text
//!   catalog changes ─► render the page once for all its windows ─► split into pieces ─► send each window a diff
//! ```
//!
//! The page comes from the same handler as without the script, which checks the token each time.

mod page_diff;

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use http::StatusCode;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply, ReplyBody},
};
use usher_platform::tasks;

use self::page_diff::{diff, split_html};
use super::{explain_refusal, is_ui_view};
use crate::live_pages::{LivePages, PageKey, RenderedPage};

/// Minimum time between two versions of a page.
const MIN_RENDER_INTERVAL: Duration = Duration::from_millis(500);
/// Limits the rendering of all pages together to 1/20 of a core. The more pages there are, and the longer they take,
/// the less often each is rendered.
const CPU_SHARE: u32 = 20;
/// Maximum time between two versions. A page also shows data from outside the catalog, which changes without it.
const MAX_RENDER_INTERVAL: Duration = Duration::from_secs(10);
/// Interval of messages to a window while nothing changes, so that it notices a lost connection.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Limit of distinct pages; further ones get 429.
const MAX_PAGES: usize = 500;
/// Events buffered for one window.
const EVENT_QUEUE_SIZE: usize = 4;

/// `GET /ui/live?path=PATH`.
pub(crate) async fn stream_changes(cx: AgentContext, live: Arc<LivePages>) -> Result<Reply, ApiError> {
    let path = cx.params.value("path").to_owned();
    if !is_ui_view(&cx.options, &path) {
        return Err(ApiError::bad_request("path is not that of a page"));
    }
    let page = subscribe(cx, live, path)?;
    let (sender, content) = mpsc::channel(EVENT_QUEUE_SIZE);
    tasks::spawn(send_changes(page, sender));
    let stream = ReplyBody::Stream("text/event-stream".into(), content);
    Ok(Reply { body: stream, ..Reply::empty() }.with_header("cache-control", "no-store"))
}

/// Subscribes to the page at `path`, which is rendered as long as it has subscribers.
fn subscribe(cx: AgentContext, live: Arc<LivePages>, path: String) -> Result<watch::Receiver<RenderedPage>, ApiError> {
    let key = (path, cx.authorizer.secret().to_owned());
    let mut pages = live.followed.lock();
    if let Some(sender) = pages.get(&key) {
        return Ok(sender.subscribe());
    }
    if pages.len() >= MAX_PAGES {
        return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many different pages are open"));
    }
    let (sender, page) = watch::channel(RenderedPage::default());
    let sender = Arc::new(sender);
    pages.insert(key.clone(), sender.clone());
    tasks::spawn(keep_rendering(cx, live.clone(), key, sender));
    Ok(page)
}

/// Renders the page again when its data may have changed, until it has no subscribers.
async fn keep_rendering(
    cx: AgentContext,
    live: Arc<LivePages>,
    key: PageKey,
    sender: Arc<watch::Sender<RenderedPage>>,
) {
    let catalog = Arc::clone(cx.api.agent.catalog());
    loop {
        let applied_index = catalog.load().applied_index();
        let started = Instant::now();
        let rendered = render_main(&cx, &key.0).await;
        let pages = u32::try_from(live.followed.lock().len()).unwrap_or(u32::MAX);
        let pause = MIN_RENDER_INTERVAL.max(started.elapsed().saturating_mul(CPU_SHARE).saturating_mul(pages));
        sender.send_if_modified(|page| {
            let next = match rendered {
                Ok(html) => RenderedPage { pieces: Arc::new(split_html(&html)), error: None },
                Err(error) => RenderedPage { pieces: page.pieces.clone(), error: Some(error) },
            };
            let differs = next.pieces != page.pieces || next.error != page.error;
            if differs {
                *page = next;
            }
            differs
        });
        let change = async {
            tokio::time::sleep(pause).await;
            let _ = tokio::time::timeout(MAX_RENDER_INTERVAL, catalog.wait_for_index(applied_index + 1)).await;
        };
        tokio::select! {
            () = change => {}
            () = cx.shutdown.cancelled() => break,
            () = sender.closed() => {
                // With the lock held, nobody can subscribe.
                let mut pages = live.followed.lock();
                if sender.receiver_count() == 0 {
                    pages.remove(&key);
                    return;
                }
            }
        }
    }
    live.followed.lock().remove(&key);
}

/// Renders the page and returns the content of `<main>`.
async fn render_main(cx: &AgentContext, path: &str) -> Result<String, String> {
    let outcome = cx.ask_this_agent(path).await;
    // Whoever may no longer see the page gets the refusal in its place.
    let reply = explain_refusal(&cx.options, cx.api.agent.own_datacenter(), path, outcome);
    let reply = reply.map_err(|failure| failure.message)?;
    // It leads to the page of what this agent knows by itself.
    if reply.status == StatusCode::TEMPORARY_REDIRECT {
        return Err("this agent reaches no server; \"This agent\" shows its cache".to_owned());
    }
    let html = reply.body.collect().await.ok_or("the page is incomplete")?;
    let html = String::from_utf8_lossy(&html);
    let main = html.split_once("<main id=\"main\">").and_then(|(_, rest)| rest.rsplit_once("</main>"));
    main.map(|(main, _)| main.to_owned()).ok_or_else(|| "the response is not a page".to_owned())
}

/// Sends the changes of a page to one window, until it is closed or the page is dropped.
async fn send_changes(mut page: watch::Receiver<RenderedPage>, window: mpsc::Sender<io::Result<Bytes>>) {
    let mut before: Arc<Vec<Box<str>>> = Arc::default();
    loop {
        let RenderedPage { pieces, error } = page.borrow_and_update().clone();
        let is_current = error.is_none();
        let event = match error {
            Some(error) => serde_json::to_string(&error),
            None => serde_json::to_string(&diff(&before, &pieces)),
        };
        if let Ok(event) = event
            && !(pieces.is_empty() && is_current)
        {
            if is_current {
                before = pieces;
            }
            if window.send(Ok(format!("data: {event}\n\n").into())).await.is_err() {
                return;
            }
        }
        tokio::select! {
            changed = page.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(HEARTBEAT) => {}
            () = window.closed() => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use usher_http::{Options, UiOptions};

    use super::*;

    #[test]
    fn only_pages_are_followed() {
        let options = |path: &str| Options {
            ui: UiOptions { path: Some(path.to_owned()), ..UiOptions::default() },
            ..Options::default()
        };
        assert!(is_ui_view(&options("/ui/"), "/ui/dc1/services?filter=x"));
        assert!(is_ui_view(&options("/tools/"), "/tools/names"));
        for path in ["", "/v1/kv/secret", "/ui/live?path=/ui/live", "/ui/assets/style.css", "/tools/x"] {
            assert!(!is_ui_view(&options("/ui/"), path), "{path}");
        }
    }
}
