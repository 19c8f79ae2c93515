//! Reads the entries of a zone file: directives, and records with the owner, TTL and class that they may leave out. Pure.

use std::{
    mem,
    path::{Path, PathBuf},
    str::from_utf8,
};

use usher_invariant::DebugUnwrap as _;

use super::{
    IncludeFiles, LineError, MAX_INCLUDE_DEPTH, MAX_INCLUDES, MAX_RECORD_BYTES, MAX_RECORDS, MAX_WARNINGS,
    ZoneFileProblem,
    generate::{self, Range},
    lexer::{EntryStart, Word, ZoneLexer},
    name::{self, labels_below},
    rdata,
    words::{Words, duration},
    zone::{KeyRange, Zone},
};
use crate::{
    record_types::{TypeEntry, by_code, by_name, numbered},
    wire::{name::display_name, rtype},
};

/// The record that a file without SOA gets, so that a list of a few names is a zone.
const DEFAULT_SOA: &str = "@ 3600 IN SOA @ hostmaster 1 3600 600 86400 60";
/// The TTL of records before which the file has none: the minimum of this SOA record.
const DEFAULT_TTL: u32 = 60;

/// The owner of the entries that begin with a blank.
#[derive(Clone, Copy, Debug)]
enum Owner {
    /// No entry had one yet.
    Unset,
    Inside(KeyRange),
    /// A name of another zone: its records are left out.
    Outside,
}

/// Settings that an included file begins with, and that are restored after it.
#[derive(Clone, Debug)]
struct FileScope {
    /// Origin of relative names, in wire format without the root label.
    origin: Vec<u8>,
    owner: Owner,
    file: u16,
}

struct Reader<'i> {
    zone: Zone,
    /// The TTL of `$TTL`, or of a SOA record without any.
    default_ttl: Option<u32>,
    last_ttl: Option<u32>,
    files: Vec<PathBuf>,
    /// The files that include the one being read, and that one.
    open_files: Vec<PathBuf>,
    includes: &'i mut dyn IncludeFiles,
    warnings: Vec<ZoneFileProblem>,
    /// Lines that `$GENERATE` has made, and the bytes of their templates. Those that the zone leaves out count, too.
    generated_lines: usize,
    generated_bytes: usize,
}

impl Zone {
    /// Reads the zone `origin` (wire format without the root label) from `text`, the content of the file at `path`.
    ///
    /// Also returns what other name servers refuse or leave out, at most [`MAX_WARNINGS`].
    pub(crate) fn read(
        path: &Path,
        text: &str,
        origin: &[u8],
        includes: &mut dyn IncludeFiles,
    ) -> Result<(Self, Vec<ZoneFileProblem>), ZoneFileProblem> {
        let mut reader = Reader {
            zone: Self::new(origin),
            default_ttl: None,
            last_ttl: None,
            files: Vec::new(),
            open_files: Vec::new(),
            includes,
            warnings: Vec::new(),
            generated_lines: 0,
            generated_bytes: 0,
        };
        let scope = FileScope { origin: origin.to_vec(), owner: Owner::Unset, file: 0 };
        reader.read_file(path, text, scope.clone())?;
        if !reader.zone.has_soa() {
            reader.read_file(path, DEFAULT_SOA, scope)?;
        }
        let replaced = reader.zone.finish().map_err(|(record, reason)| {
            let name = by_code(record.rtype).map_or("", |entry| entry.name);
            reader.problem(record.file, LineError::new(record.line, format!("{name}: {reason}")))
        })?;
        for record in replaced {
            let text = "a later record of the name replaces this one";
            reader.warn(record.file, LineError::new(record.line, text));
        }
        Ok((reader.zone, reader.warnings))
    }
}

