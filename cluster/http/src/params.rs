//! Query parameters.
//!
//! Pure. Pairs keep their order, with percent-encoding and `+` decoded. A parameter may have no value (`?stale`), so
//! presence and value are separate methods; Consul's parameters need both.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::borrow::Cow;

use usher_syntax::values::go_bool;

/// Limit of pairs in a request; more are refused.
const MAX_PAIRS: usize = 1024;

/// Errors in a query string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParamError {
    /// A `%` without two hexadecimal digits after it.
    #[error("invalid encoding in the query parameter {0:?}")]
    Encoding(String),
    /// More than `MAX_PAIRS` parameters.
    #[error("more than {MAX_PAIRS} query parameters")]
    TooMany,
}

/// The parameters of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryParams(Vec<(String, String)>);

impl QueryParams {
    /// Parses a query string.
    pub fn parse(query: &str) -> Result<Self, ParamError> {
        let mut pairs = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            if pairs.len() == MAX_PAIRS {
                return Err(ParamError::TooMany);
            }
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decode = |text: &str| decode_query(text).ok_or_else(|| ParamError::Encoding(pair.to_owned()));
            pairs.push((decode(name)?, decode(value)?));
        }
        Ok(Self(pairs))
    }

    /// Whether the parameter is given, with or without a value.
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(key, _)| key == name)
    }

    /// The first value of the parameter; empty if there is none.
    pub fn value(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    /// The datacenter that the request names; empty if none. Newer clients send `datacenter` for `dc`.
    pub fn datacenter(&self) -> &str {
        match self.value("dc") {
            "" => self.value("datacenter"),
            name => name,
        }
    }

    /// All values of the parameter, in order.
    pub fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The parameters that decide what a read returns, without those that decide when and for whom.
    pub(crate) fn content_pairs(&self) -> impl Iterator<Item = &(String, String)> {
        const OTHERS: [&str; 10] =
            ["index", "hash", "wait", "token", "stale", "max_stale", "consistent", "leader", "cached", "pretty"];
        self.pairs().filter(|(name, _)| !OTHERS.contains(&name.as_str()))
    }

    /// All parameters, in order.
    pub fn pairs(&self) -> impl Iterator<Item = &(String, String)> {
        self.0.iter()
    }

    /// The parameters as a query string, sorted by name as Go writes them.
    pub fn encoded(&self) -> String {
        let mut pairs: Vec<&(String, String)> = self.0.iter().collect();
        pairs.sort_by_key(|(name, _)| name);
        let mut text = url::form_urlencoded::Serializer::new(String::new());
        text.extend_pairs(pairs);
        text.finish()
    }

    /// A boolean parameter: `Some(false)` if absent, `Some(true)` without a value, else the parsed value. `None` if
    /// that is no boolean.
    pub fn flag(&self, name: &str) -> Option<bool> {
        match self.value(name) {
            "" => Some(self.has(name)),
            value => go_bool(value),
        }
    }

    /// The `key:value` pairs of `?node-meta=`. Without a colon the value is empty.
    pub fn node_meta(&self) -> Vec<(String, String)> {
        self.all("node-meta")
            .map(|pair| pair.split_once(':').unwrap_or((pair, "")))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }
}

/// Decodes percent-encoding in a path; `None` if it is invalid or not UTF-8.
pub(crate) fn decode_path(text: &str) -> Option<Cow<'_, str>> {
    if !text.contains('%') {
        return Some(Cow::Borrowed(text));
    }
    String::from_utf8(decode_bytes(text.bytes())?).ok().map(Cow::Owned)
}

/// Like [`decode_path`], with `+` for a space. Invalid UTF-8 becomes U+FFFD, as in Go's JSON: applications truncate the
/// output they report at any byte.
fn decode_query(text: &str) -> Option<String> {
    let bytes = decode_bytes(text.bytes().map(|byte| if byte == b'+' { b' ' } else { byte }))?;
    Some(String::from_utf8_lossy_owned(bytes))
}

fn decode_bytes(mut rest: impl ExactSizeIterator<Item = u8>) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(rest.len());
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let (high, low) = (hex(rest.next()?)?, hex(rest.next()?)?);
        bytes.push(high << 4 | low);
    }
    Some(bytes)
}

fn hex(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok())
}

/// Percent-encodes the characters of a path that a `Location` header cannot hold. Existing escapes stay.
pub(crate) fn encode_path(path: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS
        .add(b' ')
        .add(b'"')
        .add(b'#')
        .add(b'<')
        .add(b'>')
        .add(b'?')
        .add(b'[')
        .add(b'\\')
        .add(b']')
        .add(b'^')
        .add(b'`')
        .add(b'{')
        .add(b'|')
        .add(b'}');
    utf8_percent_encode(path, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::{ParamError, QueryParams, decode_path, encode_path};

    #[test]
    fn values_and_presence() {
        let params =
            QueryParams::parse("stale&tag=a&tag=b%20c&wait=5s&note=x+y&node-meta=k:v:w&node-meta=k&=z").unwrap();
        assert!(params.has("stale"));
        assert!(!params.has("consistent"));
        assert_eq!(params.value("stale"), "");
        assert_eq!(params.value("wait"), "5s");
        assert_eq!(params.value("note"), "x y");
        assert_eq!(params.all("tag").collect::<Vec<_>>(), ["a", "b c"]);
        assert_eq!(params.node_meta(), [("k".to_owned(), "v:w".to_owned()), ("k".to_owned(), String::new())]);
    }

    #[test]
    fn switches() {
        for (query, expected) in [
            ("", Some(false)),
            ("passing", Some(true)),
            ("passing=", Some(true)),
            ("passing=1", Some(true)),
            ("passing=True", Some(true)),
            ("passing=0", Some(false)),
            ("passing=maybe", None),
        ] {
            assert_eq!(QueryParams::parse(query).unwrap().flag("passing"), expected, "{query:?}");
        }
    }

    #[test]
    fn broken_encoding_and_floods_are_refused() {
        assert_eq!(QueryParams::parse("a=%zz"), Err(ParamError::Encoding("a=%zz".to_owned())));
        assert_eq!(QueryParams::parse("a=%f"), Err(ParamError::Encoding("a=%f".to_owned())));
        assert_eq!(QueryParams::parse("a=x%ff").unwrap().value("a"), "x\u{fffd}", "what is no text is replaced");
        assert_eq!(QueryParams::parse(&"a&".repeat(2000)), Err(ParamError::TooMany));
    }

    #[test]
    fn paths() {
        assert_eq!(decode_path("/v1/kv/a%2Fb").as_deref(), Some("/v1/kv/a/b"));
        assert_eq!(decode_path("/a+b").as_deref(), Some("/a+b"));
        assert_eq!(decode_path("/%z1"), None);
        assert_eq!(decode_path("/%ff"), None);
        assert_eq!(encode_path("/v1/a b/ü%2F"), "/v1/a%20b/%C3%BC%2F");
    }

    #[test]
    fn a_location_keeps_its_escapes_and_begins_no_query() {
        assert_eq!(encode_path("/v1/kv/a%2Fb?c d"), "/v1/kv/a%2Fb%3Fc%20d");
    }
}
