//! Runs the shell examples of a document and compares their output with the documented output.
//!
//! ```text
//!   document ─► sections ─► steps (command, expected lines) ─► Terminal ─► printed lines ─► compare
//! ```
//!
//! A code block with `$ ` is a terminal session. `$ ` begins a command, which continues until it is complete
//! for the shell. The lines after it are the expected output: `…` stands for any text within a line, and a last line
//! of `…` for any further output. Durations, times, serials, ephemeral ports and the names of the demo's servers may differ.
//! Without expected lines nothing is compared, except for `dig +short`.
//! `cat FILE` of a missing file creates it with the lines shown. Commands that do not end (an agent, the demo, a watch) run in a
//! terminal of their own; a new agent or demo replaces the previous one. Read-only commands are repeated until their output
//! matches, since earlier changes may take time to take effect. `cargo run -q --` runs the binary under test.
//!
//! Four-digit ports from 8000 are replaced by free ones in commands, files and output, so that documents can run in
//! parallel. In `kill`, the process IDs that the demo is shown to print are replaced by the real ones. A block that
//! shows the demo restart a process stands for the Enter key in its terminal.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, Command, Stdio},
    sync::LazyLock,
    thread,
};

use regex::Regex;
use serde_json::json;
use tempfile::TempDir;

use crate::{
    binary, code_blocks,
    environment::{clean_command, run_in},
    poll::{MAX_WAIT, eventually, within},
    ports::free_port,
    process::{ChildProcess, isolate, kill_group, write_script},
    programs::{find_program, search_path},
};

/// Marks the end of a command's output.
const END: &str = "=== typed ===";
const DEMO: &str = "usher demo";
/// Runs the demo on a terminal, whose keyboard is the file `keys`.
const DEMO_IN_TERMINAL: &str =
    "env SHELL=/bin/sh script -qfc 'exec usher demo' /dev/null < <(touch keys; tail -f keys)";
const ENTER_KEY: &str = "echo >> keys";
/// The agent's ports with their default numbers.
const PORTS: [(&str, u16); 5] =
    [("dns", 8600), ("http", 8500), ("serf_lan", 8301), ("serf_wan", 8302), ("server", 8300)];

static PORT: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b[89]\d{3}\b").expect("it is a pattern"));
static FREE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b[23]\d{4}\b").expect("it is a pattern"));
/// Messages of the shell itself about background commands.
static OF_THE_SHELL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^bash: line \d+: \d+ (Terminated|Killed)\b").expect("it is a pattern"));
/// Text that differs in each run, with what stands for it.
static CHANGING: LazyLock<[(Regex, &str); 6]> = LazyLock::new(|| {
    let patterns = [
        (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<id>"),
        (r"\b\d\d:\d\d:\d\d\b", "<time>"),
        (r"\b(\d+m ?)?\d+(\.\d+)? ?(s|ms|µs)\b", "<duration>"),
        (r"(?<before>[ :])[3-6]\d{4}\b", "$before<port>"),
        (r"(?<before>hostmaster\.\S+ )\d+", "$before<serial>"),
        (r"\bserver-\d\b", "<server>"),
    ];
    patterns.map(|(pattern, mask)| (Regex::new(pattern).expect("it is a pattern"), mask))
});
/// A process ID in the demo's table, or in a command that it suggests.
static PROCESS_ID: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(?:\S+-\d|kill -(?:9|STOP|CONT)) (\d+)\b").expect("it is a pattern"));

/// A command and its expected output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DocStep {
    /// The command, on one or more lines.
    pub command: String,
    /// The expected lines.
    pub promised: Vec<String>,
}

/// Parses the commands of a document, grouped by heading (the title and second-level headings). Headings without
/// commands are left out.
pub fn parse_sections(document: &str) -> Vec<(String, Vec<DocStep>)> {
    let mut sections: Vec<(String, Vec<DocStep>)> = Vec::new();
    for block in code_blocks::parse(document) {
        let steps = parse_steps(&block.text);
        match sections.last_mut() {
            Some((heading, earlier)) if *heading == block.heading => earlier.extend(steps),
            _ => sections.push((block.heading, steps)),
        }
    }
    sections.retain(|(_, steps)| !steps.is_empty());
    sections
}

