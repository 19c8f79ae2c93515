//! Runs a program made by `rustc --test` and retries what failed in it, so that one flaky test does not fail a whole run.
//!
//!   all tests, side by side ─► those without a result, if the program crashed or stalled ─► each that failed, alone, twice at most
//!
//! A test that passes alone is flaky: the run goes on, and the output of its first failure is kept. Knows the text that
//! libtest prints, since its JSON is not stable, and nothing of Usher.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs,
    io::{self, BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{ChildStdout, Command, ExitStatus, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
    time::{Duration, Instant},
};

/// How often a failed test is run again.
const MAX_RETRIES: usize = 2;
/// If more tests than this fail, the cause is not chance, and none is run again.
const MAX_RETRIED_TESTS: usize = 20;
/// How often a silent program is looked at.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A test program, and how it is run.
#[derive(Debug)]
pub struct TestProgram {
    /// The executable.
    pub path: PathBuf,
    /// Arguments of the first run.
    pub args: Vec<OsString>,
    /// The program is killed if no test finishes for this long.
    pub stall_limit: Duration,
}

/// The results of one run.
#[derive(Debug, Default)]
struct TestRun {
    /// Whether the program ran all of its tests: it neither crashed nor stalled.
    is_complete: bool,
    /// Names of the tests that have a result.
    finished: BTreeSet<String>,
    /// Names and outputs of the tests that failed.
    failures: BTreeMap<String, String>,
}

impl TestProgram {
    /// Whether each test passed, at the latest when it was run alone. `flaky_folder` gets a file for each that failed before.
    pub fn run_with_retries(&self, flaky_folder: &Path) -> io::Result<bool> {
        let first = self.run(&self.args)?;
        let mut failures = first.failures;
        if !first.is_complete {
            let mut unfinished = self.test_names()?;
            unfinished.retain(|name| !first.finished.contains(name));
            let report = format!("{} ended without a result for {}", self.path.display(), unfinished.join(", "));
            println!("\n{report}");
            let second = self.run_exactly(&unfinished)?;
            if !second.is_complete {
                return Ok(false);
            }
            keep_output(flaky_folder, &self.path.file_name().unwrap_or_default().to_string_lossy(), &report)?;
            failures.extend(second.failures);
        }
        if failures.len() > MAX_RETRIED_TESTS {
            println!("\n{} tests failed, more than {MAX_RETRIED_TESTS}: none is run again", failures.len());
            return Ok(false);
        }
        let mut all_passed = true;
        for (name, output) in &failures {
            println!("\n{name} failed and is run again, alone");
            if self.passes_alone(name)? {
                keep_output(flaky_folder, name, output)?;
            } else {
                all_passed = false;
            }
        }
        Ok(all_passed)
    }

    fn passes_alone(&self, name: &str) -> io::Result<bool> {
        for _ in 0..MAX_RETRIES {
            let run = self.run_exactly(&[name.to_owned()])?;
            if run.is_complete && run.failures.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn test_names(&self) -> io::Result<Vec<String>> {
        let output = Command::new(&self.path).args(&self.args).args(["--list", "--format=terse"]).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    fn run_exactly(&self, names: &[String]) -> io::Result<TestRun> {
        // Without its flag an ignored test would pass for not being run.
        let ignored = self.args.iter().filter(|arg| *arg == "--ignored" || *arg == "--include-ignored").cloned();
        let args: Vec<OsString> = ignored.chain(["--exact".into()]).chain(names.iter().map(Into::into)).collect();
        self.run(&args)
    }

    /// Runs the program, passes its output on and reads the results from it.
    fn run(&self, args: &[OsString]) -> io::Result<TestRun> {
        let mut child = Command::new(&self.path).args(args).stdout(Stdio::piped()).spawn()?;
        let lines = child.stdout.take().map(forward_lines).ok_or(io::ErrorKind::BrokenPipe)?;
        let mut output = String::new();
        let mut last_result = Instant::now();
        while last_result.elapsed() < self.stall_limit {
            match lines.recv_timeout(POLL_INTERVAL) {
                Ok(line) => {
                    if line.starts_with("test ") {
                        last_result = Instant::now();
                    }
                    output.push_str(&line);
                }
                Err(RecvTimeoutError::Disconnected) => break,
                // A process that a test left behind may hold the pipe open.
                Err(RecvTimeoutError::Timeout) if child.try_wait()?.is_some() => break,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        if last_result.elapsed() >= self.stall_limit {
            println!("\nno test finished within {:?}: the program is killed", self.stall_limit);
            child.kill()?;
        }
        Ok(TestRun::parse(&output, child.wait()?))
    }
}

impl TestRun {
    fn parse(output: &str, status: ExitStatus) -> Self {
        let finished = output.lines().filter_map(|line| {
            let (name, result) = line.strip_prefix("test ")?.split_once(" ... ")?;
            let has_result = ["ok", "FAILED", "ignored"].iter().any(|word| result.starts_with(word));
            has_result.then(|| name.trim_end_matches(" - should panic").to_owned())
        });
        // The outputs of failed tests stand before the list of their names, and may have such a list themselves.
        let (outputs, names) = output.rsplit_once("\nfailures:\n").unwrap_or_default();
        let names: Vec<&str> = names.lines().map_while(|line| line.strip_prefix("    ")).collect();
        let header = |name: &str| format!("---- {name} stdout ----\n");
        let output_of = |name: &str| {
            let text = outputs.rsplit_once(&header(name)).unwrap_or_default().1;
            let end = names.iter().filter_map(|other| text.find(&header(other))).min().unwrap_or(text.len());
            text.get(..end).unwrap_or_default().to_owned()
        };
        Self {
            finished: finished.collect(),
            failures: names.iter().map(|name| ((*name).to_owned(), output_of(name))).collect(),
            // libtest ends with 101 if tests failed, and lists them.
            is_complete: status.success() || (status.code() == Some(101) && !names.is_empty()),
        }
    }
}

/// Prints each line and sends it to the receiver.
fn forward_lines(pipe: ChildStdout) -> Receiver<String> {
    let (sender, receiver) = channel();
    thread::spawn(move || {
        let mut pipe = BufReader::new(pipe);
        let mut line = Vec::new();
        while pipe.read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
            let text = String::from_utf8_lossy(&line).into_owned();
            print!("{text}");
            if sender.send(text).is_err() {
                break;
            }
            line.clear();
        }
    });
    receiver
}

fn keep_output(folder: &Path, name: &str, output: &str) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    fs::write(folder.join(name), output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{process::write_script, programs::find_program};

    /// Tests that pass, pass at the second time, never pass, take the program down once, or hang.
    const PROGRAM: &str = r#"
        fn is_first(name: &str) -> bool {
            std::fs::create_dir(std::path::Path::new(&std::env::var("RUNS").unwrap()).join(name)).is_ok()
        }
        #[test] fn steady() {}
        #[test] fn flaky() { assert!(!is_first("flaky"), "the first time"); }
        #[cfg(broken)] #[test] fn broken() { panic!("always"); }
        #[cfg(ignored)] #[test] #[ignore] fn ignored() { panic!("always"); }
        #[cfg(crash)] #[test] fn crash() { if is_first("crash") { std::process::abort() } }
        #[cfg(hang)] #[test] fn hang() { loop { std::thread::park() } }
    "#;

    /// Whether the program passes if it has that test, too, and the files about flaky tests.
    fn run_with(test: &str) -> (bool, BTreeMap<String, String>) {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at("program.rs"), PROGRAM).unwrap();
        let mut compile = Command::new(find_program("rustc"));
        compile.args(["--test", "--edition=2024", "-Aunexpected_cfgs", "--cfg", test, "-o"]);
        assert!(compile.args([at("program"), at("program.rs")]).status().unwrap().success());
        fs::create_dir(at("runs")).unwrap();
        // A shell sets the variable for this program alone.
        let script = format!("#!/bin/sh\nRUNS={} exec {} \"$@\"\n", at("runs").display(), at("program").display());
        write_script(&at("run"), &script);
        let stall_limit = if test == "hang" { Duration::from_secs(3) } else { crate::poll::MAX_WAIT };
        let program = TestProgram { path: at("run"), args: vec!["--include-ignored".into()], stall_limit };
        let passed = program.run_with_retries(&at("flaky")).unwrap();
        let files = fs::read_dir(at("flaky")).into_iter().flatten().map(|entry| entry.unwrap().path());
        let name = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
        (passed, files.map(|path| (name(&path), fs::read_to_string(&path).unwrap())).collect())
    }

    #[test]
    #[ignore = "needs rustc and cc"]
    fn a_test_that_passes_alone_is_reported_as_flaky() {
        let (passed, flaky) = run_with("nothing_else");
        assert!(passed);
        assert_eq!(flaky.keys().collect::<Vec<_>>(), ["flaky"]);
        assert!(flaky["flaky"].contains("the first time"), "{flaky:?}");
    }

    #[test]
    #[ignore = "needs rustc and cc"]
    fn a_test_that_fails_again_fails_the_run() {
        let (passed, flaky) = run_with("broken");
        assert!(!passed);
        assert_eq!(flaky.keys().collect::<Vec<_>>(), ["flaky"], "the other one is still reported");
    }

    #[test]
    #[ignore = "needs rustc and cc"]
    fn an_ignored_test_that_fails_is_not_ignored_when_it_is_run_again() {
        assert!(!run_with("ignored").0);
    }

    #[test]
    #[ignore = "needs rustc and cc"]
    fn tests_that_a_crash_kept_from_finishing_are_run_again() {
        let (passed, flaky) = run_with("crash");
        assert!(passed, "{flaky:?}");
        assert!(flaky["run"].contains("crash"), "{flaky:?}");
    }

    #[test]
    #[ignore = "needs rustc and cc"]
    fn a_program_that_hangs_is_killed_and_fails() {
        assert!(!run_with("hang").0);
    }
}
