//! Sources of the configuration, and the order in which they are merged. Later sources win.
//!
//! ```text
//!   defaults ◄ dev defaults ◄ lists from flags ◄ files, directories ◄ variables ◄ values from flags ◄ -hcl
//! ```
//!
//! Each source is parsed and validated alone, so that an error names its file, and then merged. Services and checks
//! become definitions at once, which take a fraction of the memory of their JSON values.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use serde_json::{Map, Value};
use usher_local::{validate_declared_check, validate_declared_service};
use usher_model::{
    ServiceDefinition, ServiceId, ServiceOrigin,
    check::CheckSpec,
    definition::{check_from_normalised, service_from_normalised},
    discoverability::is_unspecified,
    limits::InstanceSize,
};
use usher_syntax::hcl;

use super::{
    ConfigError, Warning,
    files::{ConfigFiles, ConfigFormat},
    flags::AgentFlags,
    invalid,
    key::{KeyTable, SettingKey, ValueType},
    keys::{AGENT_TABLE, Settings},
    repeated_keys::parse_json,
    schema::{IneffectiveKey, InputSource, SchemaError, normalise},
    variables::VariableSettings,
};

/// The merged settings, with canonical names and valid types.
#[derive(Debug, Default)]
pub struct MergedConfig {
    /// All but services and checks.
    pub(crate) value: Map<String, Value>,
    pub(crate) services: Vec<ServiceDefinition>,
    pub(crate) checks: Vec<CheckSpec>,
    pub(crate) warnings: Vec<Warning>,
    /// Services and checks that cannot be registered, with source and reason.
    pub(crate) refused_definitions: Vec<String>,
    /// Definitions by file, and by text from flags.
    pub(crate) contents: Vec<SourceContent>,
    /// Whether refused definitions stay in `services`. Otherwise they are left out.
    pub(crate) keep_refused: bool,
    /// Sources of services and checks by their kind, their ID, and the service that a check belongs to.
    pub(crate) declared: BTreeMap<(&'static str, String, String), String>,
}

/// Definitions of a file or another source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceContent {
    pub source: String,
    /// IDs of its services.
    pub services: Vec<String>,
    /// Number of checks that belong to these services.
    pub service_checks: usize,
    /// IDs of its other checks.
    pub checks: Vec<String>,
    /// Names of its other settings.
    pub settings: Vec<String>,
}

/// Merges the files with the flags.
pub fn merge(flags: &AgentFlags, files: &ConfigFiles) -> Result<MergedConfig, ConfigError> {
    let mut merged = MergedConfig { warnings: files.warnings.clone(), ..MergedConfig::default() };
    merged.merge_source("the defaults", &defaults(AGENT_TABLE, SettingKey::default_value))?;
    merged.parse_variables(&flags.variables.defaults)?;
    if flags.dev {
        merged.merge_source("the defaults of -dev", &defaults(AGENT_TABLE, |key| key.dev.to_owned()))?;
        merged.parse_variables(&flags.variables.dev)?;
    }
    merged.merge_source("flags", &Value::Object(flags.lists.clone()))?;
    merged.parse_all(files)?;
    merged.parse_variables(&flags.variables.settings)?;
    merged.merge_source("flags", &Value::Object(flags.values.clone()))?;
    for (number, text) in flags.hcl.iter().enumerate() {
        merged.parse(&format!("-hcl number {}", number + 1), text, ConfigFormat::Hcl)?;
    }
    merged.refuse_oversized_services();
    Ok(merged)
}

/// Parses merged values.
pub(crate) fn parse_settings(values: &Map<String, Value>) -> Result<Settings, ConfigError> {
    AGENT_TABLE.check_ranges(values).map_err(ConfigError::Invalid)?;
    serde_json::from_value(Value::Object(values.clone()))
        .map_err(|error| invalid(format!("the merged configuration: {error}")))
}

