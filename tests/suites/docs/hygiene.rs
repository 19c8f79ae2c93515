//! Rules for sources and documents that a program can check: module heads, file sizes, leftover marks, links, and
//! documented commands.
//!
//! They apply to every `.rs` file of the workspace except those in `target`.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use regex::Regex;
use usher_tests::{code_blocks, workspace};

use super::documents;

const MAX_FILE_LINES: usize = 700;
/// Maximum length of the README, which is an introduction. Reference texts are in `docs`.
const MAX_README_LINES: usize = 120;
/// The only top-level directories with sources.
const DIRECTORIES: [&str; 5] = ["cli", "cluster", "dns", "testdata", "tests"];

struct Source {
    /// The path relative to the workspace.
    path: PathBuf,
    text: String,
}

fn sources() -> Vec<Source> {
    let mut found = Vec::new();
    for directory in DIRECTORIES {
        collect(&workspace().join(directory), &mut found);
    }
    assert!(found.len() > 20, "the sources are found");
    found
}

fn collect(directory: &Path, found: &mut Vec<Source>) {
    let mut entries: Vec<PathBuf> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            if path.file_name().is_none_or(|name| name != "target") {
                collect(&path, found);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            found.push(Source { path: path.strip_prefix(workspace()).unwrap().to_path_buf(), text });
        }
    }
}

/// Fails with a list of all violations of a rule.
fn rule(what: &str, broken: impl Fn(&Source) -> Vec<String>) {
    let places: Vec<String> = sources()
        .iter()
        .flat_map(|source| broken(source).into_iter().map(|place| format!("  {}{place}", source.path.display())))
        .collect();
    assert!(places.is_empty(), "{what}:\n{}", places.join("\n"));
}

fn lines_where(source: &Source, bad: impl Fn(&str) -> bool) -> Vec<String> {
    let numbered = source.text.lines().enumerate();
    numbered.filter(|(_, line)| bad(line)).map(|(at, line)| format!(":{}: {}", at + 1, line.trim())).collect()
}

#[test]
fn every_file_says_what_it_is_for() {
    rule("a file begins with //!", |source| if source.text.starts_with("//! ") { vec![] } else { vec![String::new()] });
}

#[test]
fn no_file_is_too_long() {
    rule("a file has one subject", |source| {
        let lines = source.text.lines().count();
        if lines <= MAX_FILE_LINES { vec![] } else { vec![format!(": {lines} lines, at most {MAX_FILE_LINES}")] }
    });
}

#[test]
fn a_module_with_a_directory_is_in_it() {
    rule("a module that has a directory is its mod.rs", |source| {
        if workspace().join(&source.path).with_extension("").is_dir() { vec![String::new()] } else { vec![] }
    });
}

#[test]
fn unit_tests_are_in_a_module_named_tests() {
    let other_module = Regex::new(r"^\s*(pub\S* )?mod (\w+_tests?|test)\b|^#\[path = .*test[^/]*$").unwrap();
    rule("the unit tests of a module are its child `tests`, in the place where Rust looks for it", |source| {
        let path = source.path.to_string_lossy();
        let is_unit = path.contains("/src/");
        let is_in_module = path.contains("/tests/") || path.ends_with("/tests.rs");
        let before_module = source.text.split("mod tests {").next().unwrap();
        let has_loose_test = before_module.lines().any(|line| line == "#[test]" || line.starts_with("#[tokio::test"));
        let mut places = lines_where(source, |line| is_unit && other_module.is_match(line));
        places.extend((is_unit && has_loose_test && !is_in_module).then(String::new));
        places
    });
}

/// Whether a file is a crate root by cargo's conventions.
fn is_crate_root(path: &Path) -> bool {
    let directory = path.parent().and_then(Path::file_name).unwrap_or_default();
    path.ends_with("lib.rs")
        || path.ends_with("main.rs")
        || path == Path::new("cluster/base/platform/build.rs")
        || ["benches", "examples", "tests"].iter().any(|name| directory == *name)
}

/// The files that a source file declares with `mod`.
fn declared_modules(source: &Source) -> Vec<PathBuf> {
    static DECLARATION: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(?m-u)^(?:#\[path = "([\w./]+)"\]\n)? *(?:pub(?:\([\w :]*\))? )?mod (\w+);"#).unwrap()
    });
    let directory = source.path.parent().unwrap();
    let submodules = if is_crate_root(&source.path) || source.path.ends_with("mod.rs") {
        directory.to_path_buf()
    } else {
        source.path.with_extension("")
    };
    let files = |found: regex::Captures<'_>| match found.get(1) {
        Some(path) => vec![directory.join(path.as_str())],
        None => vec![submodules.join(format!("{}.rs", &found[2])), submodules.join(&found[2]).join("mod.rs")],
    };
    DECLARATION.captures_iter(&source.text).flat_map(files).collect()
}

