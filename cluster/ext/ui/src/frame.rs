//! The frame of all pages: head, navigation, warnings about the whole page, and links.

use std::time::Duration;

use http::StatusCode;
use maud::{DOCTYPE, Html, html};
use usher_gossip::membership::Member;
use usher_http::reply::Reply;
use usher_model::{TagKey, permission::PermissionDenied};
use usher_raft::Leadership;

use super::{
    page_paths::{segment, segment_parts},
    time,
};

/// Content security policy: only resources of this agent, no inline scripts, and no embedding in other sites.
const POLICY: &str = "default-src 'none'; script-src 'self'; connect-src 'self'; style-src 'self'; img-src data:; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The icon of the browser's tab, and the mark in the header.
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 24 24'%3E\
    %3Crect width='24' height='24' rx='6' fill='%233b5bdb'/%3E%3Cpath d='M7.5 7v6a4.5 4.5 0 0 0 9 0V7' fill='none' \
    stroke='white' stroke-width='2.6' stroke-linecap='round'/%3E%3C/svg%3E";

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

/// The sections of the UI.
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
    Acls,
    Agent,
    Login,
    None,
}

/// The context of a page: its datacenter, its path, and how current it is.
pub(super) struct Site<'a> {
    root_path: &'a str,
    datacenter: &'a str,
    /// The other datacenters.
    others: Vec<String>,
    /// Whether the agent that the browser talks to is in one of those.
    pub(super) is_remote: bool,
    /// Set if there is no leader.
    leaderless: Option<Leadership>,
    /// Whether the leader suspects a network partition, and so does not mark unreachable hosts as failed.
    is_held_back: bool,
    /// Label of the link to the login; `None` for no link.
    user: Option<String>,
    /// Whether to say that more is shown after a login.
    has_login_notice: bool,
    /// The agent that the browser talks to; `None` if the caller may not read its node.
    serving_agent: Option<&'a str>,
    /// The agent that renders the page, and its version; `None` if the caller may not read its node.
    renderer: Option<(&'a str, &'a str)>,
}

