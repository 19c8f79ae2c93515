//! Reads the objects that a directory declares.

use std::{
    collections::btree_map::Entry,
    path::{Path, PathBuf},
    rc::Rc,
};

use serde_json::Value;
use usher_syntax::{
    hcl::{self, NamedBlock},
    schema::{InputSource, SchemaError, normalise},
    values::did_you_mean,
};
use walkdir::{DirEntry, WalkDir};

use super::{
    kinds::KINDS,
    object::{DeclaredObject, DeclaredObjects, Kind, Place},
};
use crate::{commands::CommandError, output::Output};

/// The contents of the files.
#[derive(Default)]
pub(super) struct Declarations {
    /// The kinds that occur, if only as an empty block.
    pub(super) kinds: Vec<&'static Kind>,
    pub(super) objects: DeclaredObjects,
    /// Each with its file and line.
    pub(super) errors: Vec<String>,
}

pub(super) fn read(directory: &Path, out: &mut Output) -> Result<Declarations, CommandError> {
    let mut declarations = Declarations::default();
    for file in list(directory)? {
        if is_declaration(&file) {
            match usher_config::read_text_file(&file) {
                Ok(text) => declarations.add_file(&file.into(), &text),
                Err(error) => declarations.errors.push(error.to_string()),
            }
        } else if !has_extension(&file, "md") {
            out.problem(format!("Skipping {}: its name does not end in .hcl or .json", file.display()));
        }
    }
    Ok(declarations)
}

/// The files in a directory and below it, except hidden ones.
pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let is_hidden = |path: &Path| path != directory && path.file_name().is_some_and(is_hidden_name);
    let walk = WalkDir::new(directory).follow_links(true).sort_by_file_name().into_iter();
    let mut files = Vec::new();
    for entry in walk.filter_entry(|entry: &DirEntry| !is_hidden(entry.path())) {
        match entry {
            Ok(entry) => files.extend(entry.file_type().is_file().then(|| entry.into_path())),
            // The lock of an editor is a link to nothing.
            Err(error) if error.path().is_some_and(is_hidden) => {}
            Err(error) => return Err(CommandError::Other(format!("Error listing the files: {error}"))),
        }
    }
    Ok(files)
}

fn is_hidden_name(name: &std::ffi::OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}

pub(super) fn is_declaration(file: &Path) -> bool {
    has_extension(file, "hcl") || has_extension(file, "json")
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|own| own.eq_ignore_ascii_case(extension))
}

impl Declarations {
    fn add_file(&mut self, file: &Rc<Path>, text: &str) {
        let groups = match hcl::parse_blocks(text) {
            Ok(groups) => groups,
            Err(error) => return self.errors.push(format!("{}:{error}", file.display())),
        };
        for group in groups {
            let Some(kind) = KINDS.into_iter().find(|kind| kind.keyword == group.keyword) else {
                let place = Place { file: Rc::clone(file), line: group.line };
                self.errors.push(format!("{place}: {}", unknown_keyword(&group.keyword)));
                continue;
            };
            if !self.kinds.contains(&kind) {
                self.kinds.push(kind);
            }
            for block in group.blocks {
                if let Err(error) = self.add_block(kind, &block, file) {
                    self.errors.push(error);
                }
            }
        }
    }

    fn add_block(&mut self, kind: &'static Kind, block: &NamedBlock, file: &Rc<Path>) -> Result<(), String> {
        let place = |line| Place { file: Rc::clone(file), line };
        let error = |line, problem| format!("{}: {}: {problem}", place(line), kind.object(&block.name, &Value::Null));
        let fields = normalise(&block.fields, (kind.fields)(), InputSource::File)
            .map_err(|problem| error(block.line_of(path_of(&problem)), problem.to_string()))?;
        let object = (kind.complete)(kind.object(&block.name, &fields.value.into()))
            .map_err(|problem| error(block.line, problem))?;
        match self.objects.entry(object.key()) {
            Entry::Vacant(entry) => _ = entry.insert(DeclaredObject { object, place: place(block.line) }),
            Entry::Occupied(first) => {
                return Err(error(block.line, format!("{} declares the same object: remove one", first.get().place)));
            }
        }
        Ok(())
    }
}

fn unknown_keyword(keyword: &str) -> String {
    let known = KINDS.map(|kind| kind.keyword);
    match did_you_mean(keyword, known) {
        Some(meant) => format!("unknown kind of block {keyword:?} (did you mean {meant}?)"),
        None => format!("unknown kind of block {keyword:?}: expected one of {}", known.join(", ")),
    }
}

fn path_of(error: &SchemaError) -> &str {
    match error {
        SchemaError::UnknownKeys(keys) => keys.first().map_or("", |key| &key.path),
        SchemaError::WrongType { path, .. }
        | SchemaError::EnterpriseOnly { path, .. }
        | SchemaError::Duration { path, .. } => path,
    }
}
