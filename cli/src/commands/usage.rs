//! Help texts, and one-line errors for arguments that cannot be parsed.
//!
//! The texts are built from clap's description and errors. Flags are shown with one dash, as Consul's users know them.
//! Pure, except for [`UsageMessage::print`].

use std::{error::Error as _, ffi::OsString, process::ExitCode};

use clap::{
    Command,
    error::{ContextKind, ContextValue, ErrorKind},
};
use usher_syntax::values::did_you_mean;

use super::argv::FlagError;
use crate::output::Output;

/// Description of the program in two lines.
pub const ABOUT: &str = "Usher is a discovery server: programs register with the agent on their host and are found by \
                         DNS.\nIt works with the clients, files and scripts made for Consul.";

/// First steps.
pub const TOUR: &str = "\
First steps, in two terminals:
    usher agent -dev                                 start an agent for development
    usher services register -name=web -port=8080     register a service
    dig @127.0.0.1 -p 8600 web.service.consul SRV    query it
    usher catalog services                           list all services

Flags can be written with one dash or two. 'usher <command> -help' describes a command and has examples.";

/// Consul's commands for its service mesh.
const MESH: [&str; 6] = ["config", "connect", "intention", "peering", "resource", "troubleshoot"];
/// Consul's commands for its enterprise edition.
const ENTERPRISE: [&str; 4] = ["license", "namespace", "partition", "segment"];

/// Exit code if the command is missing or unknown.
const NO_COMMAND: u8 = 127;
/// Exit code of other errors.
const FAILURE: u8 = 1;

/// Completes clap's description: every command has a help flag, which is hidden in the list of flags.
pub fn complete_help(mut root: Command) -> Command {
    fn tidy(command: Command) -> Command {
        let command = command.mut_arg("help", |help| help.hide(true)).mut_subcommands(tidy);
        if command.has_subcommands() { command.subcommand_value_name("command") } else { command }
    }
    root.build();
    tidy(root)
}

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
    pub fn no_command(root: &mut Command) -> Self {
        Self::problem(render_help(root), NO_COMMAND)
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
    pub fn from_flag_error(error: &FlagError, root: &mut Command) -> Self {
        if let FlagError::Unknown { flag, command } = error
            && command.is_empty()
        {
            if flag.starts_with("autocomplete-") {
                return Self::problem(AUTOCOMPLETE.into(), FAILURE);
            }
            return Self::problem(format!("{}\n\n{error}", render_help(root)), NO_COMMAND);
        }
        Self::problem(with_help_hint(&error.to_string(), error.command()), FAILURE)
    }

    /// The arguments do not fit the command. `argv` is the parsed command line.
    pub fn from_clap_error(error: &clap::Error, root: &mut Command, argv: &[String]) -> Self {
        let path = command_path(root, argv);
        match error.kind() {
            ErrorKind::DisplayHelp => {
                Self { text: single_dash_flags(&error.render().to_string()), is_result: true, code: 0 }
            }
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
                Self::problem(render_help_at(root, &path), FAILURE)
            }
            ErrorKind::InvalidSubcommand => {
                Self::unknown_command(&context(error, ContextKind::InvalidSubcommand), &path, root)
            }
            ErrorKind::UnknownArgument if path.is_empty() => {
                Self::unknown_command(&context(error, ContextKind::InvalidArg), &path, root)
            }
            _ => Self::problem(with_help_hint(&explain(error), &path), FAILURE),
        }
    }

    fn unknown_command(name: &str, path: &str, root: &mut Command) -> Self {
        let mut unknown = format!("there is no command '{}'", [path, name].join(" ").trim());
        let names: Vec<&str> = find_command(root, path).get_subcommands().map(Command::get_name).collect();
        if let Some(meant) = did_you_mean(name, names) {
            unknown.push_str(&format!(" (did you mean '{}'?)", [path, meant].join(" ").trim()));
        }
        if path.is_empty() {
            return Self::problem(format!("{}\n\n{unknown}.", render_help(root)), NO_COMMAND);
        }
        Self::problem(with_help_hint(&unknown, path), FAILURE)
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
        } else if out.line(self.text.trim_end()).is_err() {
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
const AUTOCOMPLETE: &str = "Usher does not change the shell's start file. Save the output of 'usher completion bash' \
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

/// Help of the command at `path`.
fn render_help_at(root: &Command, path: &str) -> String {
    render_help(&mut find_command(root, path).clone())
}

/// The command at `path`, as far as it exists.
fn find_command<'a>(root: &'a Command, path: &str) -> &'a Command {
    path.split_whitespace().fold(root, |command, name| command.find_subcommand(name).unwrap_or(command))
}

fn with_help_hint(text: &str, path: &str) -> String {
    if path.is_empty() { format!("{text} (see 'usher -help')") } else { format!("{text} (see 'usher {path} -help')") }
}

fn render_help(command: &mut Command) -> String {
    single_dash_flags(command.render_long_help().to_string().trim_end())
}

/// Rewrites every `--flag` to `-flag`.
pub fn single_dash_flags(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("--") {
        let (before, from) = rest.split_at(at);
        let begins = !before.ends_with(|c: char| c.is_alphanumeric() || c == '-');
        let is_flag = begins && from[2..].starts_with(|c: char| c.is_ascii_alphabetic());
        shown.push_str(before);
        shown.push_str(if is_flag { "-" } else { "--" });
        rest = &from[2..];
    }
    shown.push_str(rest);
    shown
}

/// Describes an error of clap, with Go's wording where it exists.
fn explain(error: &clap::Error) -> String {
    let argument = context(error, ContextKind::InvalidArg);
    let flag = argument.split_whitespace().next().unwrap_or_default().trim_start_matches('-');
    match error.kind() {
        ErrorKind::UnknownArgument => format!("Too many arguments: '{argument}' was not expected"),
        ErrorKind::ValueValidation if !flag.is_empty() => {
            let problem = error.source().map(ToString::to_string).unwrap_or_else(|| "parse error".into());
            let value = context(error, ContextKind::InvalidValue);
            format!("invalid value \"{value}\" for flag -{flag}: {problem}")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_shown_with_one_dash() {
        let table = [
            ("  -h, --help  Print", "  -h, -help  Print"),
            ("[--wan] <--x|--y>", "[-wan] <-x|-y>"),
            ("usher [OPTIONS] -- a", "usher [OPTIONS] -- a"),
            ("a--b --- c", "a--b --- c"),
            ("--", "--"),
        ];
        for (text, expected) in table {
            assert_eq!(single_dash_flags(text), expected);
        }
    }
}
