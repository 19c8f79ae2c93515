//! Words that a command does not use. Pure.
//!
//! A command refuses them, because it would act on something other than what was typed. Commands in [`TOLERANT`] warn and
//! continue instead: Consul ignores such words, and scripts depend on that.

use clap::{Arg, ArgMatches, Command};
use usher_syntax::values::{did_you_mean, go_bool};

/// ID of the hidden argument that takes the words.
const SURPLUS: &str = "surplus";

/// Commands that change nothing, and `reload`, which cannot be aimed at anything.
const TOLERANT: [&str; 26] = [
    "acl auth-method list",
    "acl auth-method read",
    "acl binding-rule list",
    "acl binding-rule read",
    "acl policy list",
    "acl policy read",
    "acl refused",
    "acl role list",
    "acl role read",
    "acl templated-policy list",
    "acl templated-policy preview",
    "acl templated-policy read",
    "acl token list",
    "acl token read",
    "info",
    "keygen",
    "keyring",
    "maint",
    "members",
    "monitor",
    "operator autopilot get-config",
    "operator autopilot state",
    "operator raft list-peers",
    "reload",
    "secure check",
    "version",
];

/// Flags with which a tolerant command changes something.
const CHANGING_FLAGS: [&str; 5] = ["disable", "enable", "install", "remove", "use"];
/// Flags that name what a command acts on, the most likely first.
const TARGET_FLAGS: [&str; 6] = ["service", "name", "node", "address", "method", "id"];

/// A tolerant command's response to surplus words.
pub(super) enum SurplusVerdict {
    Warn(String),
    /// The first word.
    Refuse(String),
}

/// Lets the tolerant commands take further words.
pub(super) fn tolerate(root: Command) -> Command {
    fn add(command: Command, path: &str) -> Command {
        match path.split_once(' ').unwrap_or((path, "")) {
            ("", _) => command.arg(Arg::new(SURPLUS).num_args(1..).action(clap::ArgAction::Append).hide(true)),
            (name, rest) => command.mut_subcommand(name, |below| add(below, rest)),
        }
    }
    TOLERANT.into_iter().fold(root, add)
}

/// `None` if the command has used all words. `argv` is the normalised command line.
pub(super) fn judge(mut matches: &ArgMatches, argv: &[String]) -> Option<SurplusVerdict> {
    while let Some((_, below)) = matches.subcommand() {
        matches = below;
    }
    let words: Vec<&str> = matches.try_get_many::<String>(SURPLUS).ok()??.map(String::as_str).collect();
    if CHANGING_FLAGS.iter().any(|flag| has_flag(argv, flag)) {
        return Some(SurplusVerdict::Refuse((*words.first()?).to_owned()));
    }
    let words = usher_syntax::one_line(&words.join(" ")).to_string();
    Some(SurplusVerdict::Warn(format!("Warning: ignoring '{words}', which this command does not use")))
}

/// The flag that `word` may stand for.
pub(super) fn suggestion(command: &Command, argv: &[String], word: &str) -> Option<String> {
    let flags = || command.get_arguments().filter_map(Arg::get_long);
    let previous = argv.iter().take_while(|it| *it != word).last().and_then(|it| it.strip_prefix("--"));
    if let Some(switch) = previous.filter(|flag| go_bool(word).is_some() && !flag.contains('=')) {
        return Some(format!("-{switch}={word}"));
    }
    let (name, value) = word.split_at(word.find('=').unwrap_or(word.len()));
    if let Some(flag) = did_you_mean(name, flags()) {
        return Some(format!("-{flag}{value}"));
    }
    let is_id = word.len() >= 8 && word.chars().all(|it| it.is_ascii_hexdigit() || it == '-');
    let required = command.get_arguments().filter(|argument| argument.is_required_set()).filter_map(Arg::get_long);
    let missing = required.filter(|flag| TARGET_FLAGS.contains(flag) && !has_flag(argv, flag));
    let mut candidates = missing.chain(is_id.then_some("id")).chain(TARGET_FLAGS);
    let flag = candidates.find(|candidate| flags().any(|flag| flag == *candidate))?;
    (!has_flag(argv, flag)).then(|| format!("-{flag}={word}"))
}

fn has_flag(argv: &[String], flag: &str) -> bool {
    argv.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next()).any(|given| given == flag)
}
