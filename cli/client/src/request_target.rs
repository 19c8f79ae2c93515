//! Path and query of a request, escaped. Pure.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// All but the unreserved characters (RFC 3986 section 2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Target of a request: a path and a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestTarget {
    path: String,
    query: String,
    may_be_missing: bool,
}

impl RequestTarget {
    /// A request for `path`, such as `/v1/catalog/nodes`.
    pub fn new(path: impl Into<String>) -> Self {
        Self { path: path.into(), query: String::new(), may_be_missing: false }
    }

    /// Appends a segment to the path, escaped.
    pub fn segment(mut self, name: &str) -> Self {
        self.path.push('/');
        escape_part(name, &mut self.path);
        self
    }

    /// Appends a key of the key-value store to the path. Its slashes separate segments, as with Consul's clients,
    /// because some proxies refuse escaped slashes. Of two adjacent slashes the second is escaped, because the path
    /// could be changed otherwise.
    pub fn key(mut self, key: &str) -> Self {
        self.path.push('/');
        for (index, part) in key.split('/').enumerate() {
            if index > 0 {
                self.path.push_str(if self.path.ends_with('/') { "%2F" } else { "/" });
            }
            escape_part(part, &mut self.path);
        }
        self
    }

    /// Accepts a missing target: a response with status 404 and no text counts as `null`.
    pub fn allow_missing(mut self) -> Self {
        self.may_be_missing = true;
        self
    }

    /// Whether the target may be missing.
    pub fn may_be_missing(&self) -> bool {
        self.may_be_missing
    }

    /// Adds `key=value` to the query.
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.query.push(if self.query.is_empty() { '?' } else { '&' });
        escape(key, &mut self.query);
        self.query.push('=');
        escape(value, &mut self.query);
        self
    }

    /// Adds `key=value` to the query unless the value is empty.
    pub fn with_nonempty(self, key: &str, value: &str) -> Self {
        if value.is_empty() { self } else { self.with(key, value) }
    }

    /// Adds a parameter without a value to the query.
    pub fn with_flag(mut self, key: &str) -> Self {
        self.query.push(if self.query.is_empty() { '?' } else { '&' });
        escape(key, &mut self.query);
        self
    }

    /// Path and query together.
    pub fn target(&self) -> String {
        format!("{}{}", self.path, self.query)
    }
}

/// Escapes a segment of a path. `.` and `..` are escaped too, because they would change the path.
fn escape_part(text: &str, into: &mut String) {
    match text {
        "." | ".." => into.push_str(&"%2E".repeat(text.len())),
        text => escape(text, into),
    }
}

fn escape(text: &str, into: &mut String) {
    into.extend(utf8_percent_encode(text, ESCAPED));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes() {
        let request = RequestTarget::new("/v1/agent/service/deregister").segment("a/b ü?");
        assert_eq!(request.target(), "/v1/agent/service/deregister/a%2Fb%20%C3%BC%3F");
        let request =
            RequestTarget::new("/v1/x").with("filter", "a == \"b\"").with_nonempty("near", "").with_flag("stale");
        assert_eq!(request.target(), "/v1/x?filter=a%20%3D%3D%20%22b%22&stale");
        assert_eq!(RequestTarget::new("/v1/x").with_flag("stale").with("dc", "d").target(), "/v1/x?stale&dc=d");
        for (key, path) in [
            ("", "/v1/kv/"),
            ("a b/c%/", "/v1/kv/a%20b/c%25/"),
            ("a//b", "/v1/kv/a/%2Fb"),
            ("//a///b/", "/v1/kv/%2F/a/%2F/b/"),
            ("a/../b.", "/v1/kv/a/%2E%2E/b."),
        ] {
            assert_eq!(RequestTarget::new("/v1/kv").key(key).target(), path);
        }
        assert_eq!(RequestTarget::new("/v1/x").segment("..").target(), "/v1/x/%2E%2E");
    }
}
