//! Runs a resolver, forwarder or load balancer in front of Usher's DNS: finds the program on this machine, starts it in
//! the foreground with its configuration in a temporary directory, waits until it is ready and ends it with the test.
//!
//! The suites write the configuration for each program.

use std::{
    ffi::OsString,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::ExitStatus,
    thread,
    time::Duration,
};

use hickory_proto::op::Message;
use rand::RngExt as _;
use tempfile::TempDir;

use crate::{
    dns::{self, QuestionOptions},
    environment::{clean_command, run_in},
    poll::{MAX_WAIT, within},
    ports::{free_port, is_free},
    process::ChildProcess,
};

/// Attempts to start a program if another process takes its port.
const TRIES: usize = 3;
/// Lines of output that a failed test prints.
const OUTPUT_LINES: usize = 60;
/// Time limit of one readiness query.
const READINESS_TIMEOUT: Duration = Duration::from_millis(500);
/// A query that any DNS server answers by itself, with whatever response code.
const ANY_QUESTION: &str = "version.bind TXT CH";

/// A loopback address other than 127.0.0.1 on which this port is free. Delegations contain only addresses, so all
/// name servers below one need the same port, usually 53.
pub fn address_with_port(port: u16) -> Ipv4Addr {
    let random = |_| Ipv4Addr::new(127, rand::rng().random_range(64..250), rand::rng().random_range(1..250), 1);
    let found = (0..TRIES * 10).map(random).find(|address| is_free((*address, port).into()));
    found.unwrap_or_else(|| panic!("port {port} cannot be listened on; below 1024 this test needs root"))
}

/// Directory and address for a program's configuration.
#[derive(Debug, Clone, Copy)]
pub struct ProgramPlace<'p> {
    pub directory: &'p Path,
    /// The address to listen on.
    pub address: SocketAddr,
}

impl ProgramPlace<'_> {
    /// The port to listen on.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The absolute path of a file in the directory.
    pub fn path(&self, file: &str) -> String {
        self.directory.join(file).display().to_string()
    }

    /// Writes a file into the directory and returns its path.
    pub fn write(&self, file: &str, text: &str) -> String {
        std::fs::write(self.directory.join(file), text).expect("a file can be written");
        self.path(file)
    }
}

/// Whether a DNS server responds at this address, with any response code.
pub fn is_answering(place: &ProgramPlace<'_>) -> bool {
    dns::ask_at(place.address, ANY_QUESTION, &QuestionOptions::default(), READINESS_TIMEOUT).is_ok()
}

/// A running program.
#[derive(Debug)]
pub struct DnsFrontend {
    process: ChildProcess,
    /// The address it listens on.
    pub address: SocketAddr,
    directory: TempDir,
    name: String,
}

impl DnsFrontend {
    /// Starts a DNS server on a free port of 127.0.0.1 and waits until it responds. `arrange` writes its files and
    /// returns its arguments.
    pub fn start(program: &Path, arrange: impl Fn(&ProgramPlace<'_>) -> Vec<String>) -> Self {
        Self::start_until(program, arrange, is_answering)
    }

    /// Starts a program on a free port of 127.0.0.1 and waits until `ready` returns true.
    pub fn start_until(
        program: &Path,
        arrange: impl Fn(&ProgramPlace<'_>) -> Vec<String>,
        ready: impl Fn(&ProgramPlace<'_>) -> bool,
    ) -> Self {
        for left in (0..TRIES).rev() {
            let address = (Ipv4Addr::LOCALHOST, free_port()).into();
            match Self::try_start(program, address, &arrange, &ready) {
                Ok(front) => return front,
                Err(_) if left > 0 && !is_free(address) => {}
                Err(reason) => panic!("{reason}"),
            }
        }
        unreachable!("the last try returns or panics")
    }

    fn try_start(
        program: &Path,
        address: SocketAddr,
        arrange: &impl Fn(&ProgramPlace<'_>) -> Vec<String>,
        ready: &impl Fn(&ProgramPlace<'_>) -> bool,
    ) -> Result<Self, String> {
        let directory = tempfile::Builder::new().prefix("usher-front-").tempdir().expect("a directory can be made");
        let name = program.file_name().map_or_else(OsString::new, OsString::from).to_string_lossy().into_owned();
        let mut command = clean_command(program);
        command.args(arrange(&ProgramPlace { directory: directory.path(), address }));
        run_in(&mut command, directory.path());
        let process = ChildProcess::spawn(&mut command, &directory.path().join("output"));
        let process = process.map_err(|error| format!("cannot run {name}: {error}"))?;
        let mut front = Self { process, address, directory, name };
        let waited = within(MAX_WAIT, || match front.ended() {
            Some(status) => Ok(Err(format!("{} ended: {status}", front.name))),
            None if ready(&front.place()) => Ok(Ok(())),
            None => Err(()),
        });
        match waited {
            Ok(Ok(())) => Ok(front),
            Ok(Err(reason)) => Err(format!("{reason}\n{}", front.tail())),
            Err(()) => Err(format!("{} is not ready within {MAX_WAIT:?}\n{}", front.name, front.tail())),
        }
    }

    /// The program's output so far.
    pub fn output(&self) -> String {
        self.process.output()
    }

    /// Its directory and address.
    pub fn place(&self) -> ProgramPlace<'_> {
        ProgramPlace { directory: self.directory.path(), address: self.address }
    }

    /// Sends a query, `NAME TYPE`. Panics without a response.
    pub fn ask(&self, question: &str) -> Message {
        self.ask_with(question, &QuestionOptions::default())
    }

    /// Sends a query with options. Panics without a response.
    pub fn ask_with(&self, question: &str, options: &QuestionOptions) -> Message {
        let answer = dns::ask_at(self.address, question, options, MAX_WAIT);
        answer.unwrap_or_else(|error| panic!("{} does not answer {question}: {error:#}", self.name))
    }

    fn ended(&mut self) -> Option<ExitStatus> {
        self.process.exit_status()
    }

    fn tail(&self) -> String {
        let output = self.process.output();
        let lines: Vec<&str> = output.lines().collect();
        lines[lines.len().saturating_sub(OUTPUT_LINES)..].join("\n")
    }
}

impl Drop for DnsFrontend {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("the end of the output of {}:\n{}", self.name, self.tail());
        }
    }
}