impl<'a> Site<'a> {
    pub(super) fn new(root_path: &'a str, datacenter: &'a str) -> Self {
        Self {
            root_path,
            datacenter,
            others: Vec::new(),
            is_remote: false,
            leaderless: None,
            is_held_back: false,
            user: None,
            has_login_notice: false,
            serving_agent: None,
            renderer: None,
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

    /// Names the agent that the browser talks to, and the one that renders the page with its version.
    pub(super) fn with_agents(self, serving_agent: Option<&'a str>, renderer: Option<(&'a str, &'a str)>) -> Self {
        Self { serving_agent, renderer, ..self }
    }

    /// Adds links to other datacenters.
    pub(super) fn with_datacenters(self, others: Vec<String>, is_remote: bool) -> Self {
        Self { others, is_remote, ..self }
    }

    /// The path to an object of this datacenter. Each part is encoded, so it may contain slashes.
    pub(super) fn link(&self, parts: &[&str]) -> String {
        let mut path = String::with_capacity(64);
        path.push_str(self.root_path);
        path.extend(segment_parts(self.datacenter));
        for part in parts {
            path.push('/');
            path.extend(segment_parts(part));
        }
        path
    }

    /// The path to the explanation of a DNS name.
    pub(super) fn link_to_name(&self, name: &str, kind: &str) -> String {
        format!("{}names?name={}&type={kind}", self.root_path, segment(name))
    }

    /// The DNS name of a `service` or a `query`.
    pub(super) fn dns_name(&self, name: &str, kind: &str, domain: &str) -> String {
        match self.datacenter_in_names() {
            None => format!("{name}.{kind}.{domain}"),
            Some(datacenter) => format!("{name}.{kind}.{datacenter}.{domain}"),
        }
    }

    /// DNS names have the datacenter if there are several, since the browser's agent may be in another one.
    pub(super) fn datacenter_in_names(&self) -> Option<&str> {
        (!self.others.is_empty()).then(|| self.datacenter())
    }

    /// The datacenter of the page.
    pub(super) fn datacenter(&self) -> &str {
        self.datacenter
    }

    /// Renders a whole page.
    pub(super) fn page(&self, section: UiSection, title: &str, content: &Html) -> Reply {
        self.page_with(section, title, &html! {}, content)
    }

    /// Renders a whole page that has more in the line of its title.
    pub(super) fn page_with(&self, section: UiSection, title: &str, beside_title: &Html, content: &Html) -> Reply {
        let page = html! {
            (DOCTYPE)
            html lang="en" data-at=(self.root_path) data-still[section == UiSection::Login] {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (title) " – " (self.datacenter) " – Usher" }
                    link rel="stylesheet" href={ (self.root_path) "assets/style.css?" (STYLE_VERSION) };
                    link rel="icon" href=(ICON);
                    script type="module" src={ (self.root_path) "assets/page.js?" (SCRIPT_VERSION) } {}
                }
                body {
                    a.skip href="#main" { "Skip to the content" }
                    (self.header(section))
                    p.notice.warning #state role="status" hidden {}
                    p #done role="status" hidden {}
                    main #main {
                        (self.warnings())
                        div.title { h1 { (title) } (beside_title) }
                        @if self.has_login_notice && section != UiSection::Login {
                            div.notice.login {
                                p { "You are not logged in, so this page shows only what the anonymous token may read." }
                                (self.login_form())
                            }
                        }
                        (content)
                    }
                    @if let Some((node, version)) = self.renderer { footer { "Rendered by Usher " (version) " on " (node) } }
                }
            }
        };
        Reply::text("text/html; charset=utf-8", page.into_string())
            .with_header("content-security-policy", POLICY)
            .with_header("x-content-type-options", "nosniff")
            // The Back button must not show what an ended login could read.
            .with_header("cache-control", "no-store")
            // With `no-referrer`, a browser sends `Origin: null` for the page's own forms.
            .with_header("referrer-policy", "same-origin")
    }

    pub(super) fn login_form(&self) -> Html {
        html! {
            form method="post" action={ (self.root_path) "login" } {
                label { "Secret of a token " input type="password" name="token" autocomplete="current-password" required; }
                button.primary { "Log in" }
            }
        }
    }

    fn header(&self, section: UiSection) -> Html {
        let own = |page: &str| format!("{}{page}", self.root_path);
        let entry = |name: &str, to: String, its: UiSection| {
            html! { li { a href=(to) aria-current=[(its == section).then_some("page")] { (name) } } }
        };
        html! {
            header {
                div.bar {
                    a.brand href=(self.root_path) { img src=(ICON) alt="" width="24" height="24"; "Usher" }
                    span.datacenter title="Datacenter" { (self.datacenter) }
                    @for other in &self.others { a.datacenter href={ (own(&segment(other))) "/services" } { (other) } }
                    span.serving {
                        span #live hidden { "Live" }
                        @if let Some(agent) = self.serving_agent { span { "Agent " b { (agent) } } }
                        @if let Some(user) = &self.user { a href=(own("login")) { (user) } }
                    }
                }
                nav aria-label="Pages" {
                    ul {
                        (entry("Services", self.link(&["services"]), UiSection::Services))
                        (entry("Nodes", self.link(&["nodes"]), UiSection::Nodes))
                        (entry("Names", own("names"), UiSection::Names))
                        (entry("Cluster", self.link(&["overview"]), UiSection::Overview))
                        (entry("Keys", self.link(&["kv"]), UiSection::Keys))
                        (entry("Sessions", self.link(&["sessions"]), UiSection::Sessions))
                        (entry("Prepared queries", self.link(&["queries"]), UiSection::Queries))
                        @if self.user.is_some() { (entry("Tokens", self.link(&["acls"]), UiSection::Acls)) }
                    }
                    ul aria-label="Pages of this agent" {
                        (entry("This agent", own("agent"), UiSection::Agent))
                        (entry("Forwards", own("forwards"), UiSection::Forwards))
                        (entry("Events", own("events"), UiSection::Events))
                    }
                }
            }
        }
    }

    /// Warnings that the whole page may be stale.
    fn warnings(&self) -> Html {
        html! {
            @if let Some(leaderless) = self.leaderless { (out_of_date(leaderless.last_contact)) }
            @if self.is_held_back {
                p.notice.warning role="status" {
                    "Nearly all hosts became unreachable at once, which suggests a network partition. The leader "
                    "holds back: it marks none of them as failed, and DNS keeps returning their instances. Remove "
                    "hosts that are really gone with " code { "usher force-leave" } "."
                }
            }
        }
    }

    /// The text in place of an empty list, from which access control may have removed entries.
    pub(super) fn none_readable(&self, things: &str) -> Html {
        html! { p.empty { "There are no " (things) @if self.user.is_some() { " that this token may read" } "." } }
    }

    /// Renders a 403 page with the reason that the API gives.
    pub(super) fn not_allowed(&self, reason: &str) -> Reply {
        let content = html! { p.notice.warning { (PermissionDenied::for_people(reason.trim_end())) "." } };
        self.page(UiSection::None, "Not allowed", &content).with_status(StatusCode::FORBIDDEN)
    }

    /// Renders the 404 page of a datacenter that is unknown or does not respond.
    pub(super) fn unreachable(&self, text: &str) -> Reply {
        let content = html! { p.notice.critical data-behind { (text) } };
        self.page(UiSection::None, "Datacenter not reachable", &content).with_status(StatusCode::NOT_FOUND)
    }

    /// Renders a 404 page with this text.
    pub(super) fn not_found(&self, text: &str) -> Reply {
        self.page(UiSection::None, "Not found", &html! { p.notice { (text) } }).with_status(StatusCode::NOT_FOUND)
    }
}

fn out_of_date(since: Option<Duration>) -> Html {
    let since = since.filter(|since| since.as_secs() > 0).map(|since| format!(" for {}", time::exact_words(since)));
    html! {
        p.notice.critical role="status" data-behind {
            "The servers have had no leader" (since.unwrap_or_default()) ": writes fail, and this page may be stale."
        }
    }
}

/// An agent's version of Usher.
pub(super) fn version(member: &Member) -> &str {
    member.tags.get(TagKey::Build).and_then(usher_gossip::membership::usher_version).unwrap_or_default()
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
}
