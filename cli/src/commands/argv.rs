//! Converts flags in the syntax of Go programs to the form that clap parses.
//!
//! ```text
//!   usher members -wan=true -status alive ─► usher members --wan --status=alive
//! ```
//!
//! Scripts written for Consul use one dash, `-flag=value` or `-flag value`, and `-flag=false` for switches.
//! [`normalise`] follows clap's own description of the commands, so it knows the flags and those that take a value. Its
//! errors have Go's wording. A flag may also follow an argument, where Go would read another argument. The command line
//! of a program to run follows `--`, or a flag with the name of that argument (`-exec ./server -v`), and stays
//! unchanged. Pure, and depends on nothing but clap's types.
//!
//! PowerShell passes `-address=10.0.0.1` as two arguments, `-address=10` and `.0.0.1`: see [`SplitValues`].

use std::{ffi::OsString, iter::Peekable};

use clap::{Arg, ArgAction, Command};
use usher_syntax::values::{did_you_mean, go_bool};

/// Switches that scripts also give a value in the next word, or an empty one for `false`.
const SWITCHES_WITH_VALUE: [&str; 1] = ["passingonly"];

/// Error for arguments that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FlagError {
    /// The flag does not exist. `command` is empty if the flag precedes the command.
    #[error("flag provided but not defined: -{flag}")]
    Unknown {
        /// The flag, without dashes.
        flag: String,
        /// The command that has the flag, such as `catalog nodes`.
        command: String,
    },
    /// The flag does not exist, but there is one with a similar name.
    #[error("flag provided but not defined: -{flag} (did you mean -{meant}?)")]
    Misspelt {
        /// The flag, without dashes.
        flag: String,
        /// The flag with the similar name.
        meant: String,
        command: String,
    },
    #[error("flag needs an argument: -{flag}")]
    NoValue {
        /// The flag, without dashes.
        flag: String,
        command: String,
    },
    #[error("invalid boolean value \"{value}\" for -{flag}: parse error")]
    NotBoolean {
        /// The flag, without dashes.
        flag: String,
        value: String,
        command: String,
    },
    /// An argument is not valid UTF-8.
    #[error("the argument {0:?} is not valid UTF-8")]
    Encoding(OsString),
}

impl FlagError {
    /// The command that has the flag, such as `catalog nodes`. Empty if the flag precedes it.
    pub fn command(&self) -> &str {
        match self {
            Self::Unknown { command, .. }
            | Self::Misspelt { command, .. }
            | Self::NoValue { command, .. }
            | Self::NotBoolean { command, .. } => command,
            Self::Encoding(_) => "",
        }
    }
}

/// The treatment of an argument that begins with a dot and follows `-flag=value`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitValues {
    /// It is an argument of its own.
    Keep,
    /// It is the rest of the value, if PowerShell can have split it off.
    Rejoin,
}

impl SplitValues {
    /// The treatment on this system.
    pub const NATIVE: Self = if cfg!(windows) { Self::Rejoin } else { Self::Keep };
}

/// Rewrites `argv`, which begins with the program's name, for the command `root`.
pub fn normalise(
    root: &Command,
    argv: impl IntoIterator<Item = OsString>,
    split_values: SplitValues,
) -> Result<Vec<String>, FlagError> {
    let mut tokens = Vec::new();
    for argument in argv {
        tokens.push(argument.into_string().map_err(FlagError::Encoding)?);
    }
    let mut walk = ArgvRewriter { command: root, path: Vec::new(), done: Vec::new(), arguments: 0 };
    let mut tokens = tokens.into_iter().peekable();
    walk.done.extend(tokens.next());
    while let Some(token) = tokens.next() {
        if token == "--" {
            walk.done.push(token);
            walk.done.extend(tokens.by_ref());
        } else if let Some(mut flag) = walk.parse_flag(&token) {
            if split_values == SplitValues::Rejoin
                && !walk.find(&flag.name).is_some_and(is_switch)
                && let Some(value) = &mut flag.value
            {
                value.extend(tokens.next_if(|next| is_split_off(&token, next)));
            }
            walk.flag(flag, &mut tokens)?;
        } else if walk.is_child_command(&token) {
            walk.done.extend(["--".into(), token]);
            walk.done.extend(tokens.by_ref());
        } else {
            walk.word(token);
        }
    }
    Ok(walk.done)
}

