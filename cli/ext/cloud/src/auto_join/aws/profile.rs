//! The profiles in `~/.aws/config` and `~/.aws/credentials`.

use std::{collections::BTreeMap, io, path::PathBuf};

use usher_client::settings::EnvLookup;

use super::super::{local::home_directory, lookup_error::LookupError};

/// Settings of a profile by their names. None is empty.
pub(super) type ProfileSettings = BTreeMap<String, String>;

pub(super) struct ProfileFiles {
    config: Option<PathBuf>,
    credentials: Option<PathBuf>,
    selected: Option<String>,
}

/// The profiles of both files.
pub(super) struct AwsProfiles {
    by_name: BTreeMap<String, ProfileSettings>,
    selected: Option<String>,
}

impl ProfileFiles {
    pub(super) fn new(environment: EnvLookup<'_>) -> Self {
        let file = |variable, name| {
            environment(variable)
                .map(PathBuf::from)
                .or_else(|| Some(home_directory(environment)?.join(".aws").join(name)))
        };
        Self {
            config: file("AWS_CONFIG_FILE", "config"),
            credentials: file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
            selected: environment("AWS_PROFILE").or_else(|| environment("AWS_DEFAULT_PROFILE")),
        }
    }

    pub(super) async fn read(&self) -> Result<AwsProfiles, LookupError> {
        let config = read(self.config.as_ref()).await?;
        let credentials = read(self.credentials.as_ref()).await?;
        Ok(AwsProfiles::parse(&config, &credentials, self.selected.clone()))
    }
}

/// A missing file is empty.
async fn read(file: Option<&PathBuf>) -> Result<String, LookupError> {
    let Some(file) = file else { return Ok(String::new()) };
    match tokio::fs::read_to_string(file).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        text => text.map_err(|source| LookupError::File { path: file.clone(), source }),
    }
}

impl AwsProfiles {
    /// A setting in `credentials` overrides the one in `config`.
    pub(super) fn parse(config: &str, credentials: &str, selected: Option<String>) -> Self {
        let mut by_name = BTreeMap::<String, ProfileSettings>::new();
        for (heading, settings) in sections(config).into_iter().chain(sections(credentials)) {
            let name = heading.trim_prefix("profile ").trim().trim_matches('"');
            by_name.entry(name.to_owned()).or_default().extend(settings);
        }
        // The default profile need not be written down.
        by_name.entry("default".to_owned()).or_default();
        Self { by_name, selected }
    }

    /// The name of the profile to use.
    pub(super) fn selected(&self) -> &str {
        self.selected.as_deref().unwrap_or("default")
    }

    pub(super) fn get(&self, name: &str) -> Option<&ProfileSettings> {
        self.by_name.get(name)
    }
}

/// The sections of an INI file, with their headings.
fn sections(text: &str) -> Vec<(&str, ProfileSettings)> {
    let mut sections = Vec::<(&str, ProfileSettings)>::new();
    // The indentation of a key without a value. Lines that are indented further belong to it, and not to the profile.
    let mut parent = None;
    for line in text.trim_start_matches('\u{feff}').lines() {
        let indentation = line.len() - line.trim_start().len();
        let line = without_comment(line).trim();
        if let Some(heading) = line.strip_circumfix('[', ']') {
            sections.push((heading.trim(), ProfileSettings::new()));
            parent = None;
        } else if let (Some((key, value)), Some((_, settings))) = (line.split_once('='), sections.last_mut())
            && parent.is_none_or(|parent| indentation <= parent)
        {
            parent = value.is_empty().then_some(indentation);
            settings.extend((!value.is_empty()).then(|| (key.trim().to_ascii_lowercase(), value.trim().to_owned())));
        }
    }
    sections
}

/// A comment begins with `#` or `;`, at the start of the line or after white space.
fn without_comment(line: &str) -> &str {
    let mut starts = line.match_indices(['#', ';']).filter_map(|(at, _)| line.get(..at));
    starts.find(|before| before.chars().next_back().is_none_or(char::is_whitespace)).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_has_its_sections_of_both_files() {
        let config = "\u{feff}[default]\nregion = a ; one\n# region = b\ns3 =\n  region = nested\n\n\
                      [ profile x ] # two\nRegion=c=d#e\r\n[profile y]\nregion = f\n";
        let profiles = AwsProfiles::parse(config, "[y]\nregion = g\n[z]\nregion =\n", None);
        for (name, expected) in [("default", Some("a")), ("x", Some("c=d#e")), ("y", Some("g")), ("z", None)] {
            assert_eq!(profiles.get(name).unwrap().get("region").map(String::as_str), expected, "{name}");
        }
    }
}
