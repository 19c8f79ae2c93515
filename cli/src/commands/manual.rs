//! `usher manual`: writes the manual pages of all commands. Sends no request.
//!
//! A test makes the tables of `docs/commands.md` from the same help. With `USHER_WRITE_DOCS=1` it writes them.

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

/// Runs the command.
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
    use clap::Arg;

    use super::*;
    use crate::commands::{clap_command, usage::single_dash_flags};

    /// Heading of the flags that all clients of the API share, in the help.
    const SHARED_FLAGS: &str = "HTTP API options";
    /// The page is generated from this heading on.
    const FIRST_HEADING: &str = "## Commands\n";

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
        let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/commands.md");
        let page = fs::read_to_string(&path).unwrap();
        let (introduction, _) = page.split_once(FIRST_HEADING).expect("the tables follow an introduction");
        let expected = format!("{introduction}{FIRST_HEADING}{}", tables(&clap_command()));
        if std::env::var_os("USHER_WRITE_DOCS").is_some() {
            fs::write(path, expected).unwrap();
        } else {
            for (line, expected) in page.lines().zip(expected.lines()) {
                assert_eq!(line, expected, "USHER_WRITE_DOCS=1 mends the page");
            }
            assert_eq!(page.lines().count(), expected.lines().count(), "USHER_WRITE_DOCS=1 mends the page");
        }
    }

    /// A table of the single commands, one for each group of commands, and one of the shared flags.
    fn tables(root: &Command) -> String {
        let (groups, singles): (Vec<_>, Vec<_>) = subcommands(root).into_iter().partition(|it| it.has_subcommands());
        let mut text = table(&singles, "");
        for group in groups {
            let name = group.get_name();
            text += &format!("\n## {name}\n\n{}.\n{}", summary(group), table(&subcommands(group), &format!("{name} ")));
        }
        text += "\n## Flags for the HTTP API\n\n| flag | meaning |\n|---|---|\n";
        let nodes = root.find_subcommand("catalog").and_then(|catalog| catalog.find_subcommand("nodes")).unwrap();
        for flag in flags(nodes).filter(|flag| is_shared(flag)) {
            text += &format!("| {} | {} |\n", flag_name(flag), cell(&flag.get_help().unwrap().to_string()));
        }
        text
    }

    fn table(commands: &[&Command], path: &str) -> String {
        format!("\n| command | purpose | flags |\n|---|---|---|\n{}", rows(commands, path))
    }

    /// A row for each command that has no subcommands, at any depth. `path` precedes the names.
    fn rows(commands: &[&Command], path: &str) -> String {
        let mut text = String::new();
        for command in commands {
            let name = format!("{path}{}", command.get_name());
            if command.has_subcommands() {
                text += &rows(&subcommands(command), &format!("{name} "));
                continue;
            }
            let flags = flags(command).filter(|flag| !is_shared(flag));
            let flags: String = flags.map(|flag| format!("{} ", flag_name(flag))).collect();
            text += &format!("| `{name}{}` | {} | {flags}|\n", arguments(command), summary(command));
        }
        text
    }

    fn subcommands(command: &Command) -> Vec<&Command> {
        let mut shown: Vec<&Command> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
        shown.sort_by_key(|it| it.get_name());
        shown
    }

    fn flags(command: &Command) -> impl Iterator<Item = &Arg> {
        command.get_arguments().filter(|it| !it.is_positional() && !it.is_hide_set())
    }

    fn is_shared(flag: &Arg) -> bool {
        flag.get_help_heading() == Some(SHARED_FLAGS)
    }

    fn flag_name(flag: &Arg) -> String {
        let name = flag.get_long().map(str::to_owned).or(flag.get_short().map(String::from));
        format!("`-{}`", name.unwrap())
    }

    /// The words after the name of a command in the first line of its usage, without the optional flags.
    fn arguments(command: &Command) -> String {
        let usage = command.clone().render_usage().to_string();
        let (_, rest) = usage.lines().next().unwrap().split_once(&format!(" {}", command.get_name())).unwrap();
        single_dash_flags(rest).replace(" [OPTIONS]", "").replace('|', "\\|")
    }

    fn summary(command: &Command) -> String {
        cell(&command.get_about().expect("a command has a help").to_string())
    }

    /// Help as the text of a table cell.
    fn cell(help: &str) -> String {
        single_dash_flags(help).replace('\n', " ").replace('|', "\\|").replace('<', "\\<")
    }
}
