//! A real Docker engine, a Kubernetes cluster or machines with systemd from `tests/engines`, with the program under test.
//!
//! The engine has its own namespaces. A loop inside them runs the shell scripts that a test passes through a FIFO.

use std::{
    cell::Cell,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use tempfile::TempDir;
use usher_tests::{
    binary::usher,
    code_blocks,
    environment::clean_command,
    poll::{MAX_WAIT, eventually, within},
    process::{ChildProcess, Signal},
    programs::{find_program, require_root},
    workspace,
};

use crate::packages::scripts::{output_of, stripped};

/// Runs in the checkout, with the test's directory as `$1`.
const JOB_LOOP: &str = r#"
export WORK=$1 PATH=$1:$PATH
while read -r job; do
  { bash -euo pipefail "$job" &>"$job.out" </dev/null; echo $? >"$job.new"; mv "$job.new" "$job.status"; } &
done <"$1/jobs"
"#;

pub(crate) struct EngineSandbox {
    process: ChildProcess,
    jobs: File,
    job_count: Cell<usize>,
    directory: TempDir,
}

impl EngineSandbox {
    /// Starts `tests/engines/ENGINE`. Scripts find the program under test as `usher`, and an empty directory in `$WORK`.
    pub(crate) fn start(engine: &str, flags: &[&str]) -> Self {
        require_root();
        let programs = std::env::var_os("USHER_ENGINES").filter(|path| Path::new(path).is_dir());
        let programs =
            programs.expect("this test did not run: it needs the engines of .ci/install-programs in USHER_ENGINES");
        let directory = TempDir::new().unwrap();
        let path = directory.path();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        stripped(usher(), path);
        output_of(clean_command(find_program("mkfifo")).arg(path.join("jobs")));
        // Open for reading as well, so that it does not wait for the loop.
        let jobs = File::options().read(true).write(true).open(path.join("jobs")).unwrap();
        let mut command = clean_command(workspace().join("tests/engines").join(engine));
        command.current_dir(workspace()).env("USHER_ENGINES", programs).env("HOME", path);
        command.envs(std::env::vars().filter(|(name, _)| name == "USHER_MACHINES" || name == "USHER_TEST_DEBIAN"));
        command.args(flags).args(["bash", "-c", JOB_LOOP, "bash"]).arg(path);
        let process = ChildProcess::spawn(&mut command, &path.join("engine.log")).unwrap();
        let mut sandbox = Self { process, jobs, job_count: Cell::new(0), directory };
        let first = sandbox.submit("true");
        let started = within(2 * MAX_WAIT, || match sandbox.process.exit_status() {
            Some(_) => Ok(false),
            None => read_result(&first).map(|_| true).ok_or(()),
        });
        assert_eq!(
            started,
            Ok(true),
            "this test did not run: this host cannot start {engine}: {}",
            sandbox.process.output()
        );
        sandbox
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Starts a script, and returns the path of its files without their extension.
    fn submit(&self, script: &str) -> String {
        let job = format!("{}/job{}", self.path().display(), self.job_count.replace(self.job_count.get() + 1));
        fs::write(&job, script).unwrap();
        writeln!(&self.jobs, "{job}").unwrap();
        job
    }

    /// Runs a Bash script, and returns all that it has printed.
    pub(crate) fn try_run(&self, script: &str) -> Result<String, String> {
        let job = self.submit(script);
        let result = within(2 * MAX_WAIT, || read_result(&job).ok_or(()));
        result.unwrap_or_else(|()| Err(format!("it does not end: {:?}", fs::read_to_string(format!("{job}.out")))))
    }

    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|output| panic!("{script}\n{output}"))
    }

    /// Repeats a script until it succeeds with this output.
    #[track_caller]
    pub(crate) fn wait_for(&self, script: &str, expected: &str) {
        eventually(script, || self.try_run(script).and_then(|output| (output == expected).ok_or(output)));
    }
}

impl Drop for EngineSandbox {
    fn drop(&mut self) {
        // The script removes its cgroups when it is terminated.
        self.process.signal(Signal::TERM);
        self.process.wait(MAX_WAIT);
    }
}

fn read_result(job: &str) -> Option<Result<String, String>> {
    let status = fs::read_to_string(format!("{job}.status")).ok()?;
    let output = String::from_utf8_lossy(&fs::read(format!("{job}.out")).unwrap()).trim().to_owned();
    Some(if status.trim() == "0" { Ok(output) } else { Err(output) })
}

/// The commands in a section of the manual, as one script.
pub(crate) fn documented(page: &str, heading: &str) -> String {
    let blocks = code_blocks::of_section(page, heading);
    assert!(!blocks.is_empty(), "{page} has no commands under {heading:?}");
    blocks.join("\n")
}
