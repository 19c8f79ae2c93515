//! `usher manual`: writes the manual pages of all commands. Sends no request.
//!
//! A test makes the sections of `docs/commands.md` from the same help. With `UPDATE_EXPECT=1` it writes them.

use std::{fs, io, path::PathBuf, process::ExitCode};

use clap::Command;

use super::CommandError;
use crate::output::Output;

/// Write the manual pages of all commands
///
/// Examples:
///     usher manual /usr/local/share/man/man1
///     man usher-kv-get
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, arg_required_else_help = true)]
pub struct Args {
    /// Directory for the man pages. It is created if it does not exist.
    #[arg(value_name = "directory")]
    directory: PathBuf,
}

pub fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let failed =
        |error: io::Error| CommandError::Other(format!("cannot write to {}: {error}", args.directory.display()));
    fs::create_dir_all(&args.directory).map_err(failed)?;
    let pages = pages(&super::clap_command(), "usher");
    for (name, text) in &pages {
        fs::write(args.directory.join(format!("{name}.1")), text).map_err(failed)?;
    }
    out.line(format!("{} pages written to {}", pages.len(), args.directory.display()))?;
    Ok(ExitCode::SUCCESS)
}

/// Manual pages of a command and its subcommands, by name.
fn pages(command: &Command, name: &str) -> Vec<(String, String)> {
    let mut text = Vec::new();
    // Writing to memory cannot fail.
    let _ = clap_mangen::Man::new(command.clone().name(name.to_owned())).render(&mut text);
    // Rewrites flags with one dash, as people type them.
    let text = String::from_utf8_lossy(&text).replace("\\fB\\-\\-", "\\fB\\-");
    let mut pages = vec![(name.to_owned(), text)];
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        pages.extend(self::pages(subcommand, &format!("{name}-{}", subcommand.get_name())));
    }
    pages
}

#[cfg(test)]
mod tests {
    use clap::{Arg, builder::StyledStr};

    use super::*;
    use crate::commands::{clap_command, help::grouped_commands, usage::single_dash_flags};

    /// Heading of the flags that all clients of the API share, in the help.
    const SHARED_FLAGS: &str = "HTTP API options";
    /// The page is generated from this heading on.
    const FIRST_HEADING: &str = "## Index\n";

    #[test]
    fn every_command_has_its_page() {
        let pages = pages(&clap_command(), "usher");
        let page = |name: &str| &pages.iter().find(|(it, _)| it == name).unwrap_or_else(|| panic!("no {name}")).1;
        assert!(page("usher").contains("usher\\-members(1)"));
        let put = page("usher-kv-put");
        assert!(put.contains("\\fB\\-http\\-addr\\fR") && !put.contains("\\-\\-http"), "{put}");
    }

    #[test]
    fn every_command_is_documented_as_it_describes_itself() {
        let page = expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/commands.md")];
        let text = page.data();
        let (introduction, _) = text.split_once(FIRST_HEADING).expect("the sections follow an introduction");
        page.assert_eq(&format!("{introduction}{FIRST_HEADING}{}", generated_part(&clap_command())));
    }

    /// The index, and a section for each command, in the groups of the general help.
    fn generated_part(root: &Command) -> String {
        let (mut index, mut sections) = (String::new(), String::new());
        for (heading, commands) in grouped_commands(root) {
            let heading = format!("{}{}", &heading[..1], heading[1..].to_lowercase());
            index += &format!("\n| {heading} | Purpose |\n|---|---|\n");
            sections += &format!("\n## {heading}\n");
            for (name, command) in commands.into_iter().flat_map(|command| leaves(command, "")) {
                index +=
                    &format!("| [`{name}`](#{}) | {} |\n", name.replace(' ', "-"), cell(command.get_about().unwrap()));
                sections += &section(&name, command);
            }
        }
        let nodes = root.find_subcommand("catalog").and_then(|catalog| catalog.find_subcommand("nodes")).unwrap();
        let shared = flag_table(nodes.get_arguments().filter(|flag| is_shared(flag)));
        format!("{index}\n## Flags for the HTTP API\n{shared}{sections}")
    }

    /// The commands at and below `command` that have no subcommands, with their whole names.
    fn leaves<'c>(command: &'c Command, path: &str) -> Vec<(String, &'c Command)> {
        let name = format!("{path}{}", command.get_name());
        if !command.has_subcommands() {
            return vec![(name, command)];
        }
        let mut below: Vec<&Command> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
        below.sort_by_key(|it| it.get_name());
        below.into_iter().flat_map(|it| leaves(it, &format!("{name} "))).collect()
    }

    fn section(name: &str, command: &Command) -> String {
        let (about, examples) = (cell(command.get_about().unwrap()), examples(command));
        let flags = flag_table(command.get_arguments().filter(|flag| !is_shared(flag)));
        let shared = match command.get_arguments().any(is_shared) {
            true => "\nIt also takes the [flags for the HTTP API](#flags-for-the-http-api).\n",
            false => "",
        };
        format!("\n### {name}\n\n{about}.\n\n```sh\n{examples}\n```\n{flags}{shared}")
    }

    fn is_shared(flag: &Arg) -> bool {
        flag.get_help_heading() == Some(SHARED_FLAGS)
    }

    /// Empty if all flags are hidden.
    fn flag_table<'a>(flags: impl Iterator<Item = &'a Arg>) -> String {
        let rows: String = flags.filter(|flag| !flag.is_hide_set()).map(flag_row).collect();
        if rows.is_empty() { rows } else { format!("\n| Flag | Meaning |\n|---|---|\n{rows}") }
    }

    fn flag_row(flag: &Arg) -> String {
        let value = flag.get_value_names().and_then(<[_]>::first).map(|name| name.to_uppercase().replace('|', "\\|"));
        let value = value.filter(|_| flag.get_action().takes_values());
        let name = match (flag.get_long(), value) {
            (Some(long), Some(value)) => format!("-{long}={value}"),
            (Some(long), None) => format!("-{long}"),
            (None, value) => value.unwrap(),
        };
        let mut meaning = cell(flag.get_help().unwrap()).trim_end_matches('.').to_owned();
        if let [default] = flag.get_default_values()
            && flag.get_action().takes_values()
            && !flag.is_hide_default_value_set()
        {
            meaning += &format!(". The default is {}", default.to_string_lossy());
        }
        format!("| `{name}` | {meaning} |\n")
    }

    /// A text of the help on one line, which Markdown shows unchanged.
    fn cell(help: &StyledStr) -> String {
        let line = single_dash_flags(&help.to_string()).split_whitespace().collect::<Vec<_>>().join(" ");
        ['|', '<', '*'].into_iter().fold(line, |line, special| line.replace(special, &format!("\\{special}")))
    }

    fn examples(command: &Command) -> String {
        let help = command.get_long_about().unwrap().to_string();
        let (_, rest) = help.split_once("\nExamples:\n").unwrap_or_else(|| panic!("no example:\n{help}"));
        rest.lines().map_while(|line| line.strip_prefix("    ")).collect::<Vec<_>>().join("\n")
    }
}