/// Services that files, directories and standard input (`-`) declare, in order. Everything else in them is validated and
/// ignored. With `to_register` it is an error if an agent would refuse one of the definitions.
pub fn load_services(paths: &[PathBuf], to_register: bool) -> Result<ServiceFiles, ConfigError> {
    let mut files = ConfigFiles::default();
    for path in paths {
        if path == "-" { files.read_input()? } else { files.read(path, None)? }
    }
    let mut merged = MergedConfig { keep_refused: true, warnings: files.warnings.clone(), ..MergedConfig::default() };
    merged.parse_all(&files)?;
    if to_register && !merged.refused_definitions.is_empty() {
        return Err(ConfigError::Refused(merged.refused_definitions));
    }
    Ok(ServiceFiles { services: merged.services, contents: merged.contents, warnings: merged.warnings })
}

/// The result of [`load_services`].
pub struct ServiceFiles {
    pub services: Vec<ServiceDefinition>,
    /// The definitions of each file.
    pub contents: Vec<SourceContent>,
    pub warnings: Vec<Warning>,
}

/// The address that a file means. A program that listens on all addresses is reached at that of its node.
fn address_for_clients(address: &str) -> &str {
    if is_unspecified(address.trim()) { "" } else { address.trim() }
}

/// Default values of the settings in `table`.
fn defaults(table: &KeyTable, select: fn(&SettingKey) -> String) -> Value {
    let mut values = Map::new();
    for key in table.effective {
        let value = match (key.value_type, select(key).as_str()) {
            (ValueType::Object(table), _) => defaults(table, select),
            (_, "") => continue,
            (ValueType::Bool | ValueType::Int, text) => text.parse().unwrap_or_else(|_| Value::from(text)),
            (_, text) => Value::from(text),
        };
        values.insert(key.name.to_owned(), value);
    }
    Value::Object(values)
}

impl MergedConfig {
    fn parse_all(&mut self, files: &ConfigFiles) -> Result<(), ConfigError> {
        files.all.iter().try_for_each(|file| self.parse(&file.name, &file.text, file.format))
    }

    fn parse_variables<'a>(&mut self, all: impl IntoIterator<Item = &'a VariableSettings>) -> Result<(), ConfigError> {
        all.into_iter().try_for_each(|settings| self.parse(&settings.variable, &settings.json, ConfigFormat::Json))
    }

    fn parse(&mut self, name: &str, text: &str, format: ConfigFormat) -> Result<(), ConfigError> {
        let failed = |location: Option<hcl::TextPosition>, problem: String| {
            let location = location.map_or_default(|at| format!(":{}:{}", at.line, at.column));
            ConfigError::Parse { place: format!("{name}{location}"), problem }
        };
        if format == ConfigFormat::Hcl {
            let parsed = hcl::parse(text).map_err(|error| failed(Some(error.at), error.problem))?;
            let content = self.check_and_merge(name, &Value::Object(parsed.value)).map_err(|error| {
                let location = first_path(&error).and_then(|path| parsed.positions.get(path)).copied();
                failed(location, describe_schema_error(&error))
            })?;
            self.contents.push(content);
            return Ok(());
        }
        // An empty file is valid, as in HCL.
        if text.trim().is_empty() {
            return Ok(());
        }
        let (value, repeated_keys) = parse_json(text).map_err(|error| {
            let (at, problem) = hcl::locate_json_error(&error, text);
            failed(Some(at), problem)
        })?;
        self.warnings.extend(repeated_keys.iter().map(|key| {
            Warning(format!("{name}: an object has the key {key} more than once, and only the last value takes effect"))
        }));
        let content =
            self.check_and_merge(name, &value).map_err(|error| failed(None, describe_schema_error(&error)))?;
        self.contents.push(content);
        Ok(())
    }

    fn merge_source(&mut self, name: &str, value: &Value) -> Result<(), ConfigError> {
        let failed = |error: SchemaError| ConfigError::Parse { place: name.to_owned(), problem: error.to_string() };
        self.check_and_merge(name, value).map_err(failed).map(drop)
    }

    fn check_and_merge(&mut self, name: &str, value: &Value) -> Result<SourceContent, SchemaError> {
        // `null` sets nothing.
        if value.is_null() {
            return Ok(SourceContent { source: name.to_owned(), ..SourceContent::default() });
        }
        let mut normalised = normalise(value, AGENT_TABLE, InputSource::File)?;
        for (single, list) in [("service", "services"), ("check", "checks")] {
            let Some(one) = normalised.value.remove(single) else { continue };
            if let Value::Array(items) = normalised.value.entry(list).or_insert_with(|| Value::Array(Vec::new())) {
                items.push(one);
            }
        }
        let content = self.take_definitions(name, &mut normalised.value);
        AGENT_TABLE.merge(&mut self.value, normalised.value);
        self.warnings.extend(normalised.ineffective.iter().map(|unused| Warning::unused(name, unused)));
        Ok(content)
    }
}

