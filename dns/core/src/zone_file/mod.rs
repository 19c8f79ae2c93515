//! Reads zone files: master files of RFC 1035 section 5, with what BIND and Windows add to them. Pure: the caller reads
//! the files.
//!
//! ```text
//!   text ─► lexer (entries of words) ─► reader (directives, owners, TTLs) ─► rdata (by the table in `record_types`) ─► Zone
//!                                          └─► generate ($GENERATE), the caller ($INCLUDE)
//! ```
//!
//! No other module parses zone files. Names are in wire format without the root label; [`Zone`] finds records by name.
//!
//! A file's RRSIG records are answered if asked for, and are not added to other answers.

mod generate;
mod lexer;
mod location;
mod name;
mod rdata;
mod reader;
mod service_params;
#[cfg(test)]
mod tests;
mod words;
mod zone;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

pub(crate) use self::{
    name::labels_below,
    rdata::encode_values,
    zone::{RecordEntry, Zone, ZoneLookup},
};
use crate::wire::name::encoded_name;

/// Maximum number of records of a zone. 400,000 names take about 20 MB.
const MAX_RECORDS: usize = 4_000_000;
/// Maximum size of the records of a zone in bytes.
const MAX_RECORD_BYTES: usize = 512 * 1024 * 1024;
/// Maximum number of files that are included, each inclusion counted.
const MAX_INCLUDES: u16 = 1000;
/// Maximum depth of files that include files.
const MAX_INCLUDE_DEPTH: usize = 16;
/// Maximum number of words of one record. No RDATA has as many bytes.
const MAX_WORDS: usize = 100_000;
/// Maximum number of warnings that are kept.
const MAX_WARNINGS: usize = 10;

/// A zone, as read from its file. Clones share the records.
#[derive(Clone, Debug)]
pub struct ZoneFile {
    pub name: String,
    pub path: PathBuf,
    pub warnings: Vec<ZoneFileError>,
    /// Files as a generator leaves them when it fails: included ones without any text, and the zone's own if the zone has
    /// no record but the SOA.
    pub empty_files: Vec<PathBuf>,
    /// Why the file could not be loaded. The zone then has no records, and its names get SERVFAIL.
    pub error: Option<String>,
    pub(crate) zone: Arc<Zone>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("zone {zone:?}: {location}: {problem}")]
pub struct ZoneFileError {
    zone: String,
    /// The path, and the line of the error if it has one.
    location: String,
    problem: String,
}

impl ZoneFile {
    /// Parses the `text` of the file at `path`, to which `$INCLUDE` is relative.
    pub fn read(
        name: String,
        path: PathBuf,
        text: &str,
        includes: &mut dyn IncludeFiles,
    ) -> Result<Self, ZoneFileError> {
        let error = |location, problem| ZoneFileError { zone: name.clone(), location, problem };
        let error_at = |it: ZoneFileProblem| error(format!("{} line {}", it.path.display(), it.line), it.text);
        let origin = encoded_name(name.trim_end_matches('.'))
            .map_err(|_| error(path.display().to_string(), "its name is not a DNS name".into()))?;
        let mut includes = EmptyFileRecorder { includes, empty_files: Vec::new() };
        let (zone, warnings) = Zone::read(&path, text, &origin, &mut includes).map_err(error_at)?;
        let mut empty_files = includes.empty_files;
        empty_files.extend((zone.record_count() <= 1).then(|| path.clone()));
        Ok(Self {
            warnings: warnings.into_iter().map(error_at).collect(),
            empty_files,
            error: None,
            zone: Arc::new(zone),
            name,
            path,
        })
    }

    /// A zone whose file has this error. `None` if `name` is no DNS name, so that no query could be for it.
    pub fn unusable(name: String, path: PathBuf, error: String) -> Option<Self> {
        let zone = Arc::new(Zone::new(&encoded_name(&name).ok()?));
        Some(Self { name, path, warnings: Vec::new(), empty_files: Vec::new(), error: Some(error), zone })
    }

    pub fn record_count(&self) -> usize {
        self.zone.record_count()
    }
}

/// A place in a zone file, and what is wrong there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZoneFileProblem {
    /// The file: the zone's own or an included one.
    pub(crate) path: PathBuf,
    /// The line, from 1.
    pub(crate) line: u32,
    /// The error, and what to write instead.
    pub(crate) text: String,
}

/// Error in a line of the file that is being read.
#[derive(Debug, PartialEq, Eq)]
struct LineError {
    line: u32,
    text: String,
}

impl LineError {
    fn new(line: u32, text: impl Into<String>) -> Self {
        Self { line, text: text.into() }
    }
}

/// Reads included files, and notes those without text.
struct EmptyFileRecorder<'a> {
    includes: &'a mut dyn IncludeFiles,
    empty_files: Vec<PathBuf>,
}

impl IncludeFiles for EmptyFileRecorder<'_> {
    fn read(&mut self, path: &Path) -> std::io::Result<String> {
        let text = self.includes.read(path)?;
        self.empty_files.extend(text.trim().is_empty().then(|| path.to_owned()));
        Ok(text)
    }
}

/// Reads included files.
pub trait IncludeFiles {
    /// The text of a file, or why it cannot be read.
    fn read(&mut self, path: &Path) -> std::io::Result<String>;
}
