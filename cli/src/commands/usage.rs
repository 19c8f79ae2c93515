//! Messages for arguments that are no command to run: the help, or an error in one line.
//!
//! The texts are built from clap's description and errors. Pure, except for [`UsageMessage::print`].

use std::{error::Error as _, ffi::OsString, process::ExitCode};

use clap::{
    Command,
    error::{ContextKind, ContextValue, ErrorKind},
};
use usher_syntax::values::did_you_mean;

pub use super::help::single_dash_flags;
use super::{argv::FlagError, help, surplus};
use crate::output::Output;

/// Commands that users expect, with the ones that do this.
const GUESSES: [(&str, &str); 7] = [
    ("catalog service", "services list"),
    ("checks", "status"),
    ("deregister", "services deregister"),
    ("explain", "dns explain"),
    ("health", "status"),
    ("nodes", "catalog nodes"),
    ("register", "services register"),
];

/// Consul's commands for its service mesh.
const MESH: [&str; 6] = ["config", "connect", "intention", "peering", "resource", "troubleshoot"];
/// Consul's commands for its enterprise edition.
const ENTERPRISE: [&str; 4] = ["license", "namespace", "partition", "segment"];

/// Exit code if the command is missing or unknown.
const NO_COMMAND: u8 = 127;
/// Exit code of other errors.
const FAILURE: u8 = 1;

/// Rewrites `usher help members` to `usher members -help`.
pub fn help_to_flag(mut argv: Vec<OsString>) -> Vec<OsString> {
    if argv.get(1).is_some_and(|word| word == "help") {
        argv.remove(1);
        argv.push("-help".into());
    }
    argv
}

/// A text with its output stream and the exit code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsageMessage {
    text: String,
    is_result: bool,
    code: u8,
}

impl UsageMessage {
    /// The command is missing. The text is the general help.
    pub fn no_command(root: &Command) -> Self {
        Self::problem(help::render(root, ""), NO_COMMAND)
    }

    /// A command of Consul that does not exist here, with any arguments. The exit code is not 127, which scripts take
    /// for a missing program.
    pub fn for_missing_command(argv: &[OsString]) -> Option<Self> {
        let name = argv.get(1)?.to_str()?;
        let known = if name == "acl" && argv.get(2).is_some_and(|word| word == "translate-rules") {
            TRANSLATE_RULES.to_owned()
        } else if name == "exec" {
            EXEC.to_owned()
        } else if MESH.contains(&name) {
            format!("'{name}' belongs to Consul's service mesh, which is not part of Usher.")
        } else if ENTERPRISE.contains(&name) {
            format!("'{name}' belongs to Consul Enterprise, whose features are not part of Usher.")
        } else {
            return None;
        };
        Some(Self::problem(known, FAILURE))
    }

    /// A flag cannot be parsed.
    pub fn from_flag_error(error: &FlagError) -> Self {
        if let FlagError::Unknown { flag, command } = error
            && command.is_empty()
        {
            if flag.starts_with("autocomplete-") {
                return Self::problem(AUTOCOMPLETE.into(), FAILURE);
            }
            return Self::problem(with_help_hint(&error.to_string(), ""), NO_COMMAND);
        }
        Self::problem(with_help_hint(&error.to_string(), error.command()), FAILURE)
    }