impl MergedConfig {
    /// Moves the services and checks out of a source's value. Records those that cannot be registered, and warns of checks
    /// that can never pass. Scripts are allowed at this point, because whether they may run is known only after the merge.
    fn take_definitions(&mut self, source: &str, value: &mut Map<String, Value>) -> SourceContent {
        let [services, checks] = ["services", "checks"].map(|list| objects(value.shift_remove(list)));
        let settings = value.keys().cloned().collect();
        let mut content = SourceContent { source: source.to_owned(), settings, ..SourceContent::default() };
        for (number, item) in services.enumerate() {
            let mut service = service_from_normalised(item, InputSource::File);
            service.origin = ServiceOrigin::File(source.to_owned());
            let tagged = service.tagged_addresses.values_mut().map(|tagged| &mut tagged.address);
            for address in tagged.chain([&mut service.address]) {
                *address = address_for_clients(address).to_owned();
            }
            let location = location(source, "service", &service.name, number);
            if let Err(error) = validate_declared_service(&service, true) {
                self.refused_definitions.push(format!("{location}: {error}{}", interval_hint(&service.checks)));
                self.services.extend(self.keep_refused.then_some(service));
                continue;
            }
            service.checks.iter().for_each(|check| self.warn_if_hopeless(&location, check));
            content.service_checks += service.checks.len();
            let id = &service.effective_id();
            self.warn_if_declared("service", id, "", source);
            content.services.push(id.to_string());
            self.services.push(service);
        }
        for (number, item) in checks.enumerate() {
            let check = check_from_normalised(&item);
            let location =
                location(source, "check", if check.name.is_empty() { &check.id } else { &check.name }, number);
            if let Err(error) = validate_declared_check(&check, true) {
                self.refused_definitions.push(format!("{location}: {error}{}", interval_hint([&check])));
                continue;
            }
            self.warn_if_hopeless(&location, &check);
            let id = &check.effective_id();
            self.warn_if_declared("check", id, &check.service_id, source);
            content.checks.push(id.to_string());
            self.checks.push(check);
        }
        content
    }

    /// Leaves out the services that exceed a limit together with the checks that name them by `service_id`, and these checks.
    fn refuse_oversized_services(&mut self) {
        let mut attached: BTreeMap<ServiceId, usize> = BTreeMap::new();
        for check in &self.checks {
            *attached.entry(check.service_id.clone()).or_default() += 1;
        }
        let mut refused = BTreeSet::new();
        self.services.retain(|service| {
            let id = &service.effective_id();
            let Some(checks) = attached.get(id) else { return true };
            let size = InstanceSize::new(id, &service.name, &service.tags, service.checks.len() + checks);
            let Err(error) = size.check_growth(InstanceSize::default(), id) else { return true };
            self.refused_definitions.push(format!("service {id:?} with the checks that have its service_id: {error}"));
            refused.insert(id.clone());
            false
        });
        self.checks.retain(|check| !refused.contains(&check.service_id));
    }

    /// Warns of a definition that replaces an earlier one.
    fn warn_if_declared(&mut self, kind: &'static str, id: &str, owner: &str, source: &str) {
        if let Some(before) = self.declared.insert((kind, id.to_owned(), owner.to_owned()), source.to_owned()) {
            let place = if before == source { format!("in {source}") } else { format!("in {before} and in {source}") };
            self.warnings.push(Warning(format!(
                "{kind} \"{id}\" is declared twice, {place}: only the last one takes effect. Give each its own id"
            )));
        }
    }

