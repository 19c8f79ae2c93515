//! `usher demo`: it starts a working cluster, survives what it suggests, and leaves nothing behind.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, UdpSocket},
    process::Command,
};

use rustix::process::{Pid, kill_process};
use tempfile::TempDir;
use usher_tests::{
    binary::usher,
    command::{Finished, RunOptions, run},
    dns,
    environment::clean_command,
    http::HttpClient,
    poll::{MAX_WAIT, eventually},
    ports::free_port,
    process::{ChildProcess, Signal, is_running},
};

struct Demo {
    process: ChildProcess,
    http_port: u16,
    dns_port: u16,
    /// Has the demo's log, and its temporary directory `tmp`.
    directory: TempDir,
    introduction: String,
}

fn demo_command(directory: &TempDir, http_port: u16, dns_port: u16) -> Command {
    fs::create_dir(directory.path().join("tmp")).unwrap();
    let mut command = clean_command(usher());
    command.args(["demo", &format!("-http-port={http_port}"), &format!("-dns-port={dns_port}")]);
    command.env("TMPDIR", directory.path().join("tmp"));
    command
}

fn temporary_files(directory: &TempDir) -> usize {
    fs::read_dir(directory.path().join("tmp")).unwrap().count()
}

impl Demo {
    fn start() -> Self {
        let (directory, http_port, dns_port) = (tempfile::tempdir().unwrap(), free_port(), free_port());
        let mut command = demo_command(&directory, http_port, dns_port);
        // The settings of the user's own agent do not concern the demo.
        command.env("CONSUL_LOCAL_CONFIG", r#"{"datacenter": "production"}"#).env("USHER_HTTP_ADDR", "127.0.0.1:1");
        Self::spawn(&mut command, directory, http_port, dns_port)
    }

    /// Starts the demo as `$DEMO` of a shell script on a terminal, whose keyboard is the file `keys`.
    #[cfg(target_os = "linux")]
    fn start_in_terminal(script: &str) -> Self {
        let (directory, http_port, dns_port) = (tempfile::tempdir().unwrap(), free_port(), free_port());
        fs::write(directory.path().join("keys"), "").unwrap();
        let mut command = clean_command("/bin/sh");
        command.args(["-c", r#"tail -f keys | "$SCRIPT" -qfc "$0" /dev/null"#, script]).current_dir(directory.path());
        command.env("SCRIPT", usher_tests::programs::find_program("script")).env("SHELL", "/bin/sh");
        command.env("DEMO", format!("{} demo -http-port={http_port} -dns-port={dns_port}", usher().display()));
        command.env("TMPDIR", directory.path());
        Self::spawn(&mut command, directory, http_port, dns_port)
    }

    fn spawn(command: &mut Command, directory: TempDir, http_port: u16, dns_port: u16) -> Self {
        let process = ChildProcess::spawn(command, &directory.path().join("log")).unwrap();
        process.wait_for_output("Press Ctrl-C");
        Self { introduction: process.output(), process, http_port, dns_port, directory }
    }

    #[cfg(target_os = "linux")]
    fn press_enter(&self) {
        let mut keys = fs::File::options().append(true).open(self.directory.path().join("keys")).unwrap();
        std::io::Write::write_all(&mut keys, b"\n").unwrap();
    }

    fn wait_for_output_of(&self, arguments: &[&str], text: &str) {
        eventually(text, || {
            let output = self.cli(arguments).out();
            output.contains(text).ok_or(output)
        });
    }

    /// The process IDs in the introduction's table, by the rest of their rows.
    fn processes(&self) -> BTreeMap<String, u32> {
        let rows = self.introduction.lines().filter_map(|line| {
            let mut words: Vec<_> = line.split_whitespace().collect();
            let id = words.get(1)?.parse().ok()?;
            words.remove(1);
            Some((words.join(" "), id))
        });
        rows.collect()
    }

    fn signal(&self, row: &str, signal: Signal) {
        let (_, id) = self.processes().into_iter().find(|(text, _)| text.contains(row)).unwrap();
        kill_process(Pid::from_raw(id.try_into().unwrap()).unwrap(), signal).unwrap();
    }

    fn cli(&self, arguments: &[&str]) -> Finished {
        let mut command = clean_command(usher());
        command.args(arguments).env("USHER_HTTP_ADDR", format!("127.0.0.1:{}", self.http_port));
        run(&mut command, &RunOptions::default()).unwrap()
    }

    /// The responses of the instances of `web` that DNS returns.
    fn responses(&self) -> Result<Vec<String>, String> {
        let reply = dns::ask(self.dns_port, "web.service.consul SRV").map_err(|error| error.to_string())?;
        let get = |record: &String| {
            let port = record.split(' ').nth(5).unwrap().parse().unwrap();
            HttpClient::local(port).get("/").map(|it| it.text().trim().to_owned()).map_err(|error| error.to_string())
        };
        let mut texts = dns::lines(&reply.answers).iter().map(get).collect::<Result<Vec<_>, _>>()?;
        texts.sort();
        Ok(texts)
    }

    fn wait_for_responses(&self, expected: &[&str]) {
        eventually("the instances in DNS", || match self.responses() {
            Ok(texts) if texts == expected => Ok(()),
            other => Err(other),
        });
    }
}

#[test]
fn the_demo_survives_its_suggestions_and_ctrl_c_leaves_nothing() {
    let mut demo = Demo::start();
    assert_eq!(demo.processes().len(), 9, "{}", demo.introduction);
    assert!(demo.introduction.contains(&format!("export USHER_HTTP_ADDR=127.0.0.1:{}\n", demo.http_port)));
    demo.wait_for_responses(&["web-1 v1", "web-2 v1", "web-3 v2"]);
    assert_eq!(HttpClient::local(demo.http_port).get("/ui/dc1/services").unwrap().status, 200);

    demo.signal("the leader", Signal::KILL);
    demo.signal("web-1", Signal::KILL);
    demo.process.wait_for_output("web-1 has exited");
    demo.wait_for_responses(&["web-2 v1", "web-3 v2"]);
    demo.wait_for_output_of(&["status"], "1 instance of web: connection refused");
    eventually("a write without the first leader", || {
        let shifted = demo.cli(&["services", "traffic", "web", "v2=100"]);
        (shifted.code == 0).ok_or_else(|| shifted.err())
    });
    demo.wait_for_responses(&["web-3 v2"]);

    let other_servers = demo.processes().into_keys().filter(|row| row.ends_with(" server"));
    other_servers.for_each(|row| demo.signal(&row, Signal::KILL));
    demo.signal("web-3", Signal::STOP);
    eventually("the failure in DNS", || match dns::ask(demo.dns_port, "v2.web.service.consul SRV") {
        Ok(reply) if reply.answers.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    });
    demo.wait_for_responses(&["web-2 v1"]);
    demo.signal("web-3", Signal::CONT);
    demo.wait_for_responses(&["web-3 v2"]);

    demo.signal("api-1", Signal::STOP);
    demo.process.signal(Signal::INT);
    assert!(demo.process.wait(MAX_WAIT).unwrap().success(), "{}", demo.process.output());
    assert_eq!(demo.processes().into_values().find(|id| is_running(*id)), None);
    assert_eq!(temporary_files(&demo.directory), 0);
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs script"]
fn enter_restarts_what_was_killed() {
    let demo = Demo::start_in_terminal("exec $DEMO");
    demo.press_enter();
    demo.process.wait_for_output("No process has exited.");
    for name in ["server-1", "server-2", "server-3", "web-1"] {
        demo.signal(name, Signal::KILL);
        demo.process.wait_for_output(&format!("{name} has exited"));
    }
    demo.press_enter();
    demo.process.wait_for_output("Restarted web-1 with PID");
    demo.wait_for_output_of(&["status"], "all is well");
    demo.wait_for_responses(&["web-1 v1", "web-2 v1", "web-3 v2"]);
    let logs = demo.introduction.lines().find_map(|line| line.strip_prefix("Logs: ")).unwrap().trim();
    let log = fs::read_to_string(format!("{logs}/server-1.log")).unwrap();
    assert_eq!(log.matches("Starting Usher agent").count(), 2, "{log}");
    // Four of the agents have no DNS port.
    demo.wait_for_output_of(&["dns", "top"], "Counted at 5 nodes in the last hour.\n");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs script"]
fn a_demo_in_the_background_keeps_running_and_gets_the_keyboard_in_the_foreground() {
    let demo = Demo::start_in_terminal("set -m; $DEMO & read line; fg");
    demo.signal("web-1", Signal::KILL);
    demo.process.wait_for_output("web-1 has exited");
    demo.wait_for_responses(&["web-2 v1", "web-3 v2"]);
    demo.press_enter();
    demo.press_enter();
    demo.process.wait_for_output("Restarted web-1");
}

#[test]
fn no_process_outlives_a_killed_demo() {
    let mut demo = Demo::start();
    assert!(demo.processes().into_values().all(is_running));
    demo.process.signal(Signal::KILL);
    eventually("the end of all processes", || {
        demo.processes().into_iter().find(|(_, id)| is_running(*id)).map_or(Ok(()), Err)
    });
}

#[test]
fn a_port_in_use_is_named_with_its_flag() {
    let (directory, dns_port) = (tempfile::tempdir().unwrap(), free_port());
    let _taken = UdpSocket::bind((Ipv4Addr::LOCALHOST, dns_port)).unwrap();
    let refused = run(&mut demo_command(&directory, free_port(), dns_port), &RunOptions::default()).unwrap();
    let error = refused.err();
    assert!(
        error.contains(&format!("Port {dns_port} of 127.0.0.1 is in use")) && error.contains("-dns-port"),
        "{error}"
    );
    assert_eq!((refused.code, temporary_files(&directory)), (1, 0));
}