#[test]
fn every_file_is_compiled() {
    let canonical = |path: PathBuf| workspace().join(path).canonicalize().ok();
    let declared: BTreeSet<PathBuf> = sources().iter().flat_map(declared_modules).filter_map(canonical).collect();
    rule("a file is a crate's root or named by a `mod`", |source| {
        let is_compiled = is_crate_root(&source.path)
            || source.path.ends_with("cli/build.rs")
            || declared.contains(&canonical(source.path.clone()).unwrap());
        if is_compiled { vec![] } else { vec![String::new()] }
    });
}

#[test]
fn nothing_is_left_for_later() {
    // Assembled here, so that this file does not contain the marks.
    let marks = ["TO", "FIX", "XX", "HA"].map(|start| start.to_owned());
    let ends = ["DO", "ME", "X", "CK"];
    let words: Vec<String> = marks.iter().zip(ends).map(|(start, end)| format!("{start}{end}")).collect();
    let pattern = Regex::new(&format!(r"\b({})\b|\b(todo|unimplemented)!\(", words.join("|"))).unwrap();
    rule("nothing is left for later", |source| lines_where(source, |line| pattern.is_match(line)));
}

#[test]
fn lines_have_no_tabs_and_no_trailing_spaces() {
    rule("no tabs, no blanks at the end", |source| {
        lines_where(source, |line| line.starts_with('\t') || line.ends_with(' '))
    });
}

#[test]
fn an_ignored_test_says_what_it_needs() {
    let ignored = format!("#[{}", "ignore");
    rule("only a test that needs time or more than Rust is ignored, and .ci/run has all that it needs", |source| {
        lines_where(source, |line| line.trim().starts_with(&ignored) && !line.contains(" = \"needs "))
    });
}

#[test]
fn processes_of_tests_inherit_no_environment() {
    let constructor = format!("{}::new(", "Command");
    rule("a test creates its commands with `clean_command`", |source| {
        let is_test =
            ["tests/src", "tests/suites", "tests/emulation"].iter().any(|directory| source.path.starts_with(directory));
        lines_where(source, |line| is_test && !source.path.ends_with("environment.rs") && line.contains(&constructor))
    });
}

/// Such a test passes without having run.
#[test]
fn no_test_returns_early() {
    let test = Regex::new(r"(?ms)^#\[(?:tokio::)?test.*?^\}").unwrap();
    let early_return =
        Regex::new(r"(?m)^    let .* else \{ return \};|^    (if|let) .*\{\n(        .*\n)*        return;").unwrap();
    rule("a test that cannot run fails", |source| {
        let tests = test.find_iter(&source.text).filter_map(|test| early_return.find(test.as_str()));
        tests.map(|found| format!(": {}", found.as_str().trim())).collect()
    });
}

/// cargo-mutants ignores a pattern without a match, so code that moves would lose its mutants unnoticed.
#[test]
fn every_pattern_for_mutants_matches_a_file() {
    let config = fs::read_to_string(workspace().join(".cargo/mutants.toml")).unwrap();
    let (list, _) = config.split_once("examine_globs = [").unwrap().1.split_once(']').unwrap();
    let sources = sources();
    for pattern in list.split('"').skip(1).step_by(2).map(Path::new) {
        let is_match = |source: &Source| source.path == pattern || source.path.with_file_name("*.rs") == pattern;
        assert!(sources.iter().any(is_match), ".cargo/mutants.toml: no file matches {}", pattern.display());
    }
}

#[test]
fn the_layers_point_downwards() {
    let layers: [(&str, &[&str]); 3] = [
        ("cluster", &["usher_dns", "hickory_", "clap"]),
        ("dns", &["openraft", "foca", "hyper", "clap"]),
        ("tests", &["usher_dns::", "usher_cluster::"]),
    ];
    for (directory, above) in layers {
        rule(&format!("{directory} knows nothing of what is above it"), |source| {
            // The DNS client, and the health checks that use it, are independent of the DNS server.
            let asks = ["cluster/probe/src/dns", "cluster/base/net/src/dns"];
            let asks = asks.iter().any(|module| source.path.starts_with(module));
            // The simulation has a command line, the fuzz targets call parsers, emulated agents send the real messages,
            // and the log has a name for each crate.
            let is_exempt = asks
                || ["tests/simulation", "tests/fuzz", "tests/emulation"]
                    .iter()
                    .any(|directory| source.path.starts_with(directory))
                || ["hygiene.rs", "logging/record.rs"].iter().any(|file| source.path.ends_with(file));
            if !source.path.starts_with(directory) || is_exempt {
                return vec![];
            }
            let used = |line: &str| {
                let line = line.trim_start();
                !line.starts_with("//") && above.iter().any(|name| line.contains(name))
            };
            lines_where(source, used)
        });
    }
}

