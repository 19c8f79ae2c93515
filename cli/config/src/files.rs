//! Reads configuration files and directories. Each file is read once, because it may be a pipe.

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use super::{ConfigError, Warning, flags::AgentFlags};

/// Maximum size of a configuration file in bytes.
const MAX_FILE: u64 = 64 << 20;
/// Maximum number of files in a directory. More are an error.
const MAX_FILES: usize = 10_000;

/// Format of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigFormat {
    Json,
    Hcl,
}

impl ConfigFormat {
    fn by_name(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "json" => Some(Self::Json),
            "hcl" => Some(Self::Hcl),
            _ => None,
        }
    }

    /// Format by the file's extension.
    fn of(path: &Path) -> Option<Self> {
        Self::by_name(path.extension()?.to_str()?)
    }
}

/// Whether a file is the lock of an editor (`.#web.json`) or metadata of macOS (`._web.json`).
fn is_editor_leftover(path: &Path) -> bool {
    let name = path.file_name().map_or_default(|name| name.to_string_lossy());
    name.starts_with(".#") || name.starts_with("._")
}

/// The text of a configuration file.
#[derive(Debug)]
pub(crate) struct ConfigFile {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) format: ConfigFormat,
}

/// Configuration files in the order in which they are merged.
#[derive(Debug, Default)]
pub struct ConfigFiles {
    pub(crate) all: Vec<ConfigFile>,
    pub(crate) warnings: Vec<Warning>,
}

/// Files that `flags` name, with those in directories. A path that cannot be listed is kept, so that the later read
/// reports the error.
pub fn config_files(flags: &AgentFlags) -> Vec<PathBuf> {
    let has_format = |file: &PathBuf| flags.config_format.is_some() || ConfigFormat::of(file).is_some();
    let within = |path: &PathBuf| match list_directory(path) {
        Ok(mut files) => {
            files.retain(has_format);
            files
        }
        Err(_) => vec![path.clone()],
    };
    flags.config_files.iter().flat_map(within).collect()
}

/// Entries of a directory, sorted by name.
fn list_directory(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files: Vec<PathBuf> = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    files.retain(|file| !is_editor_leftover(file));
    files.sort();
    Ok(files)
}

impl ConfigFiles {
    /// Reads all files and directories that `flags` name.
    pub fn of(flags: &AgentFlags) -> Result<Self, ConfigError> {
        let format = format_of(flags)?;
        let mut files = Self::default();
        flags.config_files.iter().try_for_each(|path| files.read(path, format))?;
        // The image's entrypoint names /consul/config, and users often name it or its files again. The last mention
        // counts.
        let mut seen = HashSet::new();
        files.all.reverse();
        files.all.retain(|file| seen.insert(PathBuf::from(&file.name)));
        files.all.reverse();
        Ok(files)
    }

    /// Reads one more file, which comes before the others.
    pub fn insert_first(&mut self, path: &Path, flags: &AgentFlags) -> Result<(), ConfigError> {
        let mut first = Self::default();
        first.read(path, format_of(flags)?)?;
        self.all.splice(..0, first.all);
        Ok(())
    }

    /// Reads a file, or the files of a directory sorted by name.
    pub(crate) fn read(&mut self, path: &Path, format: Option<ConfigFormat>) -> Result<(), ConfigError> {
        let io = |source| ConfigError::Io { path: path.to_owned(), source };
        if !fs::metadata(path).map_err(io)?.is_dir() {
            let format =
                format.or_else(|| ConfigFormat::of(path)).ok_or_else(|| ConfigError::NoFormat(path.to_owned()))?;
            return self.read_file(path, format);
        }
        let files = list_directory(path).map_err(io)?;
        if files.len() > MAX_FILES {
            return Err(ConfigError::TooManyFiles { path: path.to_owned(), limit: MAX_FILES });
        }
        for file in files {
            // Subdirectories, and links to directories, are skipped.
            if !fs::metadata(&file).map_err(|source| ConfigError::Io { path: file.clone(), source })?.is_file() {
                continue;
            }
            match format.or_else(|| ConfigFormat::of(&file)) {
                Some(format) => self.read_file(&file, format)?,
                None => self.warnings.push(Warning(format!(
                    "skipping file {}, extension must be .hcl or .json, or config format must be set",
                    file.display()
                ))),
            }
        }
        Ok(())
    }

    fn read_file(&mut self, path: &Path, format: ConfigFormat) -> Result<(), ConfigError> {
        self.all.push(ConfigFile { name: path.display().to_string(), text: read_text_file(path)?, format });
        Ok(())
    }

    /// Reads standard input, which is JSON if it begins with a brace.
    pub(crate) fn read_input(&mut self) -> Result<(), ConfigError> {
        let name = "standard input".to_owned();
        let text = read_text(Path::new(&name), io::stdin())?;
        let format = if text.trim_start().starts_with('{') { ConfigFormat::Json } else { ConfigFormat::Hcl };
        self.all.push(ConfigFile { name, text, format });
        Ok(())
    }
}

/// Reads a file however an editor has saved it.
pub fn read_text_file(path: &Path) -> Result<String, ConfigError> {
    read_text(path, File::open(path).map_err(|source| ConfigError::Io { path: path.to_owned(), source })?)
}

fn read_text(path: &Path, file: impl Read) -> Result<String, ConfigError> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE + 1)
        .read_to_end(&mut bytes)
        .map_err(|source| ConfigError::Io { path: path.to_owned(), source })?;
    if bytes.len() as u64 > MAX_FILE {
        return Err(ConfigError::TooLarge { path: path.to_owned(), limit: MAX_FILE });
    }
    usher_syntax::decode_text(&bytes)
        .map_err(|problem| ConfigError::NotText { source_name: path.display().to_string(), problem })
}

/// The format that `-config-format` sets for all files.
fn format_of(flags: &AgentFlags) -> Result<Option<ConfigFormat>, ConfigError> {
    match flags.config_format.as_deref() {
        None | Some("") => Ok(None),
        Some(name) => ConfigFormat::by_name(name).map(Some).ok_or(ConfigError::Format),
    }
}