    fn warn_if_hopeless(&mut self, location: &str, check: &CheckSpec) {
        let warning = |problem| Warning(format!("{location}: a check can never pass: {problem}"));
        self.warnings.extend(usher_probe::validate(check).err().map(warning));
    }
}

/// The objects in a list.
fn objects(list: Option<Value>) -> impl Iterator<Item = Map<String, Value>> {
    let items = if let Some(Value::Array(items)) = list { items } else { Vec::new() };
    items.into_iter().filter_map(|item| if let Value::Object(object) = item { Some(object) } else { None })
}

/// Advice for a check that lacks its interval. Flags and labels have a default, files have none in Consul.
fn interval_hint<'a>(checks: impl IntoIterator<Item = &'a CheckSpec>) -> &'static str {
    let lacks_interval = |check: &CheckSpec| check.interval.is_none() && check.kinds().any(|kind| kind.is_polled());
    if checks.into_iter().any(lacks_interval) { ". Give the check an interval, such as \"10s\"" } else { "" }
}

/// Describes an error in a source. A name at the top is that of a service, written as for the HTTP API.
fn describe_schema_error(error: &SchemaError) -> String {
    let SchemaError::UnknownKeys(keys) = error else { return error.to_string() };
    let Some(name) = keys.iter().find(|key| key.path.eq_ignore_ascii_case("name")) else { return error.to_string() };
    format!(
        "invalid config key {}: in a file, the fields of a service stand inside of {{\"service\": {{…}}}}, in HCL inside \
         of service {{ … }}",
        name.path
    )
}

/// Names a definition in a message: by its name, or by its number if it has none.
fn location(source: &str, kind: &str, name: &str, number: usize) -> String {
    match name {
        "" => format!("{source}: {kind} number {}", number + 1),
        name => format!("{source}: {kind} \"{name}\""),
    }
}

/// Path of the first key that an error names, without list indexes, as in the parser's positions.
fn first_path(error: &SchemaError) -> Option<&str> {
    let path = match error {
        SchemaError::UnknownKeys(keys) => &keys.first()?.path,
        SchemaError::WrongType { path, .. }
        | SchemaError::Duration { path, .. }
        | SchemaError::EnterpriseOnly { path, .. } => path,
    };
    Some(path.split('[').next().unwrap_or(path))
}

impl Warning {
    fn unused(source: &str, unused: &IneffectiveKey) -> Self {
        let why = unused.effect.reason();
        Self(format!("{source}: {} has no effect: it {why}", unused.path))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::tests::testdata;

    fn merged(path: PathBuf) -> Result<MergedConfig, ConfigError> {
        let flags = AgentFlags { config_files: vec![path], ..AgentFlags::default() };
        merge(&flags, &ConfigFiles::of(&flags)?)
    }

    #[test]
    fn a_file_may_be_empty() {
        let directory = tempfile::tempdir().unwrap();
        let empty_files = [("a.json", ""), ("b.json", " \n"), ("c.json", "null"), ("d.hcl", ""), ("e.json", "{}")];
        for (name, text) in empty_files.into_iter().chain([("._a.json", "\0\u{5}"), (".#a.hcl", "?")]) {
            fs::write(directory.path().join(name), text).unwrap();
        }
        assert!(merged(directory.path().to_owned()).is_ok());
    }

    #[test]
    fn json_and_hcl_mean_the_same() {
        let [json, hcl] = ["full.json", "full.hcl"].map(|name| merged(testdata(name)).unwrap());
        assert_eq!((&json.services, &json.checks), (&hcl.services, &hcl.checks));
        let (json, hcl) = (json.value, hcl.value);
        for (name, value) in &json {
            assert_eq!(Some(value), hcl.get(name), "{name}");
        }
        assert_eq!(json.len(), hcl.len());
    }
}