/// The commands of all sections.
pub fn parse_page(document: &str) -> Vec<DocStep> {
    parse_sections(document).into_iter().flat_map(|(_, steps)| steps).collect()
}

/// Runs the steps of a manual's pages, by their names. Each page has one shell, so later sections see the state that earlier
/// ones leave. If a page does not begin by starting an agent, `usher agent -dev` runs for it.
pub fn type_pages(mut pages: BTreeMap<String, Vec<DocStep>>) {
    pages.retain(|_, steps| !steps.is_empty());
    assert!(pages.len() > 10, "the examples are found");
    thread::scope(|scope| {
        for (name, mut steps) in pages {
            if !steps[0].command.starts_with("usher agent") && steps[0].command != DEMO {
                steps.insert(0, DocStep { command: "usher agent -dev".to_owned(), promised: Vec::new() });
            }
            let typing = move || Terminal::open().type_all(&steps);
            thread::Builder::new().name(name).spawn_scoped(scope, typing).expect("a thread can be started");
        }
    });
}

/// The commands of a code block, each with the lines that follow it.
fn parse_steps(block: &str) -> Vec<DocStep> {
    if block.starts_with("Restarted ") {
        return vec![DocStep { command: ENTER_KEY.to_owned(), promised: Vec::new() }];
    }
    let mut lines = block.lines().filter(|line| !line.is_empty());
    let mut steps: Vec<DocStep> = Vec::new();
    while let Some(line) = lines.next() {
        if let Some(command) = line.strip_prefix("$ ") {
            let mut command = command.to_owned();
            while !is_whole(&command) {
                let next = lines.next().unwrap_or_else(|| panic!("this command never ends: {command}"));
                command = format!("{command}\n{}", next.trim_start());
            }
            steps.push(DocStep { command, promised: Vec::new() });
        } else if let Some(step) = steps.last_mut() {
            step.promised.push(line.to_owned());
        }
    }
    steps
}

/// Whether the command is complete, so that the shell would not wait for more input.
fn is_whole(command: &str) -> bool {
    if command.trim_end().ends_with('\\') {
        return false;
    }
    let judged = clean_command(find_program("bash")).args(["-n", "-c", command]).output().expect("bash can be run");
    !String::from_utf8_lossy(&judged.stderr).contains("unexpected end of file")
}

/// A shell that runs the steps of a document.
#[derive(Debug)]
pub struct Terminal {
    shell: Child,
    input: ChildStdin,
    /// The agent that runs in a terminal of its own.
    agent: Option<ChildProcess>,
    /// Running `usher watch` commands.
    watching: Vec<ChildProcess>,
    terminals: usize,
    /// Documented ports and the real ports that replace them.
    ports: BTreeMap<u16, u16>,
    /// The same for the IDs of the demo's processes.
    process_ids: BTreeMap<String, String>,
    directory: TempDir,
}

impl Terminal {
    /// Starts a shell in a temporary directory, with `usher` in its path.
    pub fn open() -> Self {
        let directory = tempfile::Builder::new().prefix("usher-typed-").tempdir().expect("a directory can be made");
        let ports: BTreeMap<u16, u16> = PORTS.iter().map(|(_, port)| (*port, free_port())).collect();
        let settings: serde_json::Map<String, serde_json::Value> =
            PORTS.iter().map(|(name, port)| ((*name).to_owned(), json!(ports[port]))).collect();
        let config = directory.path().join("ports.json");
        fs::write(&config, json!({"node_name": "vm", "ports": settings}).to_string()).expect("a file can be written");
        // curl waits no longer than a test would.
        fs::write(directory.path().join(".curlrc"), "max-time = 20\n").expect("a file can be written");
        let bin = directory.path().join("bin");
        fs::create_dir(&bin).expect("a directory can be made");
        write_wrapper(&bin.join("usher"), &config, &ports);
        let output = File::create(directory.path().join("output")).expect("a file can be made");
        let mut command = clean_command(find_program("bash"));
        surround(&mut command, directory.path(), ports[&8500]);
        let errors = output.try_clone().expect("a file can be shared");
        command.args(["--norc", "--noprofile"]).stdin(Stdio::piped()).stdout(output).stderr(errors);
        let mut shell = isolate(&mut command).spawn().expect("bash can be run");
        let input = shell.stdin.take().expect("its input is a pipe");
        Self {
            shell,
            input,
            agent: None,
            watching: Vec::new(),
            terminals: 1,
            ports,
            process_ids: BTreeMap::new(),
            directory,
        }
    }

