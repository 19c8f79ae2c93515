//! Common parts of all pages: head, navigation, links, tables, and the display of health.

use std::time::Duration;

use http::StatusCode;
use maud::{DOCTYPE, Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use usher_gossip::membership::Member;
use usher_model::{Check, HealthStatus};
use usher_raft::Leadership;

use crate::handler::reply::Reply;

/// Content security policy: only resources of this agent, no inline scripts, and no embedding in other sites.
const POLICY: &str = "default-src 'none'; script-src 'self'; connect-src 'self'; style-src 'self'; img-src data:; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The style sheet.
pub(super) const STYLE: &str = include_str!("style.css");
/// The script.
pub(super) const SCRIPT: &str = include_str!("page.js");
/// Parts of the assets' URLs. Browsers keep the assets for a while, but must not use those of another version.
const STYLE_VERSION: u32 = fingerprint(STYLE);
const SCRIPT_VERSION: u32 = fingerprint(SCRIPT);

/// The FNV-1a hash of a text.
const fn fingerprint(text: &str) -> u32 {
    let mut rest = text.as_bytes();
    let mut hash: u32 = 0x811c_9dc5;
    while let [first, others @ ..] = rest {
        hash = (hash ^ *first as u32).wrapping_mul(0x0100_0193);
        rest = others;
    }
    hash
}

/// The sections of the web page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UiSection {
    Services,
    Nodes,
    Keys,
    Names,
    Queries,
    Sessions,
    Events,
    Forwards,
    Overview,
    Login,
    None,
}

/// The context of a page: its datacenter, its path, and how current it is.
pub(super) struct Site<'a> {
    root_path: &'a str,
    datacenter: &'a str,
    /// The other datacenters.
    others: Vec<String>,
    /// Set if there is no leader.
    leaderless: Option<Leadership>,
    /// Whether the leader leaves silent hosts unmarked.
    is_held_back: bool,
    /// Label of the link to the login; `None` for no link.
    user: Option<String>,
    /// Whether to say that more is shown after a login.
    has_login_notice: bool,
}

impl<'a> Site<'a> {
    pub(super) fn new(root_path: &'a str, datacenter: &'a str) -> Self {
        Self {
            root_path,
            datacenter,
            others: Vec::new(),
            leaderless: None,
            is_held_back: false,
            user: None,
            has_login_notice: false,
        }
    }

    /// Warns that the page may be out of date, if there is no leader.
    pub(super) fn with_leadership(self, leadership: Leadership) -> Self {
        Self { leaderless: (!leadership.is_known).then_some(leadership), ..self }
    }

    /// Warns that dead hosts may be shown as healthy, if the leader holds back.
    pub(super) fn with_hold_back(self, is_held_back: bool) -> Self {
        Self { is_held_back, ..self }
    }

    /// Sets the label of the link to the login.
    pub(super) fn with_user(self, user: Option<String>) -> Self {
        Self { user, ..self }
    }

    /// Sets whether the page says that more is shown after a login.
    pub(super) fn with_login_notice(self, has_login_notice: bool) -> Self {
        Self { has_login_notice, ..self }
    }

    /// Adds links to other datacenters.
    pub(super) fn with_datacenters(self, others: Vec<String>) -> Self {
        Self { others, ..self }
    }

    /// The path to an object of this datacenter. Each part is encoded, so it may contain slashes.
    pub(super) fn link(&self, parts: &[&str]) -> String {
        let mut path = format!("{}{}", self.root_path, encoded(self.datacenter));
        for part in parts {
            path.push('/');
            path.push_str(&encoded(part));
        }
        path
    }

    /// The path to the explanation of a DNS name.
    pub(super) fn link_to_name(&self, name: &str, kind: &str) -> String {
        format!("{}names?name={}&type={kind}", self.root_path, encoded(name))
    }

    /// The datacenter of the page.
    pub(super) fn datacenter(&self) -> &str {
        self.datacenter
    }

