//! Flags of `usher services register` for one check of the service: one for each [setting of a check](CHECK_SETTINGS).
//! Pure.
//!
//! The flag with the target determines the kind of the check. Every other flag must belong to that kind. The agent
//! enforces the rest: limits of times, and whether scripts may run.

use std::{collections::BTreeMap, time::Duration};

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Value, json};
use usher_model::check::{AppliesTo, CHECK_SETTINGS, CheckSetting, CheckSpec, HealthStatus, SettingType};
use usher_syntax::values::go_duration;

use crate::commands::CommandError;

/// Default interval of a check.
const INTERVAL: Duration = Duration::from_secs(10);

/// Flags for the service's check: the values that are given, by the names of the settings.
#[derive(Clone, Debug, Default)]
pub struct CheckFlags(BTreeMap<&'static str, Value>);

impl CheckFlags {
    /// Builds the check from the flags. `None` if no flag is given.
    pub fn check(&self) -> Result<Option<CheckSpec>, CommandError> {
        let mut spec = CheckSpec::from_settings(|setting| self.0.get(setting.name).cloned().unwrap_or_default());
        let Some((first, _)) = spec.settings().next() else { return Ok(None) };
        let Some(kind) = spec.kind() else {
            return Err(usage(format!(
                "-{} needs a flag for the type of the check, such as -check-http or -check-ttl.",
                flag_name(first.name)
            )));
        };
        let target =
            kind.targets().iter().find(|name| self.0.contains_key(**name)).map_or_else(String::new, |it| flag_name(it));
        if let Some((other, _)) = spec.settings().find(|(setting, _)| !setting.applies_to(kind)) {
            let flag = flag_name(other.name);
            return Err(usage(if other.is_target() {
                format!(
                    "-{target} and -{flag} cannot be combined: flags define a single check. Define several in a file."
                )
            } else {
                format!("-{flag} cannot be used with -{target}.")
            }));
        }
        if kind.is_polled() {
            spec.interval.get_or_insert(INTERVAL);
        }
        Ok(Some(spec))
    }
}

impl Args for CheckFlags {
    fn augment_args(command: Command) -> Command {
        command.args(settings().map(to_arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for CheckFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for setting in settings() {
            let given = matches.get_many::<Value>(&flag_name(setting.name)).into_iter().flatten().cloned();
            let value = given.reduce(|earlier, value| merge(setting.value_type, earlier, value));
            self.0.extend(value.map(|value| (setting.name, value)));
        }
        Ok(())
    }
}

/// The settings that have a flag, first those of the kinds. A check of a service belongs to it and has its token.
fn settings() -> impl Iterator<Item = &'static CheckSetting> {
    let (of_kinds, general): (Vec<_>, Vec<_>) = CHECK_SETTINGS
        .iter()
        .filter(|setting| !matches!(setting.name, "service_id" | "token"))
        .partition(|setting| matches!(setting.applies_to, AppliesTo::Of(_)));
    of_kinds.into_iter().chain(general)
}

fn flag_name(setting: &str) -> String {
    match setting {
        "deregister_critical_service_after" => "check-deregister-after".to_owned(),
        name => format!("check-{}", name.replace('_', "-")),
    }
}

fn to_arg(setting: &'static CheckSetting) -> Arg {
    let name = flag_name(setting.name);
    let arg = Arg::new(name.clone()).long(name).help_heading("Check options").help(help(setting));
    let arg = arg.value_parser(|text: &str| parse(setting, text));
    match setting.value_type {
        SettingType::Flag => {
            arg.value_name("true|false").num_args(0..=1).require_equals(true).default_missing_value("true")
        }
        SettingType::Number => arg.value_name("number"),
        SettingType::Text => arg.value_name("text"),
        SettingType::Status => arg.value_name("status"),
        SettingType::List => arg.value_name("text").action(ArgAction::Append),
        SettingType::ListMap => arg.value_name("name: value").action(ArgAction::Append),
        SettingType::Duration => arg.value_name("time"),
    }
}

fn help(setting: &CheckSetting) -> String {
    let mut help = setting.help.to_owned();
    if let AppliesTo::Of(kinds) = setting.applies_to
        && !setting.is_target()
    {
        let mut flags: Vec<String> = kinds
            .iter()
            .filter_map(|kind| kind.targets().first())
            .map(|target| format!("-{}", flag_name(target)))
            .collect();
        let last = flags.pop().unwrap_or_default();
        let others = if flags.is_empty() { String::new() } else { format!("{} or ", flags.join(", ")) };
        help += &format!(" Only with {others}{last}.");
    }
    if matches!(setting.value_type, SettingType::List | SettingType::ListMap) {
        help += " May be given several times.";
    }
    match (setting.name, setting.default) {
        ("interval", _) => help += " The default is 10s.",
        (_, "") => {}
        (_, default) => help += &format!(" The default is {default}."),
    }
    help.replace('`', "")
}

/// Parses the value of a flag to that of the setting.
fn parse(setting: &CheckSetting, text: &str) -> Result<Value, String> {
    Ok(match setting.value_type {
        SettingType::Flag => text.parse::<bool>().map_err(|error| error.to_string())?.into(),
        SettingType::Number => text.parse::<u32>().map_err(|error| error.to_string())?.into(),
        SettingType::Duration => i64::try_from(go_duration(text)?.as_nanos()).unwrap_or(i64::MAX).into(),
        // With an empty variable of a script for its value, the program would run outside of the container.
        SettingType::Text if text.is_empty() && (setting.is_target() || setting.name == "docker_container_id") => {
            return Err("it must not be empty".to_owned());
        }
        SettingType::Status if matches!(HealthStatus::from(text), HealthStatus::Other(_)) => {
            return Err("it must be passing, warning or critical".to_owned());
        }
        SettingType::Text | SettingType::Status => text.into(),
        SettingType::List => json!([text]),
        SettingType::ListMap => match text.split_once(':') {
            Some((name, value)) if !name.trim().is_empty() => json!({name.trim(): [value.trim()]}),
            _ => return Err("it must be name: value".to_owned()),
        },
    })
}

/// Adds the value of a repeated flag to the earlier ones.
fn merge(value_type: SettingType, earlier: Value, value: Value) -> Value {
    match (value_type, earlier, value) {
        (SettingType::List, Value::Array(earlier), Value::Array(more)) => earlier.into_iter().chain(more).collect(),
        (SettingType::ListMap, Value::Object(mut earlier), Value::Object(more)) => {
            for (name, values) in more {
                let known = earlier.remove(&name).unwrap_or_else(|| json!([]));
                earlier.insert(name, merge(SettingType::List, known, values));
            }
            earlier.into()
        }
        (_, _, value) => value,
    }
}

fn usage(text: String) -> CommandError {
    CommandError::Usage(text)
}

#[cfg(test)]
mod tests {
    use usher_model::definition::check_to_json;

    use super::*;

    fn described(args: &[&str]) -> Result<Option<Value>, String> {
        let command = CheckFlags::augment_args(clap::Command::new("register").no_binary_name(true));
        let matches = command.try_get_matches_from(args).map_err(|error| error.to_string())?;
        let flags = CheckFlags::from_arg_matches(&matches).map_err(|error| error.to_string())?;
        let spec = flags.check().map_err(|error| error.to_string())?;
        Ok(spec.as_ref().map(|spec| check_to_json(spec).into()))
    }

    #[test]
    fn flags_become_one_check() {
        let table = [
            (&[][..], None),
            (&["--check-http=http://x/"], Some(json!({"HTTP": "http://x/", "Interval": "10s"}))),
            (
                &[
                    "--check-http=https://x/",
                    "--check-header=A: b:c",
                    "--check-header=A:d",
                    "--check-method=PUT",
                    "--check-body=B",
                    "--check-disable-redirects",
                    "--check-tls-skip-verify",
                    "--check-tls-server-name=s",
                    "--check-interval=1m",
                    "--check-timeout=2s",
                    "--check-success-before-passing=2",
                    "--check-failures-before-warning=3",
                    "--check-failures-before-critical=4",
                    "--check-deregister-after=90s",
                    "--check-output-max-size=5",
                    "--check-status=passing",
                    "--check-id=i",
                    "--check-name=n",
                    "--check-notes=o",
                ],
                Some(json!({
                    "HTTP": "https://x/", "Header": {"A": ["b:c", "d"]}, "Method": "PUT", "Body": "B", "Notes": "o",
                    "DisableRedirects": true, "TLSSkipVerify": true, "TLSServerName": "s", "Interval": "1m0s",
                    "Timeout": "2s", "SuccessBeforePassing": 2, "FailuresBeforeWarning": 3, "FailuresBeforeCritical": 4,
                    "DeregisterCriticalServiceAfter": "1m30s", "OutputMaxSize": 5, "Status": "passing", "CheckID": "i",
                    "Name": "n",
                })),
            ),
            (&["--check-tcp=x:1"], Some(json!({"TCP": "x:1", "Interval": "10s"}))),
            (&["--check-udp=x:1"], Some(json!({"UDP": "x:1", "Interval": "10s"}))),
            (
                &["--check-grpc=x:1/s", "--check-grpc-use-tls"],
                Some(json!({"GRPC": "x:1/s", "GRPCUseTLS": true, "Interval": "10s"})),
            ),
            (
                &["--check-h2ping=x:1", "--check-h2ping-use-tls=false"],
                Some(json!({"H2PING": "x:1", "H2PingUseTLS": false, "Interval": "10s"})),
            ),
            (
                &["--check-dns=a.b", "--check-dns-server=1.1.1.1:53", "--check-dns-type=MX", "--check-dns-expect=10 m"],
                Some(json!({
                    "DNS": "a.b", "DNSServer": "1.1.1.1:53", "DNSType": "MX", "DNSExpect": ["10 m"], "Interval": "10s",
                })),
            ),
            (
                &["--check-args=a", "--check-args=-b", "--check-docker-container-id=d", "--check-shell=/bin/sh"],
                Some(
                    json!({"ScriptArgs": ["a", "-b"], "DockerContainerID": "d", "Shell": "/bin/sh", "Interval": "10s"}),
                ),
            ),
            (
                &["--check-os-service=sshd"],
                Some(json!({"ScriptArgs": ["systemctl", "is-active", "--", "sshd"], "Interval": "10s"})),
            ),
            (&["--check-ttl=30s"], Some(json!({"TTL": "30s"}))),
            (&["--check-alias-service=s"], Some(json!({"AliasService": "s"}))),
            (
                &["--check-alias-node=n", "--check-alias-service=s"],
                Some(json!({"AliasNode": "n", "AliasService": "s"})),
            ),
        ];
        for (args, expected) in table {
            assert_eq!(described(args), Ok(expected), "{args:?}");
        }
    }

    #[test]
    fn errors_name_the_flag() {
        let table = [
            (&["--check-interval=1s"][..], "-check-interval needs a flag for the type of the check"),
            (&["--check-http=h", "--check-tcp=t"], "-check-http and -check-tcp cannot be combined"),
            (&["--check-tcp=t", "--check-method=PUT"], "-check-method cannot be used with -check-tcp"),
            (&["--check-ttl=1s", "--check-interval=1s"], "-check-interval cannot be used with -check-ttl"),
            (&["--check-args=a", "--check-shell=sh"], "-check-shell cannot be used with -check-args"),
            (&["--check-http="], "--check-http"),
            (&["--check-http=h", "--check-interval=soon"], "--check-interval"),
            (&["--check-ttl=-1s"], "it must be greater than zero"),
            (&["--check-http=h", "--check-header=nothing"], "it must be name: value"),
            (&["--check-http=h", "--check-status=well"], "it must be passing, warning or critical"),
        ];
        for (args, expected) in table {
            let error = described(args).unwrap_err();
            assert!(error.contains(expected), "{args:?}: {error}");
        }
    }
}