    /// Runs all steps and compares their output.
    pub fn type_all(&mut self, steps: &[DocStep]) {
        for step in steps {
            self.type_in(step);
        }
    }

    /// Runs one step and compares its output. Panics if it differs.
    pub fn type_in(&mut self, step: &DocStep) {
        let command = self.real(&step.command).replace("cargo run -q -- ", "usher ");
        let promised: Vec<String> = step.promised.iter().map(|line| plain(line)).filter(|it| !it.is_empty()).collect();
        let waits = !command.trim_end().ends_with('&');
        if command.starts_with("usher agent") && waits {
            self.agent = None; // the previous agent ends first
            return self.agent = Some(self.another_terminal(&command, &promised));
        }
        if command == DEMO {
            self.agent = None;
            return self.start_demo(&step.promised);
        }
        if command.starts_with("usher watch") && waits {
            let watch = self.another_terminal(&command, &promised);
            return self.watching.push(watch);
        }
        if let Some(name) = command.strip_prefix("cat ") {
            let file = self.directory.path().join(name);
            if !file.exists() {
                let text = self.real(&step.promised.join("\n")) + "\n";
                return fs::write(file, text).expect("a file can be written");
            }
        }
        let silent = promised.is_empty() && !command.contains("+short");
        let sorted = command.starts_with("dig") || command.starts_with("kdig"); // instances are in random order
        let mut start = self.enter(&command);
        let seen = within(MAX_WAIT, || {
            let seen = self.printed_since(start).ok_or_else(|| vec!["it has not ended".to_owned()])?;
            assert!(
                !seen.iter().any(|line| line.ends_with(": command not found")),
                "this test needs a program: {seen:?}"
            );
            if silent || alike(&seen, &promised, sorted) {
                return Ok(());
            }
            if only_looks(&command) {
                start = self.enter(&command);
            }
            Err(seen)
        });
        if let Err(seen) = seen {
            panic!(
                "$ {}\nis promised to print\n{}\nbut printed\n{}",
                step.command,
                promised.join("\n"),
                seen.join("\n")
            );
        }
    }

    /// Starts the demo, compares its introduction, and notes the process IDs in it.
    fn start_demo(&mut self, promised: &[String]) {
        let promised: Vec<String> = promised.iter().map(|line| with_single_blanks(line)).collect();
        let uses_keyboard = promised.iter().any(|line| line.starts_with("Press Enter"));
        let command = if uses_keyboard { DEMO_IN_TERMINAL } else { DEMO };
        let demo = self.another_terminal(command, &promised[promised.len() - 1..]);
        let printed: Vec<String> =
            demo.output().lines().map(with_single_blanks).filter(|line| !line.is_empty()).collect();
        let id_in = |line: &String| Some(PROCESS_ID.captures(line)?[1].to_owned());
        self.process_ids = promised.iter().filter_map(id_in).zip(printed.iter().filter_map(id_in)).collect();
        let comparable = |lines: &[String]| -> Vec<String> {
            let without_id =
                |line: &String| id_in(line).map_or(line.clone(), |id| line.replacen(&format!(" {id}"), "", 1));
            let lines = lines.iter().filter(|line| !line.starts_with("Logs: "));
            lines.map(|line| plain(&self.documented(&without_id(line)).replace(", the leader", ""))).collect()
        };
        assert_eq!(comparable(&printed), comparable(&promised));
        self.agent = Some(demo);
    }

