//! Address templates as in go-sockaddr: `{{ GetPrivateInterfaces | include "name" "^eth" | attr "address" }}`.
//!
//! ```text
//!   text ─► tokens between the braces ─► function calls, each with the result of the one before ─► text
//! ```
//!
//! Pure. Supports the pipelines of Go's templates, with parentheses, strings, numbers, comments and `-` at the braces.
//! Conditions, loops and variables are refused.

use usher_platform::net::InterfaceFlags;

use super::{AddressError, HostInterface, select};

/// Maximum depth of nested pipelines. Deeper ones are an error.
const MAX_DEPTH: usize = 16;
/// Maximum length of the separator of `join`, in bytes. It may be the result of another `join`, so without a limit each
/// level multiplies the length by the number of addresses.
const MAX_SEPARATOR_BYTES: usize = 256;
/// Names of all functions.
const FUNCTIONS: [&str; 19] = [
    "GetAllInterfaces",
    "GetDefaultInterfaces",
    "GetPrivateInterfaces",
    "GetPublicInterfaces",
    "GetPrivateIP",
    "GetPublicIP",
    "GetPrivateIPs",
    "GetPublicIPs",
    "GetInterfaceIP",
    "GetInterfaceIPs",
    "include",
    "exclude",
    "sort",
    "unique",
    "limit",
    "offset",
    "math",
    "attr",
    "join",
];

/// Argument or result of a template function.
#[derive(Clone, Debug)]
enum TemplateValue {
    Interfaces(Vec<HostInterface>),
    Text(String),
    Number(i64),
}

/// Token between the braces.
#[derive(Clone, Debug, PartialEq)]
enum TemplateToken {
    Name(String),
    Text(String),
    Number(i64),
    /// `.`: all interfaces.
    Dot,
    Pipe,
    Open,
    Close,
    End,
}

/// Expands every template in a text. A template that matches nothing leaves nothing.
pub(super) fn expand(text: &str, host: &[HostInterface]) -> Result<String, AddressError> {
    Ok(expand_and_check(text, host)?.0)
}

/// Also returns whether each action has a result.
pub(crate) fn expand_and_check(text: &str, host: &[HostInterface]) -> Result<(String, bool), AddressError> {
    let mut is_complete = true;
    let mut result = String::new();
    let mut rest = text;
    while let Some((before, action)) = rest.split_once("{{") {
        let failed = |problem: String| AddressError::Template { template: text.to_owned(), problem };
        // `{{-` removes the white space before it.
        let dashed = action.strip_prefix('-').filter(|action| action.starts_with(char::is_whitespace));
        result.push_str(if dashed.is_some() { before.trim_end() } else { before });
        let (words, after) = tokenize(dashed.unwrap_or(action)).map_err(failed)?;
        rest = after;
        if words == [TemplateToken::End] {
            continue;
        }
        let mut evaluation = Evaluation { words: words.into_iter(), host };
        match evaluation.pipeline(&TemplateToken::End, 0).map_err(failed)? {
            TemplateValue::Text(text) if text.is_empty() => is_complete = false,
            TemplateValue::Text(text) => result.push_str(&text),
            TemplateValue::Number(number) => result.push_str(&number.to_string()),
            TemplateValue::Interfaces(_) => {
                return Err(failed(
                    "the result is a list of interfaces, not an address: add | attr \"address\"".into(),
                ));
            }
        }
    }
    result.push_str(rest);
    Ok((result.trim().to_owned(), is_complete))
}