#[test]
fn the_core_depends_on_no_extension() {
    let (extensions, others): (Vec<String>, Vec<String>) =
        super::workspace_members().into_iter().partition(|member| member.contains("/ext/"));
    assert!(!extensions.is_empty(), "the extensions are found");
    let is_core = |member: &&String| !member.starts_with("tests") && !["cli", "cli/agent"].contains(&member.as_str());
    for member in others.iter().filter(is_core) {
        let manifest = fs::read_to_string(workspace().join(member).join("Cargo.toml")).unwrap();
        let tables: String = manifest.split("\n[").filter(|table| !table.starts_with("dev-dependencies")).collect();
        for (_, name) in extensions.iter().filter_map(|path| path.rsplit_once('/')) {
            assert!(!tables.contains(&format!("usher-{name}")), "{member} depends on the extension {name}");
        }
    }
}

#[test]
fn every_mention_of_the_oldest_rust_agrees() {
    let read = |path: &str| fs::read_to_string(workspace().join(path)).unwrap();
    let requirement = format!(" {} or newer", env!("CARGO_PKG_RUST_VERSION"));
    for path in ["README.md", "CONTRIBUTING.md", "docs/install.md"] {
        assert!(read(path).contains(&requirement), "{path} does not say{requirement}");
    }
}

#[test]
fn the_readme_begins_with_two_commands_that_exist() {
    let readme = fs::read_to_string(workspace().join("README.md")).unwrap();
    for command in ["cargo run -- agent -dev", "cargo test"] {
        assert!(readme.lines().any(|line| line.trim_start().starts_with(command)), "README.md has `{command}`");
    }
    let is_installed_binary = |line: &&str| line.trim_start_matches("$ ").starts_with("usher ");
    assert_eq!(readme.lines().find(is_installed_binary), None, "`cargo run` puts nothing on the PATH");
}

/// The anchor of a heading: lower case, blanks as dashes, otherwise only letters and digits.
fn anchor(heading: &str) -> String {
    let plain = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    plain.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

#[test]
fn links_between_documents_lead_somewhere() {
    let link = Regex::new(r"\]\(([^)#\s]*)(?:#([^)]*))?\)").unwrap();
    let mut linked = Vec::new();
    for (document, text) in documents() {
        for found in link.captures_iter(&text).filter(|found| !found[1].contains("://")) {
            let target = match &found[1] {
                "" => document.clone(),
                path => document.parent().unwrap().join(path),
            };
            let place = format!("{}: {}", document.display(), &found[0]);
            assert!(target.exists(), "{place} leads nowhere");
            if let Some(wanted) = found.get(2) {
                let text = fs::read_to_string(&target).unwrap();
                let mut headings = text.lines().filter(|line| line.starts_with('#'));
                assert!(headings.any(|heading| anchor(heading) == wanted.as_str()), "{place} has no such heading");
            }
            linked.push(target.canonicalize().unwrap());
        }
    }
    for (page, _) in documents().iter().filter(|(page, _)| page.starts_with(workspace().join("docs"))) {
        assert!(linked.contains(&page.canonicalize().unwrap()), "nothing leads to {}", page.display());
    }
}

#[test]
fn the_readme_lists_every_page_of_the_manual() {
    let readme = fs::read_to_string(workspace().join("README.md")).unwrap();
    for (page, _) in documents().iter().filter(|(page, _)| page.parent().unwrap().ends_with("docs")) {
        let name = page.file_name().unwrap().to_string_lossy();
        assert!(readme.contains(&format!("](docs/{name})")), "README.md does not list {name}");
    }
}

#[test]
fn the_site_has_the_pages_that_the_readme_lists() {
    let link = Regex::new(r"\[[^\]]+\]\((?:docs/)?[a-z-]+\.md\)").unwrap();
    let links = |text: &str| Vec::from_iter(link.find_iter(text).map(|found| found.as_str().replace("docs/", "")));
    let readme = fs::read_to_string(workspace().join("README.md")).unwrap();
    let summary = fs::read_to_string(workspace().join("docs/SUMMARY.md")).unwrap();
    assert_eq!(links(&summary), links(readme.split_once("## Manual").unwrap().1));
}

#[test]
fn the_dockerfile_builds_the_image_of_a_release() {
    let stage = |path: &str| {
        let text = fs::read_to_string(workspace().join(path)).unwrap();
        text.split_once("FROM scratch\n").unwrap().1.replace(" --from=build", "")
    };
    assert_eq!(stage("Dockerfile"), stage("packages/container/Containerfile"));
}

#[test]
fn the_manual_sends_no_user_to_the_pages_of_contributors() {
    for (page, text) in documents().iter().filter(|(page, _)| page.parent().unwrap().ends_with("docs")) {
        assert!(!text.to_lowercase().contains("contributing"), "{}", page.display());
    }
}

/// Messages, comments and alerts send their readers to pages.
#[test]
fn pages_that_sources_name_exist() {
    let page = Regex::new(r"\b(docs/[a-z/-]+\.md)(?:#([a-z0-9_-]+))?").unwrap();
    let exists = |found: regex::Captures<'_>| {
        let Ok(text) = fs::read_to_string(workspace().join(&found[1])) else { return false };
        let mut anchors = text.lines().filter(|line| line.starts_with('#')).map(anchor);
        found.get(2).is_none_or(|wanted| anchors.any(|anchor| anchor == wanted.as_str()))
    };
    let is_broken = |line: &str| !page.captures_iter(line).all(exists);
    rule("a page that is named exists", |source| lines_where(source, is_broken));
    let alerts = fs::read_to_string(workspace().join("docs/monitoring/alerts.yml")).unwrap();
    assert_eq!(alerts.lines().find(|line| is_broken(line)), None);
}