    /// Sends a command to the shell and returns the offset at which its output begins.
    fn enter(&mut self, command: &str) -> usize {
        let start = self.output().len();
        // `jobs` removes finished jobs from the shell's list, as a prompt would, so their numbers are free again.
        writeln!(self.input, "{command}\njobs > /dev/null; printf '\\n%s\\n' '{END}'").expect("the shell reads");
        start
    }

    /// The lines printed from this offset on, once the command has ended. Background commands may print more later.
    fn printed_since(&self, start: usize) -> Option<Vec<String>> {
        let output = self.output();
        let text = String::from_utf8_lossy(output.get(start..).unwrap_or_default());
        if !text.lines().any(|line| line == END) {
            return None;
        }
        let text = self.documented(&text);
        let is_output = |line: &String| !line.is_empty() && line != END && !OF_THE_SHELL.is_match(line);
        Some(text.lines().map(plain).filter(is_output).collect())
    }

    fn output(&self) -> Vec<u8> {
        fs::read(self.directory.path().join("output")).unwrap_or_default()
    }

    /// Starts a command that does not end, and waits until it has printed the expected lines.
    fn another_terminal(&mut self, command: &str, promised: &[String]) -> ChildProcess {
        self.terminals += 1;
        let mut shell = clean_command(find_program("bash"));
        surround(&mut shell, self.directory.path(), self.ports[&8500]);
        shell.args(["--norc", "--noprofile", "-c", &format!("exec {command}")]);
        let output = self.directory.path().join(format!("output{}", self.terminals));
        let process = ChildProcess::spawn(&mut shell, &output).expect("bash can be run");
        let agent = command.starts_with("usher agent");
        eventually(&format!("{command} prints {promised:?}"), || {
            let printed: Vec<String> = self.documented(&process.output()).lines().map(plain).collect();
            match promised.iter().find(|line| !printed.contains(line)) {
                Some(line) => Err(format!("not {line:?} in {printed:?}")),
                None if !agent || printed.iter().any(|line| line.contains("agent running!")) => Ok(()),
                None => Err(format!("it does not run yet: {printed:?}")),
            }
        });
        process
    }

    fn real(&mut self, text: &str) -> String {
        if let Some((kill, id)) = text.rsplit_once(' ').filter(|_| text.starts_with("kill -"))
            && id.parse::<u32>().is_ok()
        {
            return format!("{kill} {}", self.process_ids.get(id).expect("the demo has printed this process ID"));
        }
        let text = text.replace("/var/lib/", &format!("{}/var-", self.directory.path().display()));
        let real = PORT.replace_all(&text, |found: &regex::Captures<'_>| {
            let port: u16 = found[0].parse().expect("four digits");
            self.ports.entry(port).or_insert_with(free_port).to_string()
        });
        real.into_owned()
    }

    fn documented(&self, text: &str) -> String {
        let documented = FREE.replace_all(text, |found: &regex::Captures<'_>| {
            let port: u16 = found[0].parse().unwrap_or(0);
            let known = self.ports.iter().find(|(_, real)| **real == port);
            known.map_or_else(|| found[0].to_owned(), |(port, _)| port.to_string())
        });
        documented.into_owned()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        kill_group(&self.shell);
        let _ = self.shell.wait();
    }
}

/// Has a shell run in `directory`, with `usher` in its path and the address of the page's agent.
fn surround(shell: &mut Command, directory: &Path, http_port: u16) {
    let path = format!("{}:{}", directory.join("bin").display(), search_path().display());
    run_in(shell, directory).env("PATH", path).env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{http_port}"));
}