    /// Renders a whole page.
    pub(super) fn page(&self, section: UiSection, title: &str, content: &Markup) -> Reply {
        let entry = |name: &str, to: String, its: UiSection| {
            html! { li { a href=(to) aria-current=[(its == section).then_some("page")] { (name) } } }
        };
        let page = html! {
            (DOCTYPE)
            html lang="en" data-at=(self.root_path) data-still[section == UiSection::Login] {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (title) " – Usher" }
                    link rel="stylesheet" href={ (self.root_path) "assets/style.css?" (STYLE_VERSION) };
                    link rel="icon" href="data:,";
                    script type="module" src={ (self.root_path) "assets/page.js?" (SCRIPT_VERSION) } {}
                }
                body {
                    a.skip href="#main" { "Skip to the content" }
                    header {
                        p.brand {
                            a href=(self.root_path) { "Usher" } " " span { (self.datacenter) }
                            @for other in &self.others {
                                " " a.other href={ (self.root_path) (encoded(other)) "/services" } { (other) }
                            }
                        }
                        nav aria-label="Pages" {
                            ul {
                                (entry("Services", self.link(&["services"]), UiSection::Services))
                                (entry("Nodes", self.link(&["nodes"]), UiSection::Nodes))
                                (entry("Keys", self.link(&["kv"]), UiSection::Keys))
                                (entry("Names", format!("{}names", self.root_path), UiSection::Names))
                                (entry("Queries", self.link(&["queries"]), UiSection::Queries))
                                (entry("Sessions", self.link(&["sessions"]), UiSection::Sessions))
                                (entry("Events", format!("{}events", self.root_path), UiSection::Events))
                                (entry("Forwards", format!("{}forwards", self.root_path), UiSection::Forwards))
                                (entry("Cluster", self.link(&["overview"]), UiSection::Overview))
                                @if let Some(user) = &self.user { (entry(user, format!("{}login", self.root_path), UiSection::Login)) }
                            }
                        }
                    }
                    p.warning #state role="status" hidden {}
                    p #done role="status" hidden {}
                    main #main {
                        @if let Some(leaderless) = self.leaderless { (out_of_date(leaderless.last_contact)) }
                        @if self.is_held_back {
                            p.warning role="status" {
                                "Nearly all hosts have fallen silent at once, so the servers may be cut off from them. The leader "
                                "holds back: it marks none of them as failed, and DNS goes on returning their instances. Remove "
                                "hosts that are really gone with " code { "usher force-leave" } "."
                            }
                        }
                        h1 { (title) }
                        @if self.has_login_notice && section != UiSection::Login {
                            p role="note" {
                                "Access control is enabled, and this page shows only what is public. "
                                a href={ (self.root_path) "login" } { "Log in" } " with a token to see more."
                            }
                        }
                        (content)
                    }
                }
            }
        };
        Reply::text("text/html; charset=utf-8", page.into_string())
            .with_header("content-security-policy", POLICY)
            .with_header("x-content-type-options", "nosniff")
            .with_header("referrer-policy", "no-referrer")
    }

    /// Renders a 404 page with this text.
    pub(super) fn not_found(&self, text: &str) -> Reply {
        self.page(UiSection::None, "Not found", &html! { p { (text) } }).with_status(StatusCode::NOT_FOUND)
    }
}