/// State of the pass over the arguments: the current command, and the output.
struct ArgvRewriter<'a> {
    command: &'a Command,
    path: Vec<&'a str>,
    done: Vec<String>,
    arguments: usize,
}

/// A flag as typed.
struct TypedFlag {
    name: String,
    value: Option<String>,
}

impl<'a> ArgvRewriter<'a> {
    /// Parses a flag into its name and value. A number after an argument is another argument.
    fn parse_flag(&self, token: &str) -> Option<TypedFlag> {
        let bare = token.strip_prefix("--").or_else(|| token.strip_prefix('-'))?;
        if bare.is_empty() || (self.arguments > 0 && bare.starts_with(|c: char| c.is_ascii_digit())) {
            return None;
        }
        Some(match bare.split_once('=') {
            Some((name, value)) => TypedFlag { name: name.into(), value: Some(value.into()) },
            None => TypedFlag { name: bare.into(), value: None },
        })
    }

    fn flag(&mut self, typed: TypedFlag, rest: &mut Peekable<impl Iterator<Item = String>>) -> Result<(), FlagError> {
        let TypedFlag { name, value } = typed;
        if name == "h" || name == "help" {
            self.done.push("--help".into());
            return Ok(());
        }
        if self.is_rest_flag(&name) {
            return self.rest(&name, value, rest);
        }
        let Some(argument) = self.find(&name) else {
            let command = self.path.join(" ");
            let known = self.command.get_arguments().filter_map(Arg::get_long);
            return Err(match did_you_mean(&name, known).map(str::to_owned) {
                Some(meant) => FlagError::Misspelt { flag: name, meant, command },
                None => FlagError::Unknown { flag: name, command },
            });
        };
        let long = format!("--{}", argument.get_long().unwrap_or(&name));
        if SWITCHES_WITH_VALUE.contains(&name.as_str()) {
            let value = value.or_else(|| rest.next_if(|word| word.is_empty() || go_bool(word).is_some()));
            return self.switch(
                argument,
                long,
                &name,
                value.as_deref().map(|it| if it.is_empty() { "false" } else { it }),
            );
        }
        if is_switch(argument) {
            return self.switch(argument, long, &name, value.as_deref());
        }
        match value.or_else(|| rest.next_if(|word| !self.names_flag(word))) {
            Some(value) => self.done.push(format!("{long}={value}")),
            None => return Err(FlagError::NoValue { flag: name, command: self.path.join(" ") }),
        }
        Ok(())
    }

    /// Everything after this flag belongs to it.
    fn rest(
        &mut self,
        name: &str,
        value: Option<String>,
        rest: &mut impl Iterator<Item = String>,
    ) -> Result<(), FlagError> {
        let mut words: Vec<String> = value.into_iter().chain(rest).collect();
        if words.first().is_some_and(|word| word == "--") {
            words.remove(0);
        }
        if words.is_empty() {
            return Err(FlagError::NoValue { flag: name.to_owned(), command: self.path.join(" ") });
        }
        self.done.push("--".into());
        self.done.extend(words);
        Ok(())
    }

    /// Handles a switch. The last one wins, so `-x=false` removes an earlier `-x`.
    fn switch(&mut self, argument: &Arg, long: String, name: &str, value: Option<&str>) -> Result<(), FlagError> {
        let on = match value {
            None => true,
            Some(text) => go_bool(text).ok_or_else(|| FlagError::NotBoolean {
                flag: name.to_owned(),
                value: text.to_owned(),
                command: self.path.join(" "),
            })?,
        };
        if !matches!(argument.get_action(), ArgAction::SetTrue) {
            self.done.push(format!("{long}={on}"));
            return Ok(());
        }
        self.done.retain(|done| *done != long);
        if on {
            self.done.push(long);
        }
        Ok(())
    }