#[test]
fn code_blocks_name_their_language() {
    // Scripts cut the configurations in these two sections out of their pages by the indentation.
    let indented = ["Unbound", "Alerts and monitoring"];
    for (document, text) in documents() {
        for block in code_blocks::parse(&text) {
            let place = format!("{}, {}", document.display(), block.heading);
            let is_named = block.language.as_ref().is_some_and(|language| !language.is_empty());
            assert!(is_named || indented.contains(&block.heading.as_str()), "{place}: a block has no language");
            let is_console = block.language.as_deref() == Some("console");
            assert_eq!(is_console, block.text.starts_with("$ "), "{place}: `console` is for blocks that are typed");
        }
    }
}

/// A row of a table in ARCHITECTURE.md begins with the paths it describes.
#[test]
fn the_map_names_files_that_exist() {
    let path = Regex::new(r"`([\w./-]+(?:/|\.rs))`").unwrap();
    let text = fs::read_to_string(workspace().join("ARCHITECTURE.md")).unwrap();
    let mut found = 0;
    for line in text.lines() {
        let first_cell = line.strip_prefix('|').and_then(|row| row.split('|').next()).unwrap_or_default();
        for named in path.captures_iter(first_cell) {
            assert!(workspace().join(&named[1]).exists(), "ARCHITECTURE.md: there is no {}", &named[1]);
            found += 1;
        }
    }
    assert!(found > 20, "{found} paths");
}

#[test]
fn the_documents_keep_their_budgets() {
    let words_of = |is_counted: &dyn Fn(&str) -> bool| {
        let name = |path: &Path| path.strip_prefix(workspace()).unwrap().to_string_lossy().replace('\\', "/");
        let pages = documents().into_iter().filter(|(path, _)| is_counted(&name(path)));
        let mut words: Vec<usize> = pages.map(|(_, text)| text.split_whitespace().count()).collect();
        words.sort_unstable();
        (words.iter().sum::<usize>(), words[words.len() / 2])
    };
    let is_for_contributors =
        |name: &str| name.starts_with("docs/contributing/") || ["ARCHITECTURE.md", "CONTRIBUTING.md"].contains(&name);
    let (manual, median) = words_of(&|name| {
        name == "README.md" || name.starts_with("docs/") && name != "docs/commands.md" && !is_for_contributors(name)
    });
    assert!(manual <= 42_000 && median < 900, "the manual has {manual} words, and its median page {median}");
    let (changelog, _) = words_of(&|name| name == "CHANGELOG.md");
    assert!(changelog <= 3_000, "the changelog has {changelog} words");
    let (contributors, _) = words_of(&is_for_contributors);
    assert!(contributors <= 10_000, "the contributors' pages have {contributors} words");
}

#[test]
fn the_readme_is_short() {
    let lines = fs::read_to_string(workspace().join("README.md")).unwrap().lines().count();
    assert!(lines <= MAX_README_LINES, "README.md has {lines} lines");
}

#[test]
fn no_other_directory_holds_source() {
    for entry in fs::read_dir(workspace()).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let known = DIRECTORIES.contains(&name.as_str()) || name == "target" || name.starts_with('.');
        let holds = path.is_dir() && path.join("Cargo.toml").exists();
        assert!(known || !holds, "{name} holds source, and is not in the plan of the house");
    }
}
