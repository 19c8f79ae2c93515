//! Every command obeys a flag that selects its target, or refuses it. The commands and flags are those of the help.

use std::{collections::BTreeSet, time::Duration};

use regex::Regex;
use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    binary::usher,
    command::{RunOptions, run},
    environment::{clean_command, run_in},
};

use super::{
    safeguards::{ROOT, run_ok},
    surplus_words::{leaf_commands, run_usher},
};

/// Nothing listens there.
const NOWHERE: &str = "127.0.0.1:1";
/// Flags without which a command acts on more: on the host, or on everything.
const NARROWING: [&str; 3] = ["id", "node", "service"];
/// Commands whose examples need other programs than an agent.
const WITH_OTHERS: [&str; 4] = ["follow", "login", "registrar docker", "registrar kubernetes"];
/// Commands whose results are the same in all datacenters.
const EVERYWHERE: [&str; 2] = ["acl templated-policy", "catalog datacenters"];

struct CommandHelp {
    name: String,
    /// The flags that take a value.
    flags: BTreeSet<String>,
    /// The arguments of the examples that need no shell.
    examples: Vec<Vec<String>>,
}

fn help_of(name: String) -> CommandHelp {
    let help = run_usher(NOWHERE, &format!("{name} -help")).out();
    let flags = Regex::new(r"(?m)^ +--?([a-z-]+)[= ]<").unwrap();
    let example = Regex::new(&format!(r"(?m)^ +usher {name}\b([^|<>$'\x22\\\n]*)$")).unwrap();
    CommandHelp {
        flags: flags.captures_iter(&help).map(|found| found[1].to_owned()).collect(),
        examples: example
            .captures_iter(&help)
            .map(|it| it[1].split_whitespace().map(str::to_owned).collect())
            .collect(),
        name,
    }
}

#[test]
fn no_command_ignores_its_target_or_takes_a_flag_for_a_value() {
    let commands = Vec::from_iter(leaf_commands(NOWHERE).into_iter().map(help_of));
    let acl = json!({"enabled": true, "tokens": {"initial_management": ROOT, "default": ROOT}});
    let agent = AgentBuilder::dev().flag("-node=app1").config(json!({"acl": acl})).start();
    run_ok(&agent, "services register -name=web");
    run_ok(&agent, "services register -name=web -id=web-1");
    let paths =
        ["agent/services", "agent/checks", "kv/?recurse", "event/list", "acl/tokens", "acl/policies", "acl/roles"];
    let state = || paths.map(|path| agent.get(&format!("/v1/{path}")).text());
    // A command that runs until it is stopped has not succeeded.
    let run_with = |command: &CommandHelp, flag: &str, words: &[String]| {
        let (directory, mut process) = (tempfile::tempdir().unwrap(), clean_command(usher()));
        run_in(&mut process, directory.path()).args(command.name.split(' ')).arg(flag).args(words);
        process.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
        let options = RunOptions { timeout: Some(Duration::from_secs(2)), ..RunOptions::default() };
        run(&mut process, &options).is_ok_and(|ended| ended.code == 0)
    };
    let (mut wrong, mut tried) = (Vec::new(), [0; 3]);
    let before = state();
    // Only commands that call an agent. The examples of the others use the host's own ports and directories.
    let is_tried = |it: &&CommandHelp| it.flags.contains("http-addr") && !WITH_OTHERS.contains(&it.name.as_str());
    for command in commands.iter().filter(is_tried) {
        let name = &command.name;
        let has_datacenter = command.flags.contains("datacenter") && !EVERYWHERE.iter().any(|it| name.starts_with(it));
        for words in command.examples.iter().filter(|_| has_datacenter) {
            let words = Vec::from_iter(words.iter().filter(|word| !word.starts_with("-datacenter")).cloned());
            tried[0] += 1;
            if run_with(command, "-datacenter=elsewhere", &words) || state() != before {
                wrong.push(format!("{name} {words:?} ignores -datacenter"));
            }
        }
        for flag in NARROWING.into_iter().filter(|flag| command.flags.contains(*flag)) {
            let is_flag = |word: &String| word.starts_with(&format!("-{flag}="));
            for words in command.examples.iter().filter(|words| words.iter().any(is_flag)) {
                let words = Vec::from_iter(words.iter().filter(|word| !is_flag(word)).cloned());
                tried[1] += 1;
                run_with(command, &format!("-{flag}="), &words);
                assert!(state() == before, "{name} {words:?} acts with an empty -{flag}");
            }
        }
    }
    for CommandHelp { name, flags, .. } in &commands {
        // One flag of each command: all go through the same parser.
        let Some((first, second)) = flags.first().zip(flags.last()) else { continue };
        tried[2] += 1;
        let said = run_usher(NOWHERE, &format!("{name} -{first} -{second}=1 -help")).err();
        if !said.contains(&format!("needs an argument: -{first}")) {
            wrong.push(format!("{name} takes -{second} for the value of -{first}: {said}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(tried[0] > 80 && tried[1] > 20 && tried[2] > 80, "{tried:?}");
}
