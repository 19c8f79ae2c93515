//! The parameters of a provider: `key=value` pairs in the syntax of go-discover. Pure.
//!
//! Errors do not contain values, because they may be secrets.

use std::{collections::BTreeMap, path::PathBuf};

use usher_client::settings::EnvLookup;

use crate::cloud_api::{CloudApi, trusting_file};

/// Type of the addresses at which agents listen.
#[derive(Clone, Copy)]
pub(super) enum AddressType {
    Private,
    Public,
    PublicV6,
}

impl AddressType {
    /// The type in the argument `name`; private addresses if it is missing.
    pub(super) fn from_arg(args: &mut ProviderArgs, name: &str) -> Result<Self, String> {
        match args.take(name).as_deref() {
            None | Some("private_v4") => Ok(Self::Private),
            Some("public_v4") => Ok(Self::Public),
            Some("public_v6") => Ok(Self::PublicV6),
            Some("private_v6") => Err(format!(
                "{name} is \"private_v6\", but link-local addresses cannot be joined: use private_v4 or public_v6"
            )),
            Some(other) => Err(format!("{name} is {other:?}: expected private_v4, public_v4 or public_v6")),
        }
    }
}

/// The parameters that no provider has taken yet.
pub(super) struct ProviderArgs(BTreeMap<String, String>);

impl ProviderArgs {
    /// The API of the parameters `url` and `ca_file`, or else the one at `default_url`.
    pub(super) fn take_api(&mut self, default_url: &str) -> Result<CloudApi, String> {
        let api = CloudApi::at(self.take("url").as_deref().unwrap_or(default_url))?;
        Ok(api.with_tls(trusting_file(self.take("ca_file").map(PathBuf::from))))
    }

    /// Whether an entry has the parameter `provider`.
    pub(super) fn names_provider(entry: &str) -> bool {
        entry.match_indices("provider").any(|(at, name)| {
            let before = entry.get(..at).unwrap_or_default().trim_end_matches('"');
            let after = entry.get(at + name.len()..).unwrap_or_default().trim_start_matches('"');
            before.chars().next_back().is_none_or(char::is_whitespace) && after.trim_start().starts_with('=')
        })
    }

    /// Parses pairs that are separated by white space, which may also surround `=`. A value with white space is in quotes.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut args = BTreeMap::new();
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let (key, after) = split_key(rest).ok_or("a parameter has no value: expected key=value")?;
            // In `a= b=c` the first value is empty.
            let is_empty = after.starts_with(char::is_whitespace) && split_key(after.trim_start()).is_some();
            let value = if is_empty { Some((String::new(), after)) } else { split_value(after.trim_start()) };
            let (value, after) = value.ok_or_else(|| format!("the quotation mark of {key} is not closed"))?;
            args.insert(key.to_owned(), value);
            rest = after.trim_start();
        }
        Ok(Self(args))
    }

    /// Removes a parameter and returns its value. An empty one counts as missing.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name).filter(|value| !value.is_empty())
    }

    /// Like [`Self::take`], or else the first of these environment variables that is set.
    pub(super) fn take_or_variable(
        &mut self,
        name: &str,
        names: &[&str],
        environment: EnvLookup<'_>,
    ) -> Option<String> {
        self.take(name).or_else(|| names.iter().find_map(|variable| environment(variable)))
    }

    pub(super) fn take_required(&mut self, name: &str) -> Result<String, String> {
        self.take(name).ok_or_else(|| format!("{name} is missing"))
    }

    /// The name of a parameter that was not taken.
    pub(super) fn into_unknown(self) -> Option<String> {
        self.0.into_keys().next()
    }
}

/// The key at the start of a text, and what follows its `=`.
fn split_key(text: &str) -> Option<(&str, &str)> {
    let (key, after) = text.split_once('=')?;
    let key = key.trim_end();
    let key = key.strip_circumfix('"', '"').unwrap_or(key);
    let is_name = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
    is_name.then_some((key, after))
}

/// The value at the start of a text, and what follows it. `None` if a quotation mark is not closed.
fn split_value(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut is_quoted = false;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => value.extend(characters.next()),
            c if c.is_whitespace() && !is_quoted => break,
            c => value.push(c),
        }
    }
    (!is_quoted).then_some((value, characters.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_equals_signs_may_have_blanks() {
        for (text, expected) in [
            ("  a=\"b c\"  d=e\\f g=\"h\\\"i\" j=", "a:b c, d:e\\f, g:h\"i, j:"),
            ("a = b c =d e= \"f = g\" \"h\" = i", "a:b, c:d, e:f = g, h:i"),
            ("a= b=c d= e = f g=h=i", "a:, b:c, d:, e:f, g:h=i"),
        ] {
            let args = ProviderArgs::parse(text).unwrap();
            let pairs: Vec<_> = args.0.iter().map(|(key, value)| format!("{key}:{value}")).collect();
            assert_eq!(pairs.join(", "), expected);
        }
    }
}
