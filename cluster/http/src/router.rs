//! Finds the route for a path.
//!
//! Pure. As in Go's server, which Consul's clients know, a pattern that ends in a slash matches everything below it,
//! the longest match wins, and paths are cleaned first (`//` and `..` cause a redirect). Percent-encoded characters are
//! not cleaned: they belong to the names between the slashes, so that any name can be requested.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use crate::{params, route::Route};

/// The routes of an agent.
#[derive(Default)]
pub struct Router {
    /// The routes of each pattern, by the length of that. Few patterns have the same, and comparing is faster than hashing.
    by_length: Vec<Vec<Vec<Arc<Route>>>>,
}

impl Router {
    pub fn new(routes: impl IntoIterator<Item = Route>) -> Self {
        let mut by_pattern: BTreeMap<&str, Vec<Arc<Route>>> = BTreeMap::new();
        for route in routes {
            by_pattern.entry(route.pattern).or_default().push(Arc::new(route));
        }
        let longest = by_pattern.keys().map(|pattern| pattern.len()).max().unwrap_or(0);
        let of_length = |length| by_pattern.iter().filter(move |(pattern, _)| pattern.len() == length);
        let by_length = (0..=longest).map(|length| of_length(length).map(|(_, routes)| routes.clone()).collect());
        Self { by_length: by_length.collect() }
    }

    pub fn routes(&self) -> impl Iterator<Item = &Route> {
        self.by_length.iter().flatten().flatten().map(AsRef::as_ref)
    }

    /// The route with the same path as `route` and this method.
    pub fn for_method(&self, route: &Route, method: &str) -> Option<&Arc<Route>> {
        self.with_pattern(route.pattern).iter().find(|route| route.method == method)
    }

    /// All methods of a route's path.
    pub fn methods(&self, route: &Route) -> Vec<&'static str> {
        self.with_pattern(route.pattern).iter().map(|route| route.method).collect()
    }

    fn with_pattern(&self, pattern: &str) -> &[Arc<Route>] {
        let mut candidates = self.by_length.get(pattern.len()).into_iter().flatten();
        candidates.find(|routes| routes.first().is_some_and(|it| it.pattern == pattern)).map_or(&[], Vec::as_slice)
    }

    /// Looks up an encoded path for a request with this method.
    pub fn find<'a>(&self, path: &'a str, method: &str) -> RouteMatch<'_, 'a> {
        let may_be_unclean =
            !path.starts_with('/') || path.as_bytes().array_windows().any(|pair| matches!(pair, b"//" | b"/."));
        if let Some(cleaned) = may_be_unclean.then(|| clean(path)).filter(|cleaned| cleaned != path) {
            return RouteMatch::Redirect(cleaned);
        }
        if let Some((route, tail)) = self.longest_match(path, method) {
            return RouteMatch::Route(route, tail);
        }
        let below = format!("{path}/");
        if !self.with_pattern(&below).is_empty() {
            return RouteMatch::Redirect(below);
        }
        RouteMatch::NotFound
    }

    /// Returns the route with the longest pattern that matches a clean path, and the decoded rest.
    fn longest_match<'a>(&self, path: &'a str, method: &str) -> Option<(&Route, Cow<'a, str>)> {
        if !path.contains('%') {
            return self.match_text(path).map(|(route, rest)| (route, Cow::Borrowed(rest)));
        }
        let parts: Vec<Cow<'_, str>> = path.split('/').map(params::decode_path).collect::<Option<_>>()?;
        let matching = self.routes().filter_map(|route| Some((route, strip_pattern_segments(&parts, route.pattern)?)));
        let by_parts = matching.max_by_key(|(route, _)| route.pattern.len());
        if by_parts.as_ref().is_some_and(|(route, _)| self.for_method(route, method).is_some()) {
            return by_parts.map(|(route, rest)| (route, Cow::Owned(rest)));
        }
        // Some clients escape the slashes of the pattern, too.
        let whole = parts.join("/");
        let by_text = self.match_text(&whole).map(|(route, rest)| (route, rest.to_owned()));
        let accepts_method = by_text.as_ref().is_some_and(|(route, _)| self.for_method(route, method).is_some());
        let found = if accepts_method { by_text } else { by_parts.or(by_text) };
        found.map(|(route, rest)| (route, Cow::Owned(rest)))
    }

    /// Returns the route with the longest pattern that is the whole path or its start up to a slash, and the rest.
    fn match_text<'a>(&self, path: &'a str) -> Option<(&Route, &'a str)> {
        // The longest pattern bounds the look-up in a path with many slashes.
        let starts =
            path.get(..path.floor_char_boundary(self.by_length.len()))?.rmatch_indices('/').map(|(at, _)| at + 1);
        std::iter::once(path.len()).chain(starts).find_map(|length| {
            let (pattern, rest) = path.split_at_checked(length)?;
            Some((&**self.with_pattern(pattern).last()?, rest))
        })
    }
}

/// Result of a look-up.
pub enum RouteMatch<'r, 'a> {
    /// A route, and the decoded part of the path after its pattern.
    Route(&'r Route, Cow<'a, str>),
    /// A redirect to the canonical spelling of the path.
    Redirect(String),
    NotFound,
}

/// The part after the pattern of a path that was split at its slashes and then decoded. `None` if the pattern does not
/// match; without a final slash it must match the whole path.
fn strip_pattern_segments(parts: &[Cow<'_, str>], pattern: &str) -> Option<String> {
    let (fixed, has_rest) = pattern.strip_suffix('/').map_or((pattern, false), |fixed| (fixed, true));
    let mut rest = parts.iter();
    fixed.split('/').all(|part| rest.next().is_some_and(|it| it == part)).then_some(())?;
    let rest = rest.as_slice();
    (has_rest != rest.is_empty()).then(|| rest.join("/"))
}

/// Removes empty, `.` and `..` segments from a path. A final slash stays.
fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let mut cleaned = format!("/{}", parts.join("/"));
    if path.ends_with('/') && cleaned != "/" {
        cleaned.push('/');
    }
    cleaned
}