    /// Handles the name of a command, or an argument.
    fn word(&mut self, token: String) {
        match self.command.find_subcommand(&token) {
            Some(command) if self.arguments == 0 => {
                self.path.push(command.get_name());
                self.command = command;
            }
            _ => self.arguments += 1,
        }
        self.done.push(token);
    }

    /// Whether this word begins another command line, which is the only argument of the command. Its flags stay unchanged.
    fn is_child_command(&self, token: &str) -> bool {
        let mut arguments = self.command.get_positionals().peekable();
        arguments.peek().is_some() && arguments.all(Arg::is_last_set) && self.command.find_subcommand(token).is_none()
    }

    /// Whether a word is a flag of this command. It is then no value of the flag before it, whose variable was empty.
    fn names_flag(&self, word: &str) -> bool {
        self.parse_flag(word).is_some_and(|flag| self.find(&flag.name).is_some() || self.is_rest_flag(&flag.name))
    }

    fn is_rest_flag(&self, name: &str) -> bool {
        self.command.get_arguments().any(|argument| argument.is_last_set() && argument.get_id() == name)
    }

    fn find(&self, name: &str) -> Option<&'a Arg> {
        self.command.get_arguments().find(|argument| {
            argument.get_long() == Some(name)
                || argument.get_all_aliases().unwrap_or_default().contains(&name)
                || argument.get_short().is_some_and(|short| name.chars().eq([short]))
        })
    }
}

/// Whether `next` is the rest of `flag`. PowerShell splits an argument with one dash at its first dot, unless a colon comes
/// first. A relative path after a complete value, as in `-token=a .\web.json`, is an argument of its own.
fn is_split_off(flag: &str, next: &str) -> bool {
    const SEPARATORS: [char; 2] = ['/', '\\'];
    let is_relative_path = matches!(next.split(SEPARATORS).next(), Some("." | ".."));
    let can_precede_path = flag.ends_with('=') || flag.ends_with(SEPARATORS);
    let can_be_split = !flag.starts_with("--") && !flag.contains(['.', ':']);
    can_be_split && next.starts_with('.') && (can_precede_path || !is_relative_path)
}