/// Tokens up to the closing braces, and the text after them.
fn tokenize(text: &str) -> Result<(Vec<TemplateToken>, &str), String> {
    let mut words = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start();
        if let Some(after) = rest.strip_prefix("-}}") {
            words.push(TemplateToken::End);
            return Ok((words, after.trim_start()));
        }
        if let Some(after) = rest.strip_prefix("}}") {
            words.push(TemplateToken::End);
            return Ok((words, after));
        }
        if let Some(comment) = rest.strip_prefix("/*") {
            rest = comment.split_once("*/").ok_or("a comment is not terminated")?.1;
            continue;
        }
        let first = rest.chars().next().ok_or("the closing }} is missing")?;
        let length = match first {
            '|' | '(' | ')' => 1,
            '"' => quoted(rest).ok_or("a string is not terminated")?,
            '`' => {
                rest.get(1..).and_then(|text| text.find('`')).map(|at| at + 2).ok_or("a string is not terminated")?
            }
            _ => rest
                .find(|c: char| c.is_whitespace() || "|()}\"`".contains(c))
                .unwrap_or(rest.len())
                .max(first.len_utf8()),
        };
        let (word, after) = rest.split_at_checked(length).ok_or("a token is invalid")?;
        words.push(match first {
            '|' => TemplateToken::Pipe,
            '(' => TemplateToken::Open,
            ')' => TemplateToken::Close,
            '"' => {
                TemplateToken::Text(serde_json::from_str(word).map_err(|_| format!("{word} is not a valid string"))?)
            }
            '`' => TemplateToken::Text(word.trim_matches('`').to_owned()),
            _ if word == "." => TemplateToken::Dot,
            _ => word.parse().map_or_else(|_| TemplateToken::Name(word.to_owned()), TemplateToken::Number),
        });
        rest = after;
    }
}

/// Length of a string in double quotes, including the quotes.
fn quoted(text: &str) -> Option<usize> {
    let mut escaped = true;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return Some(at + 1),
            _ => {}
        }
    }
    None
}

struct Evaluation<'h> {
    words: std::vec::IntoIter<TemplateToken>,
    host: &'h [HostInterface],
}

