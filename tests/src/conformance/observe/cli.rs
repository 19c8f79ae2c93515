//! Runs a command with its files, environment and input, and records its output and exit code.

use std::{fs, path::Path, thread, time::Duration};

use serde_json::Value;

use super::{Observation, drop_keys, http};
use crate::{
    command::{self, RunOptions},
    conformance::{
        case::{BodyForm, CaseStep},
        sandbox::Sandbox,
        text::plain,
    },
};

/// Default time limit of a command in seconds.
const TIMEOUT: f64 = 15.0;

pub(super) fn observe(sandbox: &mut Sandbox, step: &CaseStep, words: &[Value]) -> anyhow::Result<Observation> {
    write_files(sandbox, step)?;
    let mut command = sandbox.cli_command();
    command.args(words.iter().map(|word| plain(&sandbox.bindings.value(word))));
    command.envs(sandbox.secret_of(step).map(|secret| ("CONSUL_HTTP_TOKEN", secret)));
    for (name, value) in &step.env {
        match value {
            Some(value) => command.env(name, sandbox.bindings.text(value)),
            None => command.env_remove(name),
        };
    }
    let plan = RunOptions {
        stdin: sandbox.bindings.text(&step.stdin).into_bytes(),
        interrupt_after: step.signal_after.map(Duration::from_secs_f64),
        timeout: Some(Duration::from_secs_f64(step.timeout.unwrap_or(TIMEOUT))),
    };
    let ended = thread::scope(|scope| {
        http::meanwhile(scope, sandbox, &step.during);
        command::run(&mut command, &plan)
    });
    let ended = match ended {
        Ok(ended) => ended,
        Err(error) => return Ok(Observation::error(error.to_string())),
    };
    let mut seen = Observation { elapsed: ended.elapsed, raw: ended.stdout.clone(), ..Observation::default() };
    seen.set("exit", ended.code);
    match (step.view, serde_json::from_slice(&ended.stdout)) {
        (Some(BodyForm::Json), Ok(json)) => seen.set("json", drop_keys(json)),
        (Some(BodyForm::Exact), _) => seen.set("text", ended.out()),
        _ => seen.set("stdout", normal_lines(&ended.out())),
    }
    seen.set("stderr", normal_lines(&ended.err()));
    Ok(seen)
}

fn write_files(sandbox: &Sandbox, step: &CaseStep) -> anyhow::Result<()> {
    for (name, content) in &step.files {
        let path = sandbox.directory().join(name);
        if content.is_null() {
            fs::remove_file(path)?;
            continue;
        }
        fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
        fs::write(path, plain(&sandbox.bindings.value(content)))?;
    }
    Ok(())
}

/// Normalizes lines: collapses runs of blanks, and removes outer empty lines and the column of an enterprise feature.
fn normal_lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    let mut lines: Vec<String> = lines.skip_while(String::is_empty).collect();
    while lines.last().is_some_and(String::is_empty) {
        lines.pop();
    }
    if lines.first().is_some_and(|head| head.split(' ').next_back() == Some("Segment")) {
        for line in &mut lines {
            if let Some((kept, _)) = line.rsplit_once(' ') {
                *line = kept.to_owned();
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_compared_without_their_layout() {
        assert_eq!(normal_lines("\n a   b \n\n c\n\n"), ["a b", "", "c"]);
        assert_eq!(normal_lines("Node  Segment\nn1    <all>\n"), ["Node", "n1"]);
        assert_eq!(normal_lines(""), Vec::<String>::new());
    }
}