    /// The arguments do not fit the command. `argv` is the parsed command line.
    pub fn from_clap_error(error: &clap::Error, root: &Command, argv: &[String]) -> Self {
        let path = command_path(root, argv);
        match error.kind() {
            ErrorKind::DisplayHelp => Self { text: help::render(root, &path), is_result: true, code: 0 },
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
                Self::problem(help::render(root, &path), FAILURE)
            }
            ErrorKind::InvalidSubcommand => {
                Self::unknown_command(&context(error, ContextKind::InvalidSubcommand), &path, root)
            }
            ErrorKind::UnknownArgument if path.is_empty() => {
                Self::unknown_command(&context(error, ContextKind::InvalidArg), &path, root)
            }
            ErrorKind::UnknownArgument => Self::unused_word(&context(error, ContextKind::InvalidArg), root, argv),
            _ => Self::problem(with_help_hint(&explain(error), &path), FAILURE),
        }
    }

    /// The command in `argv` does not use `word`.
    pub fn unused_word(word: &str, root: &Command, argv: &[String]) -> Self {
        let path = command_path(root, argv);
        let meant = surplus::suggestion(help::find_command(root, &path), argv, word);
        let meant = meant.map_or_default(|meant| format!(" (did you mean {meant}?)"));
        Self::problem(with_help_hint(&format!("Too many arguments: '{word}' was not expected{meant}"), &path), FAILURE)
    }

    fn unknown_command(name: &str, path: &str, root: &Command) -> Self {
        let below = |name: &str| [path, name].join(" ").trim().to_owned();
        let typed = below(name);
        let guess = GUESSES.iter().find(|(guess, _)| *guess == typed).map(|(_, command)| (*command).to_owned());
        let names = help::find_command(root, path).get_subcommands().map(Command::get_name);
        let meant = guess.or_else(|| did_you_mean(name, names).map(below));
        let meant = meant.map_or_default(|meant| format!(" (did you mean '{meant}'?)"));
        let code = if path.is_empty() { NO_COMMAND } else { FAILURE };
        Self::problem(with_help_hint(&format!("there is no command '{typed}'{meant}"), path), code)
    }

    fn problem(text: String, code: u8) -> Self {
        Self { text, is_result: false, code }
    }

    /// The exit code.
    #[cfg(test)]
    pub fn code(&self) -> u8 {
        self.code
    }

    /// The text, and whether it is a requested result.
    #[cfg(test)]
    pub fn text(&self) -> (&str, bool) {
        (&self.text, self.is_result)
    }

    /// Prints the text and returns the exit code.
    pub fn print(&self, out: &mut Output) -> ExitCode {
        if !self.is_result {
            out.problem(self.text.trim_end());
        } else if out.styled(&help::with_styles(&self.text)).is_err() {
            // The reader is gone, which is no error.
            return ExitCode::SUCCESS;
        }
        ExitCode::from(self.code)
    }
}

const TRANSLATE_RULES: &str = "Usher does not have the rules of Consul before 1.4, so there is nothing to translate. \
                               'usher acl policy create -help' shows the current format.";
const EXEC: &str = "Usher does not run commands on other hosts. Let each host run its own when it receives an event: \
                    'usher watch -type=event -name=deploy ./deploy.sh' there, and 'usher event -name=deploy' anywhere.";
const AUTOCOMPLETE: &str = "Usher does not edit the shell's startup file. Save the output of 'usher completion bash' \
                            (zsh, fish, elvish, powershell) where your shell loads completions";

/// Path of the command in `argv`, such as `catalog nodes`.
fn command_path(root: &Command, argv: &[String]) -> String {
    let mut command = root;
    let mut path = Vec::new();
    for word in argv.iter().skip(1).filter(|word| !word.starts_with('-')) {
        let Some(next) = command.find_subcommand(word) else { break };
        path.push(next.get_name());
        command = next;
    }
    path.join(" ")
}

fn with_help_hint(text: &str, path: &str) -> String {
    if path.is_empty() { format!("{text} (see 'usher -help')") } else { format!("{text} (see 'usher {path} -help')") }
}

/// Describes an error of clap, with Go's wording where it exists.
fn explain(error: &clap::Error) -> String {
    let argument = context(error, ContextKind::InvalidArg);
    let flag = argument.split_whitespace().next().unwrap_or_default().trim_start_matches('-');
    match error.kind() {
        ErrorKind::ValueValidation if !flag.is_empty() => {
            let problem = error.source().map(ToString::to_string).unwrap_or_else(|| "parse error".into());
            let value = context(error, ContextKind::InvalidValue);
            format!("invalid value \"{value}\" for flag -{flag}: {problem}")
        }
        ErrorKind::InvalidValue if context(error, ContextKind::ValidValue).is_empty() => {
            format!("the value of -{flag} is empty")
        }
        ErrorKind::InvalidValue => {
            let value = context(error, ContextKind::InvalidValue);
            format!("invalid value \"{value}\": must be one of {}", context(error, ContextKind::ValidValue))
        }
        ErrorKind::MissingRequiredArgument => format!("an argument is missing: {argument}"),
        // The message comes from the flags' own parser.
        _ => error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned(),
    }
}

fn context(error: &clap::Error, kind: ContextKind) -> String {
    match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(", "),
        _ => String::new(),
    }
}