/// Whether a flag may have no value.
fn is_switch(argument: &Arg) -> bool {
    match argument.get_action() {
        ArgAction::SetTrue => true,
        ArgAction::Set | ArgAction::Append => argument.get_num_args().is_some_and(|count| count.min_values() == 0),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> Command {
        let members = Command::new("members")
            .arg(Arg::new("wan").long("wan").action(ArgAction::SetTrue))
            .arg(Arg::new("status").long("status"))
            .arg(Arg::new("tag").long("tag").action(ArgAction::Append))
            .arg(Arg::new("server").long("server").num_args(0..=1).require_equals(true))
            .arg(Arg::new("rest").num_args(0..))
            .arg(Arg::new("exec").num_args(0..).last(true));
        let nodes = Command::new("nodes").arg(Arg::new("near").long("near"));
        Command::new("usher").subcommand(members).subcommand(Command::new("catalog").subcommand(nodes))
    }

    fn rewritten_with(line: &str, split_values: SplitValues) -> Result<String, FlagError> {
        let argv = line.split(' ').map(OsString::from);
        normalise(&root(), argv, split_values).map(|argv| argv.join(" "))
    }

    fn rewritten(line: &str) -> Result<String, FlagError> {
        rewritten_with(line, SplitValues::Keep)
    }

    #[test]
    fn values_that_powershell_splits_are_rejoined() {
        let table = [
            ("-status=10 .0.0.1 -tag=a .b x", "--status=10.0.0.1 --tag=a.b x"),
            ("-status=10 .0.0.1:8500", "--status=10.0.0.1:8500"),
            (r"-status= .\a.json", r"--status=.\a.json"),
            (r"-status=a\ ..\b", r"--status=a\..\b"),
            ("-status=a .b .c", "--status=a.b .c"),
            ("-exec=web .exe -a=b .c", "-- web.exe -a=b .c"),
            // PowerShell does not split these.
            (r"-status=a .\web.json", r"--status=a .\web.json"),
            ("-status=a ../web.json", "--status=a ../web.json"),
            ("-status=a .", "--status=a ."),
            ("-status=a.b .c", "--status=a.b .c"),
            ("-status=a:1 .c", "--status=a:1 .c"),
            ("--status=a .b", "--status=a .b"),
            ("-status a .b", "--status=a .b"),
            ("-wan=true .b", "--wan .b"),
        ];
        for (received, expected) in table {
            let rewritten = rewritten_with(&format!("usher members {received}"), SplitValues::Rejoin);
            assert_eq!(rewritten, Ok(format!("usher members {expected}")), "{received}");
        }
        assert_eq!(rewritten("usher members -status=a .b").unwrap(), "usher members --status=a .b");
    }

    #[test]
    fn the_registration_of_the_readme_is_rejoined() {
        let mut root = crate::commands::clap_command();
        root.build();
        let argv = "usher services register -name=web -port=80 -address=10 .0.0.1".split(' ').map(OsString::from);
        let argv = normalise(&root, argv, SplitValues::Rejoin).unwrap();
        assert_eq!(argv.join(" "), "usher services register --name=web --port=80 --address=10.0.0.1");
    }

    #[test]
    fn rewrites_go_flags() {
        let table = [
            ("usher", "usher"),
            ("usher members -wan", "usher members --wan"),
            ("usher members --wan=true", "usher members --wan"),
            ("usher members -wan=F", "usher members"),
            ("usher members -wan -wan=false", "usher members"),
            ("usher members -wan=0 -wan", "usher members --wan"),
            ("usher members -wan false", "usher members --wan false"),
            ("usher members -server", "usher members --server=true"),
            ("usher members -server=0", "usher members --server=false"),
            ("usher members -status alive", "usher members --status=alive"),
            ("usher members -status -other", "usher members --status=-other"),
            ("usher members -status=", "usher members --status="),
            ("usher members -status=a=b", "usher members --status=a=b"),
            ("usher members -tag a --tag=b", "usher members --tag=a --tag=b"),
            ("usher members x -wan", "usher members x --wan"),
            ("usher members x -5", "usher members x -5"),
            ("usher members -", "usher members -"),
            ("usher members -- -wan -h", "usher members -- -wan -h"),
            ("usher members -wan -exec a -wan -h --", "usher members --wan -- a -wan -h --"),
            ("usher members x --exec=a -b", "usher members x -- a -b"),
            ("usher members -exec -- a -- b", "usher members -- a -- b"),
            ("usher members -h", "usher members --help"),
            ("usher members nodes -help", "usher members nodes --help"),
            ("usher catalog nodes -near n", "usher catalog nodes --near=n"),
            ("usher catalog nosuch", "usher catalog nosuch"),
        ];
        for (typed, expected) in table {
            assert_eq!(rewritten(typed).as_deref(), Ok(expected), "{typed}");
        }
    }

    #[test]
    fn errors_name_the_flag_and_the_command() {
        let table = [
            ("usher members -nosuch", "flag provided but not defined: -nosuch", "members"),
            ("usher members --nosuch=1", "flag provided but not defined: -nosuch", "members"),
            ("usher members -statuss=a", "flag provided but not defined: -statuss (did you mean -status?)", "members"),
            ("usher members -5", "flag provided but not defined: -5", "members"),
            ("usher -wan members", "flag provided but not defined: -wan", ""),
            ("usher members -exec", "flag needs an argument: -exec", "members"),
            ("usher members -exec --", "flag needs an argument: -exec", "members"),
            ("usher catalog nodes -near", "flag needs an argument: -near", "catalog nodes"),
            ("usher members -wan=maybe", "invalid boolean value \"maybe\" for -wan: parse error", "members"),
            ("usher members -server=", "invalid boolean value \"\" for -server: parse error", "members"),
        ];
        for (typed, text, command) in table {
            let error = rewritten(typed).unwrap_err();
            assert_eq!((error.to_string().as_str(), error.command()), (text, command), "{typed}");
        }
    }
}
