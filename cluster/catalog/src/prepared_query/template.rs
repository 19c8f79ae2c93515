//! Renders the texts of query templates: replaces `${name.suffix}`, `${match(1)}` and the like for a queried name.
//!
//! | text | becomes |
//! |---|---|
//! | `${name.full}`, `${name.prefix}`, `${name.suffix}` | the queried name, the template's own name, the rest |
//! | `${match(0)}`, `${match(1)}`, … | the match of the regular expression, and its groups; empty without a match |
//! | `${agent.segment}` | empty: segments belong to Consul's enterprise edition |
//! | `${"a${name.suffix}"}` | the inner text, rendered |
//! | `$${` | `${` |
//!
//! Consul also supports arithmetic there; Usher does not.

use regex::RegexBuilder;
use usher_syntax::filter::{CompiledPattern, compile_go_regex};

use super::PreparedQuery;

/// Size in bytes up to which earlier versions let the `regex` crate compile an expression.
const MAX_RELEASED_REGEXP_BYTES: usize = 256 * 1024;
/// Maximum nesting depth of expressions.
const MAX_DEPTH: usize = 8;

/// The reason why a query is no valid template. The texts begin as Consul's do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("Bad Template.Type '{0}'")]
    Kind(String),
    /// The regular expression is invalid.
    #[error("Bad Regexp: {0}")]
    Regexp(String),
    /// An expression between `${` and `}` is invalid.
    #[error("Bad format '{text}' in {field}: {problem}")]
    Text { text: String, field: &'static str, problem: String },
}

/// Compiles the regular expression of a template, if it has one.
pub(super) fn compile_regexp(query: &PreparedQuery) -> Result<Option<CompiledPattern>, TemplateError> {
    let template = &query.template;
    if template.kind != super::QueryTemplate::PREFIX {
        return Err(TemplateError::Kind(template.kind.clone()));
    }
    if template.regexp.is_empty() {
        return Ok(None);
    }
    let compiled = match template.has_go_rules {
        true => compile_go_regex(&template.regexp),
        false => compile_as_released(&template.regexp),
    };
    compiled.map(Some).map_err(|problem| TemplateError::Regexp(format!("{problem}: `{}`", template.regexp)))
}

/// Accepts the same expressions as servers of earlier versions, which apply the same log.
fn compile_as_released(regexp: &str) -> Result<CompiledPattern, String> {
    // The last line has the problem, the lines before show the position.
    RegexBuilder::new(regexp).size_limit(MAX_RELEASED_REGEXP_BYTES).build().map_err(|error| {
        error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })?;
    compile_go_regex(regexp).or_else(|_| CompiledPattern::new(regexp, usize::MAX))
}

/// Checks the expressions in the texts of a template. Whether they are valid does not depend on the name.
pub(super) fn validate(template: &PreparedQuery) -> Result<(), TemplateError> {
    render_with(template, &TemplateVariables::default()).map(drop)
}

/// Renders a template for `name`, which begins with the template's own name.
pub(super) fn render(
    template: &PreparedQuery,
    regexp: Option<&CompiledPattern>,
    name: &str,
) -> Result<PreparedQuery, TemplateError> {
    let variables = TemplateVariables {
        full: name,
        suffix: name.get(template.name.len()..).unwrap_or_default(),
        prefix: &template.name,
        captures: regexp.map_or_default(|regexp| regexp.captures(name)),
    };
    render_with(template, &variables)
}

fn render_with(template: &PreparedQuery, name: &TemplateVariables<'_>) -> Result<PreparedQuery, TemplateError> {
    let mut query = template.clone();
    let service = &mut query.service;
    name.render_in_place(&mut service.name, "Service.Service")?;
    name.render_in_place(&mut service.near, "Service.Near")?;
    for (texts, field) in [
        (&mut service.failover.datacenters, "Service.Failover.Datacenters"),
        (&mut service.ignore_checks, "Service.IgnoreCheckIDs"),
        (&mut service.tags, "Service.Tags"),
    ] {
        texts.iter_mut().try_for_each(|text| name.render_in_place(text, field))?;
    }
    service.node_meta.values_mut().try_for_each(|text| name.render_in_place(text, "Service.NodeMeta"))?;
    service.service_meta.values_mut().try_for_each(|text| name.render_in_place(text, "Service.ServiceMeta"))?;
    if template.template.remove_empty_tags {
        service.tags.retain(|tag| !tag.is_empty());
    }
    Ok(query)
}

