//! A command to run: a line for the shell, or a program with its arguments.

use std::process::ExitStatus;

use tokio::process::Command as Process;

/// A command to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChildCommand {
    /// A line for the shell.
    Shell(String),
    /// A program and its arguments. Never empty.
    Program(Vec<String>),
}

impl ChildCommand {
    /// Builds a command from the words of a command line. With `shell` they are joined to a line for the shell.
    pub fn from_words(words: &[String], shell: bool) -> Self {
        if shell { Self::Shell(words.join(" ")) } else { Self::Program(words.to_vec()) }
    }

    /// Name of the program, and the process to start.
    pub fn to_process(&self) -> (String, Process) {
        match self {
            Self::Shell(line) => {
                let process = usher_platform::process::user_shell(line);
                (process.as_std().get_program().to_string_lossy().into_owned(), process)
            }
            Self::Program(words) => {
                let (program, arguments) =
                    words.split_first().map_or(("", &[][..]), |(first, rest)| (first.as_str(), rest));
                let mut process = usher_platform::process::command(program);
                process.args(arguments);
                (program.to_owned(), process)
            }
        }
    }
}

/// Describes the exit status of a process as Go programs do.
pub fn describe_exit(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exit status {code}"),
        None => status.to_string(),
    }
}