impl Evaluation<'_> {
    /// Evaluates functions separated by `|`, up to `end`.
    fn pipeline(&mut self, end: &TemplateToken, depth: usize) -> Result<TemplateValue, String> {
        if depth > MAX_DEPTH {
            return Err(format!("more than {MAX_DEPTH} levels"));
        }
        let mut piped: Option<TemplateValue> = None;
        loop {
            let function = self.words.next().unwrap_or(TemplateToken::End);
            let mut arguments = Vec::new();
            let after = loop {
                match self.words.next().unwrap_or(TemplateToken::End) {
                    word if word == TemplateToken::Pipe || word == *end => break word,
                    word => arguments.push(self.operand(word, depth)?),
                }
            };
            let value = match function {
                TemplateToken::Name(name) => {
                    arguments.extend(piped);
                    self.call(&name, arguments).map_err(|problem| format!("{name}: {problem}"))?
                }
                word if arguments.is_empty() && piped.is_none() => self.operand(word, depth)?,
                _ => return Err("a function is missing".into()),
            };
            if after == *end {
                return Ok(value);
            }
            piped = Some(value);
        }
    }

    fn operand(&mut self, word: TemplateToken, depth: usize) -> Result<TemplateValue, String> {
        match word {
            TemplateToken::Text(text) => Ok(TemplateValue::Text(text)),
            TemplateToken::Number(number) => Ok(TemplateValue::Number(number)),
            TemplateToken::Dot => Ok(TemplateValue::Interfaces(self.host.to_vec())),
            TemplateToken::Open => self.pipeline(&TemplateToken::Close, depth + 1),
            TemplateToken::Name(name) => self.call(&name, Vec::new()).map_err(|problem| format!("{name}: {problem}")),
            TemplateToken::Pipe | TemplateToken::Close | TemplateToken::End => Err("a value is missing".into()),
        }
    }

    /// Calls a function. In a pipeline, the result of the function before is the last argument.
    fn call(&self, name: &str, mut arguments: Vec<TemplateValue>) -> Result<TemplateValue, String> {
        let result = match (arguments.pop(), arguments.as_slice()) {
            (None, _) => self.host_addresses(name)?,
            (Some(TemplateValue::Text(interface)), []) => self.interface_addresses(name, &interface)?,
            (Some(TemplateValue::Interfaces(from)), options) => transform(name, options, from)?,
            _ => None,
        };
        result.ok_or_else(|| {
            if FUNCTIONS.contains(&name) {
                return "wrong arguments".to_owned();
            }
            "unknown function: use GetPrivateIP, GetPublicIP, GetInterfaceIP \"name\" or, in pipelines, \
             GetPrivateInterfaces, GetPublicInterfaces, GetDefaultInterfaces or GetAllInterfaces"
                .to_owned()
        })
    }

    /// Functions without arguments. `None` if there is no such function.
    fn host_addresses(&self, name: &str) -> Result<Option<TemplateValue>, String> {
        Ok(Some(match name {
            "GetAllInterfaces" => TemplateValue::Interfaces(self.host.to_vec()),
            "GetDefaultInterfaces" => {
                TemplateValue::Interfaces(self.host.iter().filter(|each| each.default).cloned().collect())
            }
            "GetPrivateInterfaces" => TemplateValue::Interfaces(self.reachable(true)?),
            "GetPublicInterfaces" => TemplateValue::Interfaces(self.reachable(false)?),
            "GetPrivateIP" => first_address(&self.reachable(true)?),
            "GetPublicIP" => first_address(&self.reachable(false)?),
            "GetPrivateIPs" => all_addresses(&self.reachable_on_any_interface(true)?),
            "GetPublicIPs" => all_addresses(&self.reachable_on_any_interface(false)?),
            _ => return Ok(None),
        }))
    }

    /// Functions with the name of an interface. `None` if there is no such function.
    fn interface_addresses(&self, name: &str, interface: &str) -> Result<Option<TemplateValue>, String> {
        Ok(Some(match name {
            "GetInterfaceIP" => {
                let named = self.named(interface)?;
                let forwardable = named.iter().find(|each| select::is_forwardable(&each.address.addr()));
                first_address(forwardable.map_or(named.as_slice(), std::slice::from_ref))
            }
            "GetInterfaceIPs" => all_addresses(&self.named(interface)?),
            _ => return Ok(None),
        }))
    }

    /// Forwardable addresses of interfaces that are up, either private or public ones. The default route's interface
    /// comes first.
    fn reachable(&self, private: bool) -> Result<Vec<HostInterface>, String> {
        let mut found = self.host.to_vec();
        found.retain(|each| {
            each.flags.contains(InterfaceFlags::UP)
                && select::is_forwardable(&each.address.addr())
                && select::is_special(&each.address) == private
        });
        select::sort(found, "default,type,size")
    }

    /// Forwardable addresses of all interfaces, up or down, either private or public ones.
    fn reachable_on_any_interface(&self, private: bool) -> Result<Vec<HostInterface>, String> {
        let mut found = self.host.to_vec();
        found.retain(|each| {
            select::is_forwardable(&each.address.addr()) && select::is_special(&each.address) == private
        });
        select::sort(found, "type,size")
    }

    /// Addresses of the interfaces whose name matches a pattern, without link-local ones.
    fn named(&self, name: &str) -> Result<Vec<HostInterface>, String> {
        let mut found = select::filter(self.host.to_vec(), "name", name, true)?;
        found.retain(|each| !select::is_link_local(&each.address.addr()));
        select::sort(found, "type,size")
    }
}

/// The first address, or an empty text.
fn first_address(interfaces: &[HostInterface]) -> TemplateValue {
    TemplateValue::Text(interfaces.first().map_or_default(|each| each.address.addr().to_string()))
}

/// All addresses, separated by spaces.
fn all_addresses(interfaces: &[HostInterface]) -> TemplateValue {
    let addresses: Vec<String> = interfaces.iter().map(|each| each.address.addr().to_string()).collect();
    TemplateValue::Text(addresses.join(" "))
}