/// Variables for expressions.
#[derive(Default)]
struct TemplateVariables<'n> {
    full: &'n str,
    prefix: &'n str,
    suffix: &'n str,
    captures: Vec<&'n str>,
}

impl TemplateVariables<'_> {
    fn render_in_place(&self, text: &mut String, field: &'static str) -> Result<(), TemplateError> {
        if !text.contains("${") {
            return Ok(());
        }
        let mut rendered = String::with_capacity(text.len());
        let rest = self.render_text(text, &mut rendered, MAX_DEPTH, false);
        match rest {
            Ok(_) => *text = rendered,
            Err(problem) => return Err(TemplateError::Text { text: text.clone(), field, problem }),
        }
        Ok(())
    }

    /// Renders a text up to its end, or up to the closing quotation mark if it is `quoted`. Returns the rest.
    fn render_text<'t>(&self, text: &'t str, out: &mut String, depth: usize, quoted: bool) -> Result<&'t str, String> {
        let mut rest = text;
        loop {
            if let Some(after) = rest.strip_prefix("$${") {
                out.push_str("${");
                rest = after;
            } else if let Some(inside) = rest.strip_prefix("${") {
                let depth = depth.checked_sub(1).ok_or("templates are nested too deeply")?;
                rest = self.render_expression(inside, out, depth)?;
            } else if quoted && let Some(after) = rest.strip_prefix('"') {
                return Ok(after);
            } else {
                let mut characters = rest.chars();
                match characters.next() {
                    Some(character) => out.push(character),
                    None if quoted => return Err("a quotation mark is missing".to_owned()),
                    None => return Ok(rest),
                }
                rest = characters.as_str();
            }
        }
    }

    /// Renders the expression behind `${`. Returns the rest after its `}`.
    fn render_expression<'t>(&self, text: &'t str, out: &mut String, depth: usize) -> Result<&'t str, String> {
        let text = text.trim_start();
        let rest = if let Some(inside) = text.strip_prefix('"') {
            self.render_text(inside, out, depth, true)?
        } else {
            let end = text.find('}').ok_or("a '}' is missing")?;
            let (word, rest) = text.split_at(end);
            out.push_str(self.variable(word.trim_end())?);
            rest
        };
        rest.trim_start().strip_prefix('}').ok_or_else(|| "a '}' is missing".to_owned())
    }

    fn variable(&self, word: &str) -> Result<&str, String> {
        if let Some(number) = word.strip_circumfix("match(", ')') {
            let number: i64 = number.trim().parse().map_err(|_| format!("{number:?} is not the number of a group"))?;
            let group = usize::try_from(number).ok().and_then(|number| self.captures.get(number));
            return Ok(group.copied().unwrap_or_default());
        }
        match word {
            "name.full" => Ok(self.full),
            "name.prefix" => Ok(self.prefix),
            "name.suffix" => Ok(self.suffix),
            "agent.segment" => Ok(""),
            "" => Err("there is nothing between '${' and '}'".to_owned()),
            _ => Err(format!("unknown variable accessed: {word}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prepared_query::{QueryTemplate, ServiceQuery};

    fn template(name: &str, service: &str, expression: &str) -> PreparedQuery {
        PreparedQuery {
            name: name.into(),
            template: QueryTemplate {
                kind: QueryTemplate::PREFIX.into(),
                regexp: expression.into(),
                remove_empty_tags: true,
                has_go_rules: false,
            },
            service: ServiceQuery { name: service.into(), ..ServiceQuery::default() },
            ..PreparedQuery::default()
        }
    }

    fn render_service_name(name: &str, service: &str, expression: &str, queried_name: &str) -> Result<String, String> {
        let template = template(name, service, expression);
        let expression = compile_regexp(&template).map_err(|error| error.to_string())?;
        let query = render(&template, expression.as_ref(), queried_name).map_err(|error| error.to_string())?;
        Ok(query.service.name)
    }

    // Expected results are Consul's.
    #[test]
    fn texts_are_rendered_for_the_queried_name() {
        for (name, service, expression, queried_name, expected) in [
            ("a-", r#"${"x"}"#, "", "a-foo", "x"),
            ("a-", "${match(1)}", "^a-(.*)-(.*)$", "a-foo-bar", "foo"),
            ("a-", "${match(1)}", "^a-(.*)-(.*)$", "a-foo", ""),
            ("a-", "$${name.suffix}", "", "a-foo", "${name.suffix}"),
            ("a6-", "${name.suffix}-${name.prefix}-${name.full}-${agent.segment}|", "", "a6-FoO", "FoO-a6--a6-FoO-|"),
            ("a-", "${match(9)}${match(-1)}", "^a", "a-foo", ""),
            ("a-", "${match(0)}", "zzz", "a-foo", ""),
            ("a-", "${ name.suffix }", "", "a-foo", "foo"),
            ("a-", r#"${"a${name.suffix}b"}"#, "", "a-foo", "afoob"),
            ("a-", "x$y{z}$", "", "a-foo", "x$y{z}$"),
            ("", "all-${name.full}", "", "any", "all-any"),
            ("a-", "${name.suffix}", "", "a-", ""),
        ] {
            assert_eq!(
                render_service_name(name, service, expression, queried_name).as_deref(),
                Ok(expected),
                "{service}"
            );
        }
    }

    #[test]
    fn invalid_templates_are_refused() {
        for (service, expression, expected) in [
            ("${nosuch}", "", "Bad format '${nosuch}' in Service.Service: unknown variable accessed: nosuch"),
            ("${name.full", "", "Bad format '${name.full' in Service.Service: a '}' is missing"),
            ("${}", "", "Bad format '${}' in Service.Service: there is nothing between '${' and '}'"),
            ("${match(x)}", "", "Bad format '${match(x)}' in Service.Service: \"x\" is not the number of a group"),
            (r#"${"x}"#, "", r#"Bad format '${"x}' in Service.Service: a quotation mark is missing"#),
            ("x", "(", "Bad Regexp: unclosed group: `(`"),
        ] {
            assert_eq!(render_service_name("a-", service, expression, "a-"), Err(expected.to_owned()), "{service}");
        }
        let deep = r#"${""#.repeat(100);
        assert!(render_service_name("a-", &deep, "", "a-").unwrap_err().ends_with("templates are nested too deeply"));
        assert!(render_service_name("a-", "x", "(a{1000}){1000}", "a-").is_err(), "too large");
        let other = PreparedQuery {
            template: QueryTemplate { kind: "x".into(), ..QueryTemplate::default() },
            ..template("", "", "")
        };
        assert_eq!(compile_regexp(&other).unwrap_err().to_string(), "Bad Template.Type 'x'");
    }

    #[test]
    fn all_fields_of_a_lookup_are_rendered() {
        let mut template = template("t-", "web", "");
        let text = || "${name.suffix}".to_owned();
        template.service.tags = vec![text(), "x".into(), format!("!{}", text()), String::new()];
        template.service.near = text();
        template.service.ignore_checks = vec![text()];
        template.service.failover.datacenters = vec![text()];
        template.service.node_meta = [("k".into(), text())].into();
        template.service.service_meta = [(text(), text())].into();
        let service = render(&template, None, "t-q").unwrap().service;
        assert_eq!(service.tags, ["q", "x", "!q"]);
        assert_eq!(
            (service.near.as_str(), service.ignore_checks, service.failover.datacenters),
            ("q", vec!["q".to_owned()], vec!["q".to_owned()])
        );
        assert_eq!((service.node_meta["k"].as_str(), service.service_meta["${name.suffix}"].as_str()), ("q", "q"));
        assert_eq!(render(&template, None, "t-").unwrap().service.tags, ["x", "!"]);
    }

    /// An entry of the log must have the same outcome on every server, and whenever it is applied again.
    #[test]
    fn only_marked_templates_have_the_rules_of_go() {
        for (expression, as_released, in_go) in [(r"^(\w{1,63})-\pL{100}$", false, true), ("(?x)a b", true, false)] {
            let mut query = template("q-", "web", expression);
            assert_eq!(compile_regexp(&query).is_ok(), as_released, "{expression}");
            query.template.has_go_rules = true;
            assert_eq!(compile_regexp(&query).is_ok(), in_go, "{expression}");
        }
    }

    #[test]
    fn classes_are_those_of_go() {
        assert_eq!(render_service_name("q-", "${match(1)}", r"^q-(\w+)", "q-gr\u{fc}n").as_deref(), Ok("gr"));
    }
}