impl Reader<'_> {
    fn read_file(&mut self, path: &Path, text: &str, mut scope: FileScope) -> Result<(), ZoneFileProblem> {
        scope.file = u16::try_from(self.files.len()).debug_unwrap_or(u16::MAX);
        self.files.push(path.to_owned());
        self.open_files.push(path.to_owned());
        let mut lexer = ZoneLexer::new(text.as_bytes(), 1);
        let mut words = Vec::new();
        loop {
            let entry = lexer.next_entry(&mut words).map_err(|error| self.problem(scope.file, error))?;
            let Some(start) = entry else { break };
            match words.as_slice() {
                [directive, values @ ..] if directive.text.starts_with(b"$") => {
                    self.directive(directive, values, &mut scope)?;
                }
                words => self.record(start, words, &mut scope).map_err(|error| self.problem(scope.file, error))?,
            }
        }
        self.open_files.pop();
        Ok(())
    }

    fn problem(&self, file: u16, error: LineError) -> ZoneFileProblem {
        let path = self.files.get(usize::from(file)).cloned().debug_unwrap();
        ZoneFileProblem { path, line: error.line, text: error.text }
    }

    fn warn(&mut self, file: u16, warning: LineError) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push(self.problem(file, warning));
        }
    }

    fn directive(
        &mut self,
        directive: &Word<'_>,
        values: &[Word<'_>],
        scope: &mut FileScope,
    ) -> Result<(), ZoneFileProblem> {
        let name = String::from_utf8_lossy(directive.text).to_uppercase();
        let mut words = Words::new(values, directive.line, &name);
        let result = match name.as_str() {
            "$ORIGIN" => change_origin(&mut words, &mut scope.origin),
            "$TTL" => self.change_ttl(&mut words),
            "$GENERATE" => self.generate(&mut words, values, scope),
            "$INCLUDE" => {
                let (path, text, origin) =
                    self.include(&mut words, &scope.origin).map_err(|error| self.problem(scope.file, error))?;
                self.read_file(&path, &text, FileScope { origin, ..scope.clone() })?;
                Ok(())
            }
            // BIND writes it into its own copies of zones: the time at which they expire.
            "$DATE" => return Ok(()),
            _ => Err(words.error("there is no such directive: these are $ORIGIN, $TTL, $INCLUDE and $GENERATE")),
        };
        let result = result.and_then(|()| match words.next_if_any() {
            Some(word) if name != "$GENERATE" => {
                Err(words.error(format!("{:?} is one value too many", String::from_utf8_lossy(word.text))))
            }
            _ => Ok(()),
        });
        result.map_err(|error| self.problem(scope.file, error))
    }

    fn change_ttl(&mut self, words: &mut Words<'_, '_>) -> Result<(), LineError> {
        let word = words.next("a duration such as 3600 or 1h")?;
        let wrong = || words.error(format!("{:?} is not a duration", String::from_utf8_lossy(word.text)));
        self.default_ttl = Some(duration(word.text).ok_or_else(wrong)?);
        Ok(())
    }

    /// The path, the text and the origin of an included file. Its path is relative to the file that includes it.
    fn include(&mut self, words: &mut Words<'_, '_>, origin: &[u8]) -> Result<(PathBuf, String, Vec<u8>), LineError> {
        let word = words.next("the path of a file")?;
        let Ok(named) = from_utf8(word.text) else { return Err(words.error("the path is not UTF-8")) };
        let mut inner_origin = origin.to_vec();
        if !words.is_empty() {
            change_origin(words, &mut inner_origin)?;
        }
        let directory = self.open_files.last().and_then(|file| file.parent()).unwrap_or(Path::new(""));
        let path = directory.join(named);
        if self.open_files.contains(&path) {
            return Err(words.error(format!("{} includes itself", path.display())));
        }
        if self.open_files.len() > MAX_INCLUDE_DEPTH {
            return Err(words.error(format!("more than {MAX_INCLUDE_DEPTH} files include each other")));
        }
        if self.files.len() > usize::from(MAX_INCLUDES) {
            return Err(words.error(format!("a zone includes at most {MAX_INCLUDES} files")));
        }
        let text = self.includes.read(&path).map_err(|error| words.error(format!("{}: {error}", path.display())))?;
        Ok((path, text, inner_origin))
    }

    fn generate(&mut self, words: &mut Words<'_, '_>, values: &[Word<'_>], scope: &FileScope) -> Result<(), LineError> {
        let range = Range::parse(words)?;
        let owner = words.next("the name of the records, such as host-$")?;
        self.zone.check_room_for(range.count()).map_err(|text| words.error(text))?;
        let [_, _, rest @ ..] = values else { return Ok(()) };
        let header = RecordFields::parse(rest, owner.line)?;
        let template = generate::template(header.values);
        self.generated_lines += range.count();
        let bytes = range.count().saturating_mul(owner.text.len() + header.type_text.len() + template.len());
        self.generated_bytes = self.generated_bytes.saturating_add(bytes);
        if self.generated_lines > MAX_RECORDS || self.generated_bytes > MAX_RECORD_BYTES {
            let megabytes = MAX_RECORD_BYTES >> 20;
            let text = format!("a zone generates at most {MAX_RECORDS} lines and {megabytes} MiB: use smaller ranges");
            return Err(words.error(text));
        }
        let ttl = header.ttl.map_or_default(|ttl| ttl.to_string());
        let name = String::from_utf8_lossy(header.type_text);
        for number in range.numbers() {
            let mut line = Vec::new();
            let expanded = generate::expand(owner.text, number, &mut line).and_then(|()| {
                line.extend(format!(" {ttl} {name} ").into_bytes());
                generate::expand(&template, number, &mut line)
            });
            expanded.map_err(|text| words.error(text))?;
            let mut record = Vec::new();
            let mut read = || {
                ZoneLexer::new(&line, owner.line).next_entry(&mut record)?;
                self.record(EntryStart::Word, &record, &mut scope.clone())
            };
            read().map_err(|error| {
                words.error(format!("it generates `{}`: {}", String::from_utf8_lossy(&line).trim(), error.text))
            })?;
        }
        Ok(())
    }

    fn record(&mut self, start: EntryStart, words: &[Word<'_>], scope: &mut FileScope) -> Result<(), LineError> {
        let (line, values) = match (start, words) {
            (EntryStart::Word, [owner, values @ ..]) => {
                scope.owner = self.owner(owner, scope)?;
                (owner.line, values)
            }
            _ => (words.first().map_or(0, |word| word.line), words),
        };
        let header = RecordFields::parse(values, line)?;
        let key = match scope.owner {
            Owner::Inside(key) => key,
            Owner::Outside => return Ok(()),
            Owner::Unset => {
                let text = "the record has no name: write it, or `@` for the zone's own, at the start of the line";
                return Err(LineError::new(line, text));
            }
        };
        if matches!(header.code, WINS | WINSR) {
            let text = "WINS is only supported by Windows: the record is ignored";
            self.warn(scope.file, LineError::new(line, text));
            return Ok(());
        }
        let type_text = String::from_utf8_lossy(header.type_text);
        let mut words = Words::new(header.values, header.line, &type_text);
        let data = self.zone.add_record(key, header.code, (scope.file, line), |out| {
            rdata::encode(header.code, header.entry, &mut words, &scope.origin, out)
        })?;
        let ttl = match header.ttl.or(self.default_ttl).or(self.last_ttl) {
            Some(ttl) => ttl,
            None if header.code == rtype::SOA => {
                let minimum = data.last_chunk().copied().map(u32::from_be_bytes).debug_unwrap_or(DEFAULT_TTL);
                *self.default_ttl.insert(minimum)
            }
            None => DEFAULT_TTL,
        };
        self.zone.set_last_ttl(ttl);
        self.last_ttl = header.ttl.or(self.last_ttl);
        Ok(())
    }

    fn owner(&mut self, word: &Word<'_>, scope: &FileScope) -> Result<Owner, LineError> {
        let mut owner = Vec::with_capacity(64);
        name::encode(word.text, &scope.origin, &mut owner).map_err(|text| LineError::new(word.line, text))?;
        if let Some(labels) = labels_below(&owner, self.zone.origin()) {
            let key = self.zone.add_name(&labels).map_err(|text| LineError::new(word.line, text))?;
            return Ok(Owner::Inside(key));
        }
        let text = format!("{} is not in the zone: its records are ignored", display_name(&owner));
        self.warn(scope.file, LineError::new(word.line, text));
        Ok(Owner::Outside)
    }
}

fn change_origin(words: &mut Words<'_, '_>, origin: &mut Vec<u8>) -> Result<(), LineError> {
    let word = words.next("a domain name")?;
    let old = mem::take(origin);
    name::encode(word.text, &old, origin).map_err(|text| words.error(text))
}

/// Types of Windows' DNS server, from the range for private use.
const WINS: u16 = 65281;
const WINSR: u16 = 65282;

/// The fields of a record behind its owner.
struct RecordFields<'w, 't> {
    ttl: Option<u32>,
    type_text: &'t [u8],
    code: u16,
    entry: Option<&'static TypeEntry>,
    line: u32,
    values: &'w [Word<'t>],
}

impl<'w, 't> RecordFields<'w, 't> {
    /// TTL and class may be left out and come in any order. `line` is that of the word before `words`.
    fn parse(words: &'w [Word<'t>], line: u32) -> Result<Self, LineError> {
        let mut ttl = None;
        let mut rest = words;
        loop {
            let Some((word, values)) = rest.split_first() else {
                let text = "the record type is missing: a record is `NAME TTL IN TYPE DATA`, such as `www 3600 IN A 192.0.2.1`";
                return Err(LineError::new(line, text));
            };
            rest = values;
            let text = word.text;
            if text.first().is_some_and(u8::is_ascii_digit) && ttl.is_none() {
                ttl = duration(text);
                if ttl.is_some() {
                    continue;
                }
            }
            // Windows notes when a client registered the record: `[AGE:3641250]`.
            let is_age = text.starts_with(b"[AGE:") && text.ends_with(b"]");
            if is_age || text.eq_ignore_ascii_case(b"IN") || text.eq_ignore_ascii_case(b"CLASS1") {
                continue;
            }
            if let Some(entry) = by_name(text) {
                return Ok(Self {
                    ttl,
                    type_text: text,
                    code: entry.code,
                    entry: Some(entry),
                    line: word.line,
                    values,
                });
            }
            let code = match text.to_ascii_uppercase().as_slice() {
                b"WINS" => Some(WINS),
                b"WINSR" | b"WINS-R" => Some(WINSR),
                _ => numbered(text).filter(|code| !is_meta(*code)),
            };
            let text_of_word = String::from_utf8_lossy(text);
            let Some(code) = code else {
                let reason = match text.to_ascii_uppercase().as_slice() {
                    b"CH" | b"HS" | b"CS" | b"CHAOS" | b"HESIOD" => "is a class that is not served: write IN",
                    _ => "is not a record type: other types are written as `TYPE65280 \\# LENGTH HEX`",
                };
                return Err(LineError::new(word.line, format!("{text_of_word:?} {reason}")));
            };
            return Ok(Self { ttl, type_text: text, code, entry: by_code(code), line: word.line, values });
        }
    }
}

/// Types that only messages have (RFC 6895 section 3.1).
fn is_meta(code: u16) -> bool {
    matches!(code, 0 | 41 | 128..=255)
}
