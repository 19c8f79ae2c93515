//! Help of the commands, from clap's description. Pure.
//!
//! Descriptions stay as they are written, so that their examples can be pasted. Flags are shown with one dash, as Consul's
//! users know them.

use clap::{Arg, ArgAction, Command};

use crate::output::style::{StyledText, TextStyle};

/// Description of the program.
pub const ABOUT: &str = "\
Usher is a service discovery server: applications register with the agent on
their host and are resolved by DNS. It works with the clients, files and scripts
made for Consul.";

/// First steps.
pub const TOUR: &str = "\
Examples:
    usher agent -dev                               # an agent for development
    usher services register -name=web -port=8080   # in another terminal
    dig @127.0.0.1 -p 8600 web.service.consul SRV  # query the service
    usher dns check web                            # test the system's resolver
    usher demo                                     # or run a whole cluster

'usher <command> -help' describes a command and has examples. Flags have one
dash or two. A switch is turned off with -switch=false.";

/// Groups of the commands in the general help. A command that is in none is listed in the last.
pub const COMMAND_GROUPS: [(&str, &[&str]); 6] = [
    ("EVERY DAY", &["agent", "demo", "status", "services", "dns", "members", "catalog"]),
    ("SERVICES", &["apply", "maint", "forward", "registrar", "watch"]),
    ("KEYS, LOCKS AND EVENTS", &["kv", "lock", "event"]),
    (
        "AGENTS AND THE CLUSTER",
        &[
            "validate",
            "reload",
            "join",
            "leave",
            "force-leave",
            "operator",
            "snapshot",
            "monitor",
            "info",
            "rtt",
            "debug",
        ],
    ),
    ("SECURITY", &["secure", "acl", "login", "logout", "tls", "keygen", "keyring"]),
    ("OTHER", &[]),
];

/// Turns the description for parsing into the one for people: switches have no value, and the help flag is hidden.
pub fn for_people(root: Command) -> Command {
    fn simplify(command: Command) -> Command {
        command.mut_args(simplify_argument).mut_subcommands(simplify)
    }
    fn tidy(command: Command) -> Command {
        let command = command.mut_arg("help", |help| help.hide(true)).mut_subcommands(tidy);
        if command.has_subcommands() { command.subcommand_value_name("command") } else { command }
    }
    let mut root = simplify(root);
    root.build();
    tidy(root)
}

fn simplify_argument(argument: Arg) -> Arg {
    let Some(long) = argument.get_long() else { return argument };
    if !argument.get_num_args().is_some_and(|count| count.min_values() == 0 && count.takes_values()) {
        return argument;
    }
    let mut help = argument.get_help().map_or_default(ToString::to_string);
    if argument.get_default_values().iter().any(|value| value == "true") {
        help = format!("{}. This is on unless -{long}=false is given", help.trim_end_matches('.'));
    }
    let switch = Arg::new(argument.get_id().clone()).long(long.to_owned()).action(ArgAction::SetTrue).help(help);
    let switch = switch.hide(argument.is_hide_set()).display_order(argument.get_display_order());
    match argument.get_help_heading() {
        Some(heading) => switch.help_heading(heading.to_owned()),
        None => switch,
    }
}

/// Help of the command at `path`, such as `catalog nodes`. The general help for an empty one.
pub fn render(root: &Command, path: &str) -> String {
    let command = find_command(root, path);
    let about = command.get_long_about().or(command.get_about()).map_or_default(ToString::to_string);
    let part = |template: &str| {
        let text = command.clone().help_template(template.to_owned()).render_help().to_string();
        text.trim_end().lines().map(with_one_dash).collect::<Vec<_>>().join("\n")
    };
    let usage = part("{usage-heading} {usage}");
    if path.is_empty() {
        return [about, usage, command_groups(root), part("Options:\n{options}"), TOUR.to_owned()].join("\n\n");
    }
    let mut arguments = part("{all-args}");
    // Some commands parse any number of words to refuse surplus ones as Consul does. Their usage line has the true
    // number.
    if !usage.contains("...") {
        arguments = arguments.replace("]...", "]   ");
    }
    [about, usage, arguments].join("\n\n").trim_end().to_owned()
}

/// A line of clap with one dash for flags. A description beside a flag stays in its column.
fn with_one_dash(line: &str) -> String {
    let text = line.trim_start();
    let indent = " ".repeat(line.len() - text.len());
    let gap = if text.starts_with('-') { "   " } else { "  " };
    indent + &single_dash_flags(&text.replacen("  ", gap, 1))
}

/// The visible commands below `root`, in the order of [`COMMAND_GROUPS`].
pub fn grouped_commands(root: &Command) -> Vec<(&'static str, Vec<&Command>)> {
    let mut commands: Vec<&Command> = root.get_subcommands().filter(|command| !command.is_hide_set()).collect();
    let mut groups = Vec::new();
    for (heading, names) in COMMAND_GROUPS {
        let position = |command: &Command| names.iter().position(|name| *name == command.get_name());
        let mut listed: Vec<&Command> =
            commands.extract_if(.., |it| names.is_empty() || position(it).is_some()).collect();
        listed.sort_by_key(|command| position(command));
        groups.push((heading, listed));
    }
    groups
}

/// The list of all commands. Scripts take it to end at the first line that is not indented, so even empty lines are.
fn command_groups(root: &Command) -> String {
    let groups = grouped_commands(root);
    let width = groups.iter().flat_map(|(_, listed)| listed).map(|it| it.get_name().len()).max().unwrap_or_default();
    let line = |command: &Command| {
        let about = command.get_about().map_or_default(ToString::to_string);
        format!("\n  {:width$}  {about}", command.get_name())
    };
    let groups: Vec<_> = groups
        .into_iter()
        .map(|(heading, listed)| format!("  {heading}{}", listed.into_iter().map(line).collect::<String>()))
        .collect();
    format!("Commands:\n{}", groups.join("\n  \n"))
}

/// A help with its headings in bold.
pub fn with_styles(help: &str) -> StyledText {
    let is_group = |line: &str| COMMAND_GROUPS.iter().any(|(heading, _)| *heading == line.trim_start());
    let is_section = |line: &str| line.starts_with(char::is_uppercase) && line.ends_with(':');
    let style = |line: &str| if is_group(line) || is_section(line) { TextStyle::Strong } else { TextStyle::Plain };
    StyledText::from_lines(help.lines().map(|line| style(line).paint(line)))
}

/// The command at `path`, as far as it exists.
pub fn find_command<'a>(root: &'a Command, path: &str) -> &'a Command {
    path.split_whitespace().fold(root, |command, name| command.find_subcommand(name).unwrap_or(command))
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

    #[test]
    fn the_general_help_fits_80_columns() {
        let help = render(&crate::commands::clap_command(), "");
        assert_eq!(help.lines().find(|line| line.chars().count() > 80), None);
    }

    #[test]
    fn a_command_without_a_group_is_listed() {
        let root =
            Command::new("usher").subcommands(["novel", "members", "agent"].map(|it| Command::new(it).about("Do")));
        let list = command_groups(&root);
        assert!(list.starts_with("Commands:\n  EVERY DAY\n  agent    Do\n  members  Do\n  \n"), "{list}");
        assert!(list.ends_with("  OTHER\n  novel    Do"), "{list}");
    }
}