fn out_of_date(since: Option<Duration>) -> Markup {
    let since = since.map_or_else(String::new, |since| format!(" for {} s", since.as_secs()));
    html! { p.warning role="status" { "The servers have no leader" (since) ": this page may be out of date." } }
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Buttons for actions on an instance, or on a node if `id` is empty. The script shows them, with `effect` as the
/// warning.
pub(super) fn action_buttons(node: &str, [service, id]: [&str; 2], in_maintenance: bool, effect: &str) -> Markup {
    html! {
        form.orders hidden data-node=(node) data-service=(service) data-id=(id) data-effect=(effect) {
            @if in_maintenance {
                button name="do" value="resume" { "End maintenance" }
            } @else {
                button name="do" value="maintain" { "Maintenance" }
            }
            @if !id.is_empty() { button name="do" value="remove" { "Remove" } }
        }
    }
}

/// An agent's version, without the rest of its `build` tag.
pub(super) fn version(member: &Member) -> &str {
    member.tags.get("build").and_then(|build| build.split(':').next()).unwrap_or_default()
}

/// A status as a coloured word.
pub(super) fn status(text: &str) -> Markup {
    let kind = match text {
        "passing" | "alive" | "healthy" | "ready" => "passing",
        "warning" | "maintenance" | "draining" | "leaving" => "warning",
        "critical" | "failed" | "not healthy" | "refusing" => "critical",
        _ => "other",
    };
    html! { span class={ "status " (kind) } { (text) } }
}

/// A form that selects the entries of a list by `?status=`.
pub(super) fn status_form(selected: &str, statuses: &[&str]) -> Markup {
    html! {
        form role="search" data-keep {
            label {
                "State "
                select name="status" {
                    option value="" selected[selected.is_empty()] { "any" }
                    @for status in statuses { option selected[*status == selected] { (status) } }
                }
            }
            button { "Show" }
        }
    }
}

/// A list of checks with their output.
pub(super) fn checks<'c>(checks: impl Iterator<Item = &'c Check>) -> Markup {
    html! {
        ul.checks {
            @for check in checks {
                li {
                    (status(check.status.as_str())) " "
                    b { @if check.name.is_empty() { (check.id) } @else { (check.name) } }
                    @if !check.notes.is_empty() { " " span.quiet { (check.notes) } }
                    @if !check.output.trim().is_empty() { pre { (check.output.trim_end()) } }
                }
            }
        }
    }
}

/// The worst status of the checks.
pub(super) fn worst<'c>(checks: impl Iterator<Item = &'c Check>) -> &'static str {
    checks.fold("passing", |worst, check| match (&check.status, worst) {
        (HealthStatus::Critical, _) | (_, "critical") => "critical",
        (HealthStatus::Warning, _) | (_, "warning") => "warning",
        _ => worst,
    })
}

/// Tags in one line.
pub(super) fn tags<T: AsRef<str>>(tags: &[T]) -> Markup {
    html! { @for tag in tags { span.tag { (tag.as_ref()) } " " } }
}

/// A titled list of names and values; nothing if it is empty.
pub(super) fn pairs<'p>(title: &str, pairs: impl Iterator<Item = (&'p String, &'p String)>) -> Markup {
    let mut pairs = pairs.peekable();
    html! {
        @if pairs.peek().is_some() {
            h2 { (title) }
            dl { @for (name, value) in pairs { dt { (name) } dd { (value) } } }
        }
    }
}

/// A table that scrolls on its own in a narrow window.
pub(super) fn table(label: &str, head: &Markup, rows: &Markup) -> Markup {
    html! {
        div.table role="region" aria-label=(label) tabindex="0" {
            table { thead { tr { (head) } } tbody { (rows) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_one_part_of_a_path() {
        let site = Site::new("/ui/", "dc1");
        assert_eq!(site.link(&["services", "a/b?<c>"]), "/ui/dc1/services/a%2Fb%3F%3Cc%3E");
        assert_eq!(site.link_to_name("web.service.consul", "SRV"), "/ui/names?name=web%2Eservice%2Econsul&type=SRV");
    }

    #[test]
    fn the_worst_counts() {
        let check = |status: &str| Check { status: status.into(), ..Check::default() };
        let worst = |all: &[&str]| worst(all.iter().map(|status| check(status)).collect::<Vec<_>>().iter());
        assert_eq!((worst(&[]), worst(&["passing", "mine"])), ("passing", "passing"));
        assert_eq!((worst(&["warning", "passing"]), worst(&["critical", "warning"])), ("warning", "critical"));
    }
}
