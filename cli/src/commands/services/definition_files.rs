//! Service definitions from files. The configuration module reads and validates them, so the same files work for an agent.

use std::{
    path::{Path, PathBuf},
    slice,
};

use usher_config::{self as config, ConfigError, ServiceFiles, SourceContent};
use usher_model::ServiceDefinition;

use crate::{commands::error::CommandError, output::Output};

/// Services in files and directories, in order. Prints their warnings.
pub fn load_definitions(paths: &[PathBuf], out: &mut Output) -> Result<Vec<ServiceDefinition>, CommandError> {
    read(paths, true, out)
}

/// IDs of the services in files. To deregister services, the definitions need no other valid fields.
pub fn load_ids(paths: &[PathBuf], out: &mut Output) -> Result<Vec<String>, CommandError> {
    let services = read(paths, false, out)?;
    Ok(services.into_iter().map(|service| service.effective_id().to_string()).collect())
}

fn read(paths: &[PathBuf], to_register: bool, out: &mut Output) -> Result<Vec<ServiceDefinition>, CommandError> {
    let mut all = Vec::new();
    for path in paths {
        let ServiceFiles { services, contents, warnings } = config::load_services(slice::from_ref(path), to_register)
            .map_err(|error| with_advice(error, path, to_register))?;
        for warning in warnings {
            out.problem(warning.to_string());
        }
        if services.is_empty() {
            return Err(CommandError::Other(format!("Error: {} has no service definition", path.display())));
        }
        for content in &contents {
            report_unused_content(content, to_register, out)?;
        }
        all.extend(services);
    }
    Ok(all)
}

/// Reports the parts of a file that these commands do not use. A service is not registered without the check that was
/// meant for it.
fn report_unused_content(content: &SourceContent, to_register: bool, out: &mut Output) -> Result<(), CommandError> {
    let source = &content.source;
    if to_register && !content.checks.is_empty() {
        return Err(CommandError::Other(format!(
            "Error: {source} has checks outside of a service, which this command cannot register: {}. Move them into the \
             service. Outside of it, a check without service_id is the node's, and its failure takes out all services of the host.",
            content.checks.join(", ")
        )));
    }
    if !content.settings.is_empty() {
        out.problem(format!("Warning: ignoring the agent settings in {source}: {}", content.settings.join(", ")));
    } else if content.services.is_empty() {
        out.problem(format!("Warning: {source} has no service definition"));
    }
    Ok(())
}

/// Adds advice for an argument that looks like the name of a service. These commands have no `-config-format`.
fn with_advice(error: ConfigError, path: &Path, to_register: bool) -> CommandError {
    let word = path.display();
    let text = match &error {
        ConfigError::NoFormat(_) => format!("cannot read {word}: its name must end in .hcl or .json"),
        error => error.to_string(),
    };
    let is_name = path != "-" && path.extension().is_none() && path.file_name() == Some(path.as_os_str());
    let flag = if to_register { "-name" } else { "-id" };
    let advice = if is_name {
        format!(". If \"{word}\" is a service and not a file, write {flag}={word}")
    } else {
        String::new()
    };
    CommandError::Other(format!("Error: {text}{advice}"))
}

#[cfg(test)]
mod tests {
    use std::{fs, io};

    use usher_model::definition::service_to_json;

    use super::*;

    fn read(files: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let directory = tempfile::tempdir().unwrap();
        let mut paths = Vec::new();
        for (name, text) in files {
            let path = directory.path().join(name);
            fs::write(&path, text).unwrap();
            paths.push(path);
        }
        let mut out = Output::new(io::sink(), io::sink());
        let prefix = format!("{}/", directory.path().display());
        match load_definitions(&paths, &mut out) {
            Ok(services) => Ok(services.iter().map(|service| service_to_json(service).to_string()).collect()),
            Err(error) => Err(error.to_string().replace(&prefix, "")),
        }
    }

    #[test]
    fn several_services_of_several_files() {
        let many = r#"{"services": [{"name": "m1", "port": 1}, {"name": "m2"}], "service": {"name": "m3"}}"#;
        let hcl = "service {\n  name = \"hcl\"\n  checks = [{ttl = \"1h\"}]\n}\ndata_dir = \"x\"\n";
        let read = read(&[("many.json", many), ("svc.hcl", hcl)]).unwrap();
        // Default weights may be included or not.
        let read: Vec<String> =
            read.iter().map(|body| body.replace(r#","Weights":{"Passing":1,"Warning":1}"#, "")).collect();
        let expected = [
            r#"{"Name":"m1","Port":1}"#,
            r#"{"Name":"m2"}"#,
            r#"{"Name":"m3"}"#,
            r#"{"Name":"hcl","Checks":[{"TTL":"1h0m0s"}]}"#,
        ];
        assert_eq!(read, expected);
    }

    #[test]
    fn ids_are_enough_to_deregister() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.json");
        fs::write(
            &path,
            r#"{"services": [{"id": "a1"}, {"name": "b", "check": {"tcp": "x"}}, {"name": "c", "id": "c1"}]}"#,
        )
        .unwrap();
        let mut out = Output::new(io::sink(), io::sink());
        assert_eq!(load_ids(&[path], &mut out).unwrap(), ["a1", "b", "c1"]);
    }

    #[test]
    fn errors_name_file_and_key() {
        let table = [
            ("unk.json", r#"{"service": {"name": "a", "bogus": 1}}"#, "invalid config key service.bogus"),
            ("typ.json", r#"{"service": {"name": "a", "port": "x"}}"#, "service.port"),
            ("top.hcl", "bogus = 1\n", "invalid config key bogus"),
            ("none.json", r#"{"services": [{"name": "a"}, {"port": 1}]}"#, "service number 2: Missing service name"),
            (
                "chk.json",
                r#"{"service": {"name": "a", "check": {"tcp": "x:1"}}}"#,
                "service \"a\": Invalid check: Interval",
            ),
            ("bad.json", "{", "EOF"),
            ("empty.json", "", "has no service definition"),
            ("empty.hcl", "# nothing\n", "has no service definition"),
            (
                "loose.json",
                r#"{"service": {"name": "b"}, "check": {"name": "c", "ttl": "1s"}}"#,
                "outside of a service",
            ),
        ];
        for (name, text, key) in table {
            let error = read(&[("good.json", r#"{"service": {"name": "a"}}"#), (name, text)]).unwrap_err();
            assert!(error.starts_with("Error: ") && error.contains(name) && error.contains(key), "{error}");
            assert!(!error.contains('\n'), "{error}");
        }
    }
}