/// Functions that get interfaces as their last argument. `None` if there is no such function with these options.
fn transform(
    name: &str,
    options: &[TemplateValue],
    mut from: Vec<HostInterface>,
) -> Result<Option<TemplateValue>, String> {
    use TemplateValue::{Interfaces, Number, Text};
    Ok(Some(match (name, options) {
        ("include", [Text(selector), Text(value)]) => Interfaces(select::filter(from, selector, value, true)?),
        ("exclude", [Text(selector), Text(value)]) => Interfaces(select::filter(from, selector, value, false)?),
        ("sort", [Text(keys)]) => Interfaces(select::sort(from, keys)?),
        ("unique", [Text(key)]) => Interfaces(select::unique(from, key)?),
        ("limit", [Number(count)]) => {
            from.truncate(usize::try_from(*count).map_err(|_| "the number is negative")?);
            Interfaces(from)
        }
        ("offset", [Number(number)]) => Interfaces(select::offset(&from, *number)?),
        ("math", [Text(operation), Text(value)]) => {
            let results = from.into_iter().map(|each| select::math(each, operation, value));
            Interfaces(results.collect::<Result<_, _>>()?)
        }
        ("attr", [Text(name)]) => {
            Text(from.first().map(|each| select::attribute(each, name)).transpose()?.unwrap_or_default())
        }
        ("join", [Text(name), Text(separator)]) => {
            if separator.len() > MAX_SEPARATOR_BYTES {
                return Err(format!("the separator is longer than {MAX_SEPARATOR_BYTES} bytes: use \" \""));
            }
            let texts: Result<Vec<String>, String> = from.iter().map(|each| select::attribute(each, name)).collect();
            Text(texts?.join(separator))
        }
        _ => return Ok(None),
    }))
}

#[cfg(test)]
mod tests {
    use super::{super::test_interfaces, *};

