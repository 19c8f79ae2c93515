//! Every command reports words that it does not use, and none that changes something acts despite them.

use std::{
    io::{BufRead as _, BufReader},
    net::TcpListener,
    sync::mpsc,
    thread,
};

use regex::Regex;
use usher_tests::{
    binary::usher,
    command::{Finished, RunOptions, run},
    environment::{clean_command, run_in},
};

/// Commands that use any number of words: addresses, files, shares, or the command line of a program.
const VARIADIC: [&str; 8] =
    ["forward", "join", "lock", "services deregister", "services register", "services traffic", "validate", "watch"];

pub(super) fn run_usher(address: &str, line: &str) -> Finished {
    let directory = tempfile::tempdir().unwrap();
    let mut command = clean_command(usher());
    run_in(&mut command, directory.path()).args(line.split_whitespace()).env("CONSUL_HTTP_ADDR", address);
    let ended = run(&mut command, &RunOptions::default()).unwrap();
    assert_eq!(directory.path().read_dir().unwrap().count(), 0, "`{line}` has created a file");
    ended
}

/// The commands without subcommands, found in the help.
pub(super) fn leaf_commands(address: &str) -> Vec<String> {
    let entry = Regex::new(r"(?m)^  ([a-z][a-z-]*)  ").unwrap();
    let mut leaves = Vec::new();
    let mut paths = vec![String::new()];
    while let Some(path) = paths.pop() {
        match run_usher(address, &format!("{path} -help")).out().split_once("\nCommands:\n") {
            Some((_, list)) => {
                let list = list.split("\n\n").next().unwrap();
                paths.extend(entry.captures_iter(list).map(|found| format!("{path} {}", &found[1]).trim().to_owned()));
            }
            None => leaves.push(path),
        }
    }
    leaves
}

#[test]
fn no_command_drops_a_word() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, requests) = mpsc::channel();
    // A request is recorded before its connection closes, and so before the command ends.
    thread::spawn(move || {
        listener.incoming().flatten().try_for_each(|stream| sender.send(BufReader::new(&stream).lines().next()))
    });
    let mut commands = leaf_commands(&address);
    assert!(commands.len() > 90, "{commands:?}");
    commands.retain(|command| !VARIADIC.contains(&command.as_str()));
    commands.extend(["maint -enable", "maint -disable", "keyring -install=a", "keyring -remove=a"].map(str::to_owned));
    let refusal = Regex::new("Too many arguments|[Aa] single|One or two|^Give |invalid value").unwrap();
    let mut wrong = Vec::new();
    for command in commands {
        let ended = run_usher(&address, &format!("{command} one two three four five"));
        let sent: Vec<String> = requests.try_iter().flatten().flatten().collect();
        let is_refused = ended.code != 0 && sent.is_empty() && refusal.is_match(&ended.err());
        let only_reads = command == "reload" || sent.iter().all(|line| line.starts_with("GET "));
        let is_tolerated = only_reads && ended.err().contains("ignoring 'one two three four five'");
        if !is_refused && !is_tolerated {
            wrong.push(format!("{command}: sent {sent:?}, said {}", ended.err()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_word_is_taken_for_the_flag_that_the_command_requires() {
    let hint = |line| run_usher("127.0.0.1:1", line).err();
    assert!(hint("services drain web-3").contains("(did you mean -id=web-3?)"));
    assert!(hint("services drain -id=web-3 app1").contains("(did you mean -node=app1?)"));
}
