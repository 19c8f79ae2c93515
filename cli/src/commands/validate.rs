//! `usher validate`: checks configuration files without starting an agent.

use std::{path::PathBuf, process::ExitCode};

use serde_json::json;
use usher_agent as agent;
use usher_cloud::auto_join;
use usher_config::{self as config, AgentFlags, SourceContent};
use usher_syntax::counted;

use super::{CommandError, format::FormatFlags};
use crate::output::Output;

/// Validate configuration files and directories
///
/// Reads all of them together, as 'usher agent' would, and reports errors. Give all files and directories of the agent,
/// because a partial configuration may be invalid. Files with only services and checks, as for 'usher services
/// register', can be validated alone: an invalid definition in them is an error.
///
/// Lists what each file defines. Files that the agent needs, such as certificates
/// and zones, are read as well. Invalid services and checks are reported: an agent skips them, so as in Consul the
/// configuration is still valid. With -quiet they are errors.
///
/// Examples:
///     usher validate /etc/usher.d
///     usher validate base.hcl services.json
///     usher validate web.json
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Read all files as 'hcl' or 'json', regardless of their names.
    #[arg(long, value_name = "format")]
    config_format: Option<String>,
    /// Print nothing if the configuration is valid, and fail if a service or check is invalid.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false")]
    quiet: bool,
    #[command(flatten)]
    format: FormatFlags,
    /// Files and directories.
    #[arg(value_name = "path")]
    paths: Vec<PathBuf>,
}

pub fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.paths.is_empty() {
        return Err(CommandError::Usage("Must specify at least one config file or directory".into()));
    }
    let flags = AgentFlags {
        config_files: args.paths.clone(),
        config_format: args.config_format.clone(),
        ..AgentFlags::default()
    };
    let failed = |problem: &dyn std::fmt::Display| CommandError::Other(format!("Config validation failed: {problem}"));
    let config = config::load_for_validation(&flags, auto_join::parse_entry).map_err(|error| failed(&error))?;
    let files = agent::check_files(&config).map_err(|error| failed(&error))?;
    if args.quiet {
        return match config.refused_definitions.as_slice() {
            [] => Ok(ExitCode::SUCCESS),
            refused => Err(failed(&refused.join("; "))),
        };
    }
    let warnings: Vec<String> = config.warnings.iter().map(ToString::to_string).collect();
    let sources = config
        .contents
        .iter()
        .map(|it| json!({"Source": it.source, "Services": it.services, "Checks": it.checks, "Settings": it.settings}));
    let report = json!({
        "Sources": sources.collect::<Vec<_>>(), "Files": files, "Warnings": warnings, "LeftOut": config.refused_definitions,
    });
    if args.format.print_if_json(out, &report)? {
        return Ok(ExitCode::SUCCESS);
    }
    // Scripts compare standard output with that of Consul.
    config.contents.iter().map(describe).chain(files).for_each(|line| out.problem(line));
    for warning in warnings {
        out.problem(format!("warning: {warning}"));
    }
    for refused in &config.refused_definitions {
        out.problem(format!("error: an agent leaves this out: {refused}"));
    }
    out.line("Configuration is valid!")?;
    if !config.refused_definitions.is_empty() {
        let left_out = counted(config.refused_definitions.len(), "invalid definition");
        out.problem(format!("An agent starts with it, but without {left_out}. Add -quiet to make that a failure."));
    } else if config.contents.iter().all(|content| content.settings.is_empty()) {
        out.problem("These files have only services and checks. An agent needs its settings, too.");
    }
    Ok(ExitCode::SUCCESS)
}

/// Lists the definitions of a source in one line.
fn describe(content: &SourceContent) -> String {
    let SourceContent { source, services, service_checks, checks, settings } = content;
    let list = |kind: &str, names: &[String]| match names {
        [] => None,
        [name] => Some(format!("{kind} {name}")),
        names => Some(format!("{} {kind}s: {}", names.len(), names.join(", "))),
    };
    let of_services = match service_checks {
        0 => None,
        1 => Some("1 check of a service".to_owned()),
        number => Some(format!("{number} checks of services")),
    };
    let parts = [list("service", services), of_services, list("check", checks), list("setting", settings)];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    if parts.is_empty() { format!("{source}: nothing") } else { format!("{source}: {}", parts.join("; ")) }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    /// Runs the command on files in `directory`. Returns whether it succeeded.
    fn validate(directory: &Path, names: &[&str], quiet: bool) -> bool {
        let paths = names.iter().map(|name| directory.join(name)).collect();
        let args = Args { config_format: None, quiet, format: FormatFlags::default(), paths };
        run(&args, &mut Output::new(std::io::sink(), std::io::sink())).is_ok()
    }

    #[test]
    fn nothing_to_check_is_an_error() {
        let args = Args { config_format: None, quiet: false, format: FormatFlags::default(), paths: Vec::new() };
        let error = run(&args, &mut Output::new(std::io::sink(), std::io::sink())).unwrap_err();
        assert_eq!(error.to_string(), "Must specify at least one config file or directory");
    }

    #[test]
    fn files_and_directories_together() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
        fs::create_dir(directory.path().join("d")).unwrap();
        write("good.hcl", "data_dir = \"/x\" bind_addr = \"127.0.0.1\"");
        write("part.json", "{\"log_level\": \"WARN\"}");
        write("d/part.json", "{\"data_dir\": \"/y\", \"bind_addr\": \"127.0.0.1\"}");
        write("bad.json", "{\"bogus\": true}");
        for (names, valid) in [
            (&["good.hcl"][..], true),
            (&["good.hcl", "part.json"], true),
            (&["part.json"], false),
            (&["d"], true),
            (&["good.hcl", "bad.json"], false),
            (&["missing.json"], false),
        ] {
            assert_eq!(validate(directory.path(), names, false), valid, "{names:?}");
            assert_eq!(validate(directory.path(), names, true), valid, "{names:?}");
        }
        write("refused.json", "{\"data_dir\": \"/y\", \"bind_addr\": \"127.0.0.1\", \"service\": {\"port\": 1}}");
        assert!(validate(directory.path(), &["refused.json"], false), "as in Consul");
        assert!(!validate(directory.path(), &["refused.json"], true));
    }
}