/// Writes a wrapper script that runs the binary under test, with free ports for agents and the demo.
fn write_wrapper(path: &Path, config: &Path, ports: &BTreeMap<u16, u16>) {
    let binary: PathBuf = binary::usher().to_path_buf();
    let (binary, config) = (binary.display(), config.display());
    let (http, dns) = (ports[&8500], ports[&8600]);
    let text = format!(
        "#!/bin/sh\ncase $1 in\n\
         agent) set -- \"$@\" -config-file='{config}' ;;\n\
         demo) set -- \"$@\" -http-port={http} -dns-port={dns} ;;\n\
         esac\nexec '{binary}' \"$@\"\n"
    );
    write_script(path, &text);
}

/// Whether a command is read-only and may be repeated.
fn only_looks(command: &str) -> bool {
    let changing_curl = command.contains("-X ") || command.contains("--request") || command.contains(" -d ");
    let looking = [
        "dig ",
        "kdig ",
        "usher members",
        "usher catalog",
        "usher operator raft list-peers",
        "usher maint",
        "usher rtt",
        "usher status",
        "usher services list",
        "usher dns ",
    ];
    (command.starts_with("curl ") && !changing_curl)
        || (looking.iter().any(|start| command.starts_with(start))
            && !command.contains("-enable")
            && !command.contains("-disable"))
}

/// Whether the output matches the expected lines.
fn alike(seen: &[String], promised: &[String], sorted: bool) -> bool {
    let (mut seen, mut promised) = (seen.to_vec(), promised.to_vec());
    if sorted {
        seen.sort();
        promised.sort();
    }
    let alike = |(seen, promised): (&String, &String)| {
        let parts: Vec<String> = promised.split('…').map(regex::escape).collect();
        Regex::new(&format!("^{}$", parts.join(".*"))).expect("its parts are escaped").is_match(seen)
    };
    if promised.last().is_some_and(|last| last == "…") {
        promised.pop();
        seen.truncate(promised.len());
    }
    seen.len() == promised.len() && seen.iter().zip(&promised).all(alike)
}

/// Normalizes a line: masks what differs in each run, and collapses runs of blanks.
fn plain(line: &str) -> String {
    let mask = |line: String, (pattern, mask): &(Regex, &str)| pattern.replace_all(&line, *mask).into_owned();
    CHANGING.iter().fold(with_single_blanks(line), mask)
}

fn with_single_blanks(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs bash"]
    fn a_document_has_sections_with_steps() {
        let document = "# Title\n\n```text\nno command\n```\n\n## A\n\n```console\n$ true\n```\n\n## Words\n\n### Smaller\n\n\
                        ## B\n\n```console\n$ echo a \\\n       b\na b\n```\n\nMore:\n\n```console\n\
                        $ for i in 1 2; do\n    echo $i\n  done\n1\n\n2\n```\n\nOr:\n\n```hcl\nx = 1\n```\n";
        let sections = parse_sections(document);
        assert_eq!(sections.iter().map(|(heading, _)| heading.as_str()).collect::<Vec<_>>(), ["A", "B"]);
        let steps = &sections[1].1;
        assert_eq!(steps.len(), 2);
        assert_eq!((steps[0].command.as_str(), &steps[0].promised), ("echo a \\\nb", &vec!["a b".to_owned()]));
        assert_eq!(steps[1].promised, ["1", "2"]);
    }

    #[test]
    fn a_promise_is_kept_or_not() {
        let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
        let table = [
            ("a\nb", "a\nb", false, true),
            ("b\na", "a\nb", false, false),
            ("b\na", "a\nb", true, true),
            ("abc", "ab…", false, true),
            ("abc", "b…", false, false),
            ("abbc", "a…c", false, true),
            ("abcd", "a…c", false, false),
            ("a\nb\nc", "a\n…", false, true),
            ("a\nb\nc", "b\n…", false, false),
            ("a", "", false, false),
            ("", "a", false, false),
            ("a\nb", "a", false, false),
        ];
        for (seen, promised, sorted, expected) in table {
            assert_eq!(alike(&lines(seen), &lines(promised), sorted), expected, "{seen:?} {promised:?}");
        }
    }
}
