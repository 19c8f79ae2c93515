//! Checks that sibling modules do not depend on each other in cycles, not even through other modules.
//!
//! The dependencies of a module are its paths with `crate::`, `super::` and `self::`. For a re-export, the module that
//! defines the item counts. Methods called on a value are not considered.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::LazyLock,
};

use regex::Regex;
use usher_tests::workspace;

/// The path of a module from the crate root, which is empty for the root itself.
type ModulePath = Vec<String>;
/// The children of one module, each with the siblings it depends on.
type Uses = BTreeMap<String, BTreeSet<String>>;

static FOR_TESTS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"#\[cfg\((all\()?test[^\]]*\]\s*(pub(\(\w+\))? )?(use|mod|fn|if)[^;]*;").unwrap());
static COMMENTS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"//[^\n]*").unwrap());
static RELATIVE_PATHS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b(crate|super|self)::").unwrap());
static IMPORTS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\buse\s+([^;]+);").unwrap());

/// Removes comments and test code from a source.
fn product_code(source: &str) -> String {
    let own = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    FOR_TESTS.replace_all(&COMMENTS.replace_all(own, ""), "").into_owned()
}

fn is_test(path: &Path) -> bool {
    let name = path.file_stem().unwrap().to_string_lossy().into_owned();
    let is_one = |part: &str| matches!(part, "tests" | "testing" | "simulation" | "simulated" | "fuzzing");
    is_one(&name) || path.components().any(|part| is_one(&part.as_os_str().to_string_lossy()))
}

/// Parses the use tree at the start of `text`, such as `a::{b, c::d as e}`. Adds each path with `prefix` and the name
/// it is imported as, and returns the rest of the text.
fn read_paths<'t>(text: &'t str, prefix: &[String], found: &mut Vec<(String, ModulePath)>) -> &'t str {
    let mut path = prefix.to_vec();
    let mut rest = text.trim_start();
    loop {
        if let Some(mut group) = rest.strip_prefix('{') {
            loop {
                group = group.trim_start_matches(|letter: char| letter.is_whitespace() || letter == ',');
                if let Some(behind) = group.strip_prefix('}') {
                    return behind;
                }
                let behind = read_paths(group, &path, found);
                if behind.len() == group.len() {
                    return behind;
                }
                group = behind;
            }
        }
        let length = rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(rest.len());
        if length == 0 {
            break;
        }
        path.push(rest[..length].to_owned());
        rest = &rest[length..];
        match rest.strip_prefix("::") {
            Some(next) => rest = next.trim_start(),
            None => break,
        }
    }
    let rest = rest.trim_start_matches('*');
    path.pop_if(|last| last == "self" && !prefix.is_empty());
    let (name, rest) = match rest.strip_prefix(" as ") {
        Some(renamed) => {
            let length = renamed.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
            renamed.split_at(length.unwrap_or(renamed.len()))
        }
        None => (path.last().map_or("", String::as_str), rest),
    };
    let name = name.to_owned();
    if path.len() > prefix.len() || text.trim_start().starts_with("self") {
        found.push((name, path));
    }
    rest
}

/// The modules of a crate.
#[derive(Default)]
struct Modules {
    sources: BTreeMap<ModulePath, String>,
    /// Imports and re-exports of each module, by their name there.
    imports: BTreeMap<ModulePath, BTreeMap<String, ModulePath>>,
}

impl Modules {
    fn read(root: &Path) -> Self {
        let mut modules = Self::default();
        modules.read_directory(root, root);
        modules.read_imports();
        modules
    }

    fn read_imports(&mut self) {
        let imports = self.sources.iter().map(|(module, source)| {
            let mut paths = Vec::new();
            IMPORTS.captures_iter(source).for_each(|import| _ = read_paths(&import[1], &[], &mut paths));
            let paths = paths.into_iter().filter_map(|(name, path)| Some((name, self.absolute(module, &path)?)));
            (module.clone(), paths.collect())
        });
        self.imports = imports.collect();
    }

