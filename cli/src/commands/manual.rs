//! `usher manual`: writes the manual pages of all commands. Sends no request.
//!
//! A test makes the sections of `docs/commands.md` from the same help. With `USHER_WRITE_DOCS=1` it writes them.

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
    use super::*;
    use crate::commands::{clap_command, usage::single_dash_flags};

    /// Heading of the flags that all clients of the API share, in the help.
    const SHARED_FLAGS: &str = "HTTP API options";
    /// The page is generated from this heading on.
    const FIRST_HEADING: &str = "## Flags for the HTTP API\n";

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
        let (introduction, _) = page.split_once(FIRST_HEADING).expect("the sections follow an introduction");
        let root = clap_command();
        let expected = format!("{introduction}{FIRST_HEADING}{}{}", shared_flags(&root), sections(&root, ""));
        if std::env::var_os("USHER_WRITE_DOCS").is_some() {
            fs::write(path, expected).unwrap();
        } else {
            for (line, expected) in page.lines().zip(expected.lines()) {
                assert_eq!(line, expected, "USHER_WRITE_DOCS=1 mends the page");
            }
            assert_eq!(page.lines().count(), expected.lines().count(), "USHER_WRITE_DOCS=1 mends the page");
        }
    }

    fn shared_flags(root: &Command) -> String {
        let mut text = "\n| Flag | Meaning |\n|---|---|\n".to_owned();
        let nodes = root.find_subcommand("catalog").and_then(|catalog| catalog.find_subcommand("nodes")).unwrap();
        for flag in nodes.get_arguments().filter(|it| !it.is_hide_set() && it.get_help_heading() == Some(SHARED_FLAGS))
        {
            let help = single_dash_flags(&flag.get_help().unwrap().to_string()).replace('\n', " ");
            text += &format!("| `-{}` | {help} |\n", flag.get_long().unwrap());
        }
        text
    }

    /// A section for each command below `parent`, at any depth. `path` precedes the names.
    fn sections(parent: &Command, path: &str) -> String {
        let mut commands: Vec<&Command> = parent.get_subcommands().filter(|it| !it.is_hide_set()).collect();
        commands.sort_by_key(|it| it.get_name());
        let section = |command: &Command| {
            let name = format!("{path}{}", command.get_name());
            if command.has_subcommands() {
                return sections(command, &format!("{name} "));
            }
            format!("\n## {name}\n\n{}.\n\n```sh\n{}\n```\n", command.get_about().unwrap(), examples(command))
        };
        commands.into_iter().map(section).collect()
    }

    fn examples(command: &Command) -> String {
        let help = command.get_long_about().unwrap().to_string();
        let (_, rest) = help.split_once("\nExamples:\n").unwrap_or_else(|| panic!("no example:\n{help}"));
        rest.lines().map_while(|line| line.strip_prefix("    ")).collect::<Vec<_>>().join("\n")
    }
}
