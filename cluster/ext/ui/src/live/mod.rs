//! `GET /ui/live?path=PATH`: streams the changes of a page to the script that shows it.
//!
//! ```text
//!   catalog changes ─► render the page once for all its windows ─► split into pieces ─► send each window a diff
//! ```
//!
//! The page comes from the same handler as without the script, which checks the token each time. A stream ends with its login.
//! It always says when the page is behind, and the script does so if the stream falls silent.

mod pace;
mod page_diff;

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use http::StatusCode;
use serde::Serialize;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply, ReplyBody},
    web_pages::WebPages as _,
};
use usher_platform::tasks;

use self::{
    pace::RenderPace,
    page_diff::{DiffPart, diff, split_html},
};
use super::{Logins, RENDER_TIME_HEADER, explain_refusal, is_ui_view};
use crate::live_pages::{LivePages, PageKey, RenderedPage};

/// Maximum wait for a change of the catalog. A page also shows data that this agent's catalog does not have.
const MAX_WAIT_FOR_CHANGE: Duration = Duration::from_secs(3);
/// Time after which a render that has not ended means that the page is behind.
const LATE: Duration = Duration::from_secs(3);
/// Further time after which it is abandoned, so that the next one can go to another server.
const ABANDONED: Duration = Duration::from_secs(7);
/// Interval of messages to a window while nothing changes. The script expects one within three times this.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// Limit of distinct pages; further ones get 429.
const MAX_PAGES: usize = 500;
/// Events buffered for one window.
const EVENT_QUEUE_SIZE: usize = 4;

const NO_RESPONSE: &str = "the servers do not respond";

/// `GET /ui/live?path=PATH`.
pub(crate) async fn stream_changes(
    cx: AgentContext,
    live: Arc<LivePages>,
    logins: Arc<Logins>,
) -> Result<Reply, ApiError> {
    let path = cx.params.value("path").to_owned();
    if !is_ui_view(&cx.options, &path) {
        return Err(ApiError::bad_request("path is not that of a page"));
    }
    let login = cx.login.clone();
    let has_access = move || login.is_empty() || !logins.token(&login).is_empty();
    let page = subscribe(cx, live, path)?;
    let (sender, content) = mpsc::channel(EVENT_QUEUE_SIZE);
    tasks::spawn(send_changes(page, sender, has_access));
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
    let mut pace = RenderPace::default();
    loop {
        let applied_index = catalog.load().applied_index();
        let rendered = render_in_time(&cx, &key.0, &sender).await;
        let pages = live.followed.lock().len();
        match rendered {
            Ok((html, time)) => {
                pace.record(time);
                publish(&sender, Some(&html), pace.lag(pages));
            }
            Err(error) => publish(&sender, None, Some(&error)),
        }
        let change = async {
            let _ = tokio::join!(
                sleep(pace.pause(pages)),
                timeout(MAX_WAIT_FOR_CHANGE, catalog.wait_for_index(applied_index + 1))
            );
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

/// Tells the windows of a new version, if there is one, and why the page is behind, if it is.
fn publish(sender: &watch::Sender<RenderedPage>, html: Option<&str>, behind: Option<&str>) {
    sender.send_if_modified(|page| {
        let pieces = html.map(split_html).filter(|pieces| *pieces != *page.pieces);
        let differs = pieces.is_some() || behind != page.behind.as_deref();
        page.behind = behind.map(str::to_owned);
        if let Some(pieces) = pieces {
            page.pieces = Arc::new(pieces);
        }
        differs
    });
}

async fn render_in_time(
    cx: &AgentContext,
    path: &str,
    sender: &watch::Sender<RenderedPage>,
) -> Result<(String, Duration), String> {
    let mut rendering = pin!(render(cx, path));
    if let Ok(rendered) = timeout(LATE, &mut rendering).await {
        return rendered;
    }
    publish(sender, None, Some(NO_RESPONSE));
    timeout(ABANDONED, rendering).await.unwrap_or_else(|_| Err(NO_RESPONSE.to_owned()))
}

/// Renders the page. Returns it from its `<header>` to the end of its `<main>`, with the time that this has cost.
async fn render(cx: &AgentContext, path: &str) -> Result<(String, Duration), String> {
    let started = Instant::now();
    let outcome = cx.ask_this_agent(path).await;
    // Whoever may no longer see the page gets the refusal in its place.
    let reply = explain_refusal(&cx.options, cx.api.agent.own_datacenter(), path, outcome);
    let reply = reply.map_err(|failure| failure.message)?;
    // It leads to the page of what this agent knows by itself.
    if reply.status == StatusCode::TEMPORARY_REDIRECT {
        return Err("this agent reaches no server; \"This agent\" shows its cache".to_owned());
    }
    let reported = reply.headers.iter().find(|(name, _)| name == RENDER_TIME_HEADER);
    let time =
        reported.and_then(|(_, time)| time.parse().ok()).map_or_else(|| started.elapsed(), Duration::from_micros);
    let html = reply.body.collect().await.ok_or("the page is incomplete")?;
    let html = String::from_utf8_lossy(&html);
    let content = html.find("<header>").zip(html.rfind("</main>")).and_then(|(start, end)| html.get(start..end));
    Ok((content.ok_or("the response is not a page")?.to_owned(), time))
}

/// A message to a window.
#[derive(Serialize)]
struct LiveEvent<'p> {
    /// The new version, if there is one.
    parts: Option<Vec<DiffPart<'p>>>,
    /// The reason why the page is not current.
    behind: Option<&'p str>,
}

/// Sends the changes of a page to one window, until it is closed, its login ends, or the page is dropped.
async fn send_changes(
    mut page: watch::Receiver<RenderedPage>,
    window: mpsc::Sender<io::Result<Bytes>>,
    has_access: impl Fn() -> bool,
) {
    let send = async |event: LiveEvent<'_>| {
        let text = serde_json::to_string(&event).map(|event| format!("retry: 1000\ndata: {event}\n\n"));
        window.send(text.map(Bytes::from).map_err(io::Error::from)).await.is_ok()
    };
    let mut before: Arc<Vec<Box<str>>> = Arc::default();
    while has_access() {
        let RenderedPage { pieces, behind } = page.borrow_and_update().clone();
        let parts = (pieces != before).then(|| diff(&before, &pieces));
        let is_rendered = !pieces.is_empty() || behind.is_some();
        if is_rendered && !send(LiveEvent { parts, behind: behind.as_deref() }).await {
            return;
        }
        before = pieces;
        tokio::select! {
            changed = page.changed() => if changed.is_err() { return },
            () = sleep(HEARTBEAT) => {}
            () = window.closed() => return,
        }
    }
    // The browser connects again, with the login that it has now.
    send(LiveEvent { parts: Some(Vec::new()), behind: Some("the login has ended") }).await;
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