    fn read_directory(&mut self, directory: &Path, root: &Path) {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let inner = path.strip_prefix(root).unwrap();
            if path.is_dir() {
                self.read_directory(&path, root);
            } else if path.extension().is_some_and(|extension| extension == "rs") && !is_test(inner) {
                self.add(inner, &fs::read_to_string(&path).unwrap());
            }
        }
    }

    fn add(&mut self, file: &Path, source: &str) {
        let parts = file.with_extension("");
        let mut module: ModulePath = parts.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        module.pop_if(|last| matches!(last.as_str(), "mod" | "lib" | "main"));
        self.sources.entry(module).or_default().push_str(&product_code(source));
    }

    /// Resolves a path from the crate root; `None` if it leads into another crate.
    fn absolute(&self, module: &[String], path: &[String]) -> Option<ModulePath> {
        let mut absolute = module.to_vec();
        let mut rest = path;
        match path.first()?.as_str() {
            "crate" => absolute.clear(),
            "self" | "super" => {}
            child => {
                absolute.push(child.to_owned());
                return self.sources.contains_key(&absolute).then(|| [module, path].concat());
            }
        }
        let is_relative = |name: &str| ["crate", "self", "super"].contains(&name);
        while let Some((first, others)) = rest.split_first().filter(|(first, _)| is_relative(first)) {
            if first == "super" {
                absolute.pop();
            }
            rest = others;
        }
        Some([absolute, rest.to_vec()].concat())
    }

    /// The module that defines the item with this path, through all re-exports.
    fn owner(&self, path: &[String], steps: usize) -> ModulePath {
        let depth = (0..=path.len()).rev().find(|depth| self.sources.contains_key(&path[..*depth])).unwrap_or(0);
        let (module, item) = path.split_at(depth);
        let import = item.first().and_then(|name| self.imports.get(module)?.get(name));
        match import.filter(|import| steps > 0 && *import != path) {
            Some(import) => self.owner(&[import.as_slice(), &item[1..]].concat(), steps - 1),
            None => module.to_vec(),
        }
    }

    /// The dependencies between the children of each module.
    fn uses(&self) -> BTreeMap<ModulePath, Uses> {
        let mut uses: BTreeMap<ModulePath, Uses> = BTreeMap::new();
        for (module, source) in &self.sources {
            let mut paths = Vec::new();
            // The second `super` of `super::super` does not begin a path.
            let begins_path = |found: &regex::Match<'_>| !source[..found.start()].ends_with("::");
            for found in RELATIVE_PATHS.find_iter(source).filter(begins_path) {
                read_paths(&source[found.start()..], &[], &mut paths);
            }
            for (_, path) in paths {
                let Some(path) = self.absolute(module, &path) else { continue };
                let owner = self.owner(&path, 8);
                let shared = module.iter().zip(&owner).take_while(|(one, other)| one == other).count();
                // A module and its children are not siblings.
                if let (Some(one), Some(other)) = (module.get(shared), owner.get(shared)) {
                    let level = uses.entry(module[..shared].to_vec()).or_default();
                    level.entry(one.clone()).or_default().insert(other.clone());
                }
            }
        }
        uses
    }
}

/// Finds a cycle of dependencies.
fn find_cycle(uses: &Uses) -> Option<Vec<String>> {
    fn walk(module: &str, uses: &Uses, way: &mut Vec<String>, done: &mut BTreeSet<String>) -> Option<Vec<String>> {
        if let Some(at) = way.iter().position(|known| known == module) {
            return Some([&way[at..], &[module.to_owned()]].concat());
        }
        if !done.contains(module) {
            way.push(module.to_owned());
            let found = uses.get(module).into_iter().flatten().find_map(|next| walk(next, uses, way, done));
            if found.is_some() {
                return found;
            }
            way.pop();
            done.insert(module.to_owned());
        }
        None
    }
    let mut done = BTreeSet::new();
    uses.keys().find_map(|module| walk(module, uses, &mut Vec::new(), &mut done))
}

#[test]
fn no_two_modules_beside_each_other_need_each_other() {
    let mut cycles = Vec::new();
    // The simulation and the tests are no part of the program, and the third crate is one file.
    let is_checked = |name: &String| !matches!(name.as_str(), "tests/simulation" | "tests" | "cluster/base/invariant");
    for name in super::workspace_members().into_iter().filter(is_checked) {
        let modules = Modules::read(&workspace().join(&name).join("src"));
        assert!(modules.sources.len() > 2, "{name} has modules");
        for (module, uses) in modules.uses() {
            let cycle = find_cycle(&uses).map(|cycle| cycle.join(" needs "));
            cycles.extend(cycle.map(|cycle| format!("{name} {}: {cycle}", module.join("::"))));
        }
    }
    assert!(cycles.is_empty(), "{}", cycles.join("\n"));
}

#[test]
fn cycles_are_found() {
    let cycle = |files: &[(&str, &str)]| {
        let mut modules = Modules::default();
        files.iter().for_each(|(file, source)| modules.add(Path::new(file), source));
        modules.read_imports();
        modules.uses().into_iter().find_map(|(module, uses)| Some((module.join("::"), find_cycle(&uses)?.join(" "))))
    };
    let found = |module: &str, way: &str| Some((module.to_owned(), way.to_owned()));
    let root = ("lib.rs", "mod a;\nmod b;\npub use a::{Item, other as renamed};");
    assert_eq!(cycle(&[root, ("a.rs", ""), ("b.rs", "use crate::a::Item;")]), None);
    for path in ["crate::b::x()", "use super::{b::{self}, c}", "use super::b", "crate::{c, b::x}"] {
        assert_eq!(
            cycle(&[root, ("a.rs", &format!("{path};")), ("b.rs", "use super::Item;")]),
            found("", "a b a"),
            "{path}"
        );
    }
    assert_eq!(cycle(&[root, ("a.rs", "use super::b;"), ("b.rs", "crate::renamed();")]), found("", "a b a"));
    // Files in a directory, and a directory with a re-export in another file.
    let inner = [root, ("a/mod.rs", "mod c;\nmod d;\npub use self::c::X;"), ("a/c.rs", "use super::d;"), ("b.rs", "")];
    assert_eq!(cycle(&[&inner[..], &[("a/d.rs", "use super::X;")]].concat()), found("a", "c d c"));
    // The code after the declaration of a module of tests.
    let (declared, needing) = ("mod c;\n#[cfg(test)]\nmod tests;\npub use self::c::X;", "use super::X;");
    assert_eq!(
        cycle(&[root, ("a/mod.rs", declared), ("a/c.rs", "use super::d;"), ("a/d.rs", needing)]),
        found("a", "c d c")
    );
    assert_eq!(cycle(&[&inner[..], &[("a/d.rs", "// super::X\n#[cfg(test)]\nuse super::c;\n")]].concat()), None);
    assert_eq!(
        cycle(&[root, ("a/mod.rs", ""), ("a/e.rs", "use super::super::b;"), ("b.rs", "super::a::e();")]),
        found("", "a b a")
    );
}