    /// The expected values are those of go-sockaddr on a host with these addresses. `eth1` has the default route.
    #[test]
    fn templates() {
        let host = test_interfaces(&[
            ("lo", "127.0.0.1/8"),
            ("lo", "::1/128"),
            ("eth0", "10.0.0.5/24"),
            ("eth0", "10.7.0.5/16"),
            ("eth0", "fd00::5/64"),
            ("eth0", "fe80::1/64"),
            ("eth1", "192.168.1.9/24"),
            ("eth2", "8.8.4.4/24"),
        ]);
        let table = [
            ("1.2.3.4", "1.2.3.4"),
            ("{{ GetPrivateIP }}", "192.168.1.9"),
            ("{{GetPrivateIPs}}", "10.7.0.5 10.0.0.5 192.168.1.9 fd00::5"),
            ("{{ GetPublicIP }}", "8.8.4.4"),
            ("{{ GetPublicIPs }}", "8.8.4.4"),
            ("{{ GetInterfaceIP \"eth0\" }}", "10.7.0.5"),
            ("{{ GetInterfaceIP \"lo\" }}", "127.0.0.1"),
            ("{{ GetInterfaceIPs \"eth[12]\" }}", "192.168.1.9 8.8.4.4"),
            ("{{ GetInterfaceIP `eth0` }} 127.0.0.1", "10.7.0.5 127.0.0.1"),
            ("{{ GetInterfaceIP \"eth9\" }}", ""),
            ("{{ GetDefaultInterfaces | attr \"address\" }}", "192.168.1.9"),
            ("{{ GetPrivateInterfaces | attr \"address\" }}", "192.168.1.9"),
            ("{{ GetPrivateInterfaces | join \"address\" \" \" }}", "192.168.1.9 10.7.0.5 10.0.0.5 fd00::5"),
            ("{{ GetPublicInterfaces | limit 1 | join \"address\" \",\" }}", "8.8.4.4"),
            ("{{ GetPrivateInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\" }}", "10.7.0.5"),
            ("{{ GetPrivateInterfaces | exclude \"name\" \"eth1\" | offset 1 | attr \"address\" }}", "10.0.0.5"),
            ("{{ GetPrivateInterfaces | sort \"-address\" | attr \"address\" }}", "192.168.1.9"),
            ("{{ GetPrivateInterfaces | sort \"+name,-size\" | attr \"address\" }}", "10.0.0.5"),
            (
                "{{ GetAllInterfaces | include \"type\" \"IPv6\" | include \"flags\" \"forwardable\" | attr \"address\" }}",
                "fd00::5",
            ),
            (
                "{{ GetAllInterfaces | include \"rfc\" \"1918\" | sort \"name\" | unique \"name\" | join \"address\" \" \" }}",
                "10.0.0.5 192.168.1.9",
            ),
            ("{{ GetAllInterfaces | exclude \"rfc\" \"6890\" | attr \"network\" }}", "8.8.4.0"),
            ("{{ GetDefaultInterfaces | math \"address\" \"+3\" | attr \"address\" }}", "192.168.1.12"),
            ("{{ GetDefaultInterfaces | math \"network\" \"+2\" | attr \"address\" }}", "192.168.1.2"),
            ("{{ GetDefaultInterfaces | math \"network\" \"-2\" | attr \"address\" }}", "192.168.1.254"),
            ("{{ GetDefaultInterfaces | math \"mask\" \"16\" | attr \"address\" }}", "192.168.0.0"),
            ("{{ GetDefaultInterfaces | attr \"last_usable\" }}", "192.168.1.254"),
            ("{{ attr \"address\" (GetPrivateInterfaces | limit 1) }}", "192.168.1.9"),
            ("{{ . | include \"size\" \"16\" | attr \"address\" }}", "10.7.0.5"),
            ("{{ GetDefaultInterfaces | attr \"name\" | GetInterfaceIP }}", "192.168.1.9"),
            ("a {{- /* a note */ -}} b", "ab"),
        ];
        for (text, expected) in table {
            assert_eq!(expand(text, &host).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn errors_name_the_problem() {
        let deep = format!("{{{{ {}GetPrivateIP }}}}", "(".repeat(10_000));
        let table = [
            ("{{ x", "the closing }} is missing"),
            ("{{ Nonsense }}", "Nonsense: unknown function: use GetPrivateIP,"),
            ("{{ GetInterfaceIP }}", "GetInterfaceIP: wrong arguments"),
            ("{{ GetInterfaceIP \"eth0 }}", "a string is not terminated"),
            ("{{ GetInterfaceIP \"eth(\" }}", "GetInterfaceIP: \"eth(\" is not a valid regular expression"),
            ("{{ GetAllInterfaces }}", "the result is a list of interfaces, not an address: add | attr \"address\""),
            ("{{ GetAllInterfaces | include \"colour\" \"red\" }}", "include: \"colour\" is not a selector"),
            ("{{ GetAllInterfaces | limit -1 }}", "limit: the number is negative"),
            ("{{ GetAllInterfaces | offset 2 }}", "offset: there are only 1 addresses, not 2"),
            ("{{ GetAllInterfaces | math \"address\" \"1\" }}", "math: \"1\" needs a sign, + or -"),
            ("{{ GetAllInterfaces | \"x\" }}", "a function is missing"),
            ("{{ | }}", "a value is missing"),
            (deep.as_str(), "more than 16 levels"),
        ];
        for (text, expected) in table {
            match expand(text, &test_interfaces(&[("eth0", "10.0.0.5")])) {
                Err(AddressError::Template { problem, .. }) => assert!(problem.starts_with(expected), "{problem}"),
                other => panic!("{text}: {other:?}"),
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_makes_it_panic(text in "(\\{\\{|\\}\\}|[-|()\"`./* ]|attr|math|offset|GetAllInterfaces|[0-9]){0,20}") {
            let _ = expand(&text, &test_interfaces(&[("eth0", "10.0.0.5/24"), ("eth0", "::5/0")]));
        }
    }
}
