//! `usher completion`: prints a script with which a shell completes commands and flags. Sends no request.

use std::process::ExitCode;

use clap_complete::Shell;

use super::{CommandError, usage};
use crate::output::Output;

/// Print a completion script for a shell
///
/// Write the output to a file that your shell reads.
///
/// Examples:
///     usher completion bash > /etc/bash_completion.d/usher
///     usher completion zsh > ~/.zfunc/_usher
///     usher completion fish > ~/.config/fish/completions/usher.fish
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, arg_required_else_help = true)]
pub struct Args {
    /// Shell: bash, zsh, fish, elvish or powershell.
    #[arg(value_name = "shell", hide_possible_values = true)]
    shell: Shell,
}

pub fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut super::clap_command(), "usher", &mut script);
    out.raw(with_one_dash(args.shell, &String::from_utf8_lossy(&script)).as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Rewrites flags with one dash, as people type them.
fn with_one_dash(shell: Shell, script: &str) -> String {
    let script = usage::single_dash_flags(script);
    match shell {
        // Fish distinguishes flags by the number of dashes.
        Shell::Fish => script.lines().map(fish_line).collect(),
        // With `-s`, letters after one dash would be separate flags.
        Shell::Zsh => script.replace("_arguments_options=(-s ", "_arguments_options=("),
        _ => script,
    }
}

/// `-l` is a long flag only for `complete`. In the script's functions it declares a local variable.
fn fish_line(line: &str) -> String {
    if line.starts_with("complete ") { line.replacen(" -l ", " -o ", 1) + "\n" } else { format!("{line}\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_have_one_dash() {
        for (shell, flag) in [
            (Shell::Bash, " -http-addr "),
            (Shell::Elvish, "cand -http-addr "),
            (Shell::Fish, " -o http-addr "),
            (Shell::PowerShell, "'-http-addr'"),
            (Shell::Zsh, "'-http-addr=["),
        ] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut crate::commands::clap_command(), "usher", &mut script);
            let script = with_one_dash(shell, &String::from_utf8(script).unwrap());
            assert!(script.contains(flag) && !script.contains("--http-addr"), "{shell}: {flag}");
        }
    }
}
