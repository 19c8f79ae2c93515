//! Leases: DNS returns a service while its program renews the lease, directly or through `-exec`.

use std::{fs, io::read_to_string, net::TcpListener, os::unix::process::ExitStatusExt as _, path::PathBuf};

use serde_json::json;
use tempfile::TempDir;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::script::is_running,
    binary::usher,
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    ports::Ports,
    process::{ChildProcess, Signal},
};

use crate::{
    health::checks::{answered, is_gone, not_answered},
    security::tls::Authority,
};

/// A shell script that prints the signals it receives and continues until it is told to end.
const TELLING: &str = r#"for s in HUP INT TERM USR1 USR2; do trap "echo got $s" $s; done
echo $$ > "$1/pid"
while [ -d "$1" ] && [ ! -e "$1/end" ]; do sleep 0.05; done
exit 7"#;

/// A shell script that prints its ID and port, and continues until it is told to end.
const NAMING: &str =
    r#"echo "got $USHER_SERVICE_ID $PORT"; while [ -d "$1" ] && [ ! -e "$1/end" ]; do sleep 0.05; done"#;

/// A running `usher services register … -exec …`.
struct Exec {
    process: ChildProcess,
    directory: TempDir,
}

impl Exec {
    /// Runs this shell script for the service `web`. `$1` is a temporary directory.
    fn start(agent: &TestAgent, lease: &str, text: &str) -> Self {
        Self::with_drain(agent, lease, "0s", text)
    }

    fn with_drain(agent: &TestAgent, lease: &str, drain: &str, text: &str) -> Self {
        Self::at_port(
            agent.ports.http,
            &["-id=web", "-port=80", &format!("-lease={lease}"), &format!("-drain={drain}")],
            text,
        )
    }

    /// `port` is that of the agent's API.
    fn at_port(port: u16, flags: &[&str], text: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut command = clean_command(usher());
        command.args(["services", "register", "-name=web"]).args(flags);
        command.args(["-exec", "/bin/sh", "-c", text, "sh"]).arg(directory.path());
        command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{port}"));
        let process = ChildProcess::spawn(&mut command, &directory.path().join("output")).unwrap();
        Self { process, directory }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The process id of the script.
    fn program(&self) -> u32 {
        eventually("the program runs", || {
            fs::read_to_string(self.file("pid")).ok().and_then(|id| id.trim().parse().ok()).ok_or("no process id")
        })
    }

    fn prints(&self, text: &str) {
        eventually(text, || Some(self.process.output()).filter(|it| !it.contains(text)).map_or(Ok(()), Err));
    }

    fn end(&mut self) {
        fs::write(self.file("end"), "").unwrap();
    }

    fn code(&mut self) -> Option<i32> {
        self.process.wait(MAX_WAIT).unwrap_or_else(|| panic!("it runs on:\n{}", self.process.output())).code()
    }
}

#[test]
#[ignore = "needs time"]
fn a_lease_lasts_as_long_as_it_is_renewed() {
    let agent = AgentBuilder::dev().start();
    let registered = agent.cli(&["services", "register", "-name=web", "-port=80", "-lease=2s"]);
    assert_eq!((registered.code, registered.out().trim()), (0, "Registered service: web"), "{}", registered.err());
    // A lease set over the API, which the program renews itself.
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "db", "Port": 80, "Lease": "2s"}));
    answered(&agent, "web");
    answered(&agent, "db");
    let renewed_until = |service: &str, done: &dyn Fn() -> bool| {
        eventually(service, || {
            let answer = agent.put("/v1/agent/service/renew/db", &json!({}));
            assert_eq!(answer.status, 200, "{}", answer.text());
            done().ok_or("not yet")
        });
    };
    let answers = |service: &str| agent.dns_answers(&format!("{service}.service.consul A")).len();
    renewed_until("web is not answered", &|| answers("web") == 0);
    assert_eq!(answers("db"), 1);
    let services = || agent.get("/v1/agent/services").json();
    renewed_until("web is removed", &|| services().get("web").is_none());
    answered(&agent, "db");
    is_gone(&agent, "db");
    assert_eq!(agent.put("/v1/agent/service/renew/db", &json!({})).status, 404);
}

#[test]
fn a_service_lives_as_long_as_its_program() {
    let agent = AgentBuilder::dev().start();
    let mut exec = Exec::start(&agent, "2s", TELLING);
    answered(&agent, "web");
    let program = exec.program();
    // The check of a second service that is not renewed shows that several lease times have passed.
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "clock", "Lease": "2s"}));
    is_gone(&agent, "clock");
    assert_eq!(agent.dns_answers("web.service.consul A").len(), 1);
    exec.end();
    assert_eq!(exec.code(), Some(7));
    assert!(!is_running(program));
    assert_eq!(agent.get("/v1/agent/services").json(), json!({}), "gone before the command ends");
    is_gone(&agent, "web");
    assert_eq!(exec.process.output(), "Registered service: web\n");
}

#[test]
fn the_history_tells_what_has_removed_an_instance() {
    let agent = AgentBuilder::dev().start();
    let check = json!({"CheckID": "beat", "TTL": "1h", "DeregisterCriticalServiceAfter": "1s"});
    let removals = [
        (json!({"Name": "web", "Lease": "1s", "LeaseDeregisterAfter": "1s"}), "deregistered: its lease has expired"),
        (json!({"Name": "web", "Check": check}), "deregistered: check \"beat\" was critical for too long"),
        (json!({"Name": "web", "Check": {"TTL": "1h"}}), "deregistered"),
    ];
    let last_cause = || agent.get("/v1/catalog/history/web").json()["Changes"][0]["Why"].clone();
    for (definition, cause) in removals {
        agent.put_ok("/v1/agent/service/register", &definition);
        if cause == "deregistered" {
            eventually("it is recorded", || last_cause().as_str().unwrap().starts_with("registered").ok_or(()));
            agent.put_ok("/v1/agent/service/deregister/web", &json!({}));
        }
        eventually(cause, || Some(last_cause()).filter(|found| found != cause).map_or(Ok(()), Err));
    }
}

#[test]
fn a_lease_that_others_removed_is_registered_again() {
    let agent = AgentBuilder::dev().start();
    let mut exec = Exec::start(&agent, "1s", TELLING);
    exec.program();
    answered(&agent, "web");
    agent.put_ok("/v1/agent/check/deregister/lease:web", &json!({}));
    eventually("the lease is there again", || {
        let checks = agent.get("/v1/agent/checks").json();
        (checks["lease:web"]["Status"] == "passing").ok_or(checks)
    });
    exec.end();
}

#[test]
fn copies_of_a_program_get_their_own_ports_and_ids() {
    let agent = AgentBuilder::dev().start();
    let mut copies = [(); 3].map(|()| Exec::at_port(agent.ports.http, &[], NAMING));
    let mut given = copies.each_ref().map(|copy| {
        eventually("the program runs", || {
            let output = copy.process.output();
            output.lines().find_map(|line| line.strip_prefix("got ")).map(str::to_owned).ok_or(output.clone())
        })
    });
    given.sort();
    let registered = || {
        let services = agent.get("/v1/agent/services").json();
        services.as_object().unwrap().iter().map(|(id, it)| format!("{id} {}", it["Port"])).collect::<Vec<_>>()
    };
    assert_eq!(registered(), given);
    assert!(given.iter().all(|line| line.starts_with("web-auto-")), "{given:?}");
    assert_eq!(agent.dns_answers("web.service.consul SRV").len(), 3);
    for (ended, copy) in copies.iter_mut().enumerate() {
        copy.end();
        assert_eq!((copy.code(), registered().len()), (Some(0), 2 - ended));
    }
}

#[test]
fn signals_reach_the_program() {
    let agent = AgentBuilder::dev().start();
    let mut exec = Exec::start(&agent, "10s", TELLING);
    exec.program();
    let all = [
        (Signal::HUP, "HUP"),
        (Signal::INT, "INT"),
        (Signal::TERM, "TERM"),
        (Signal::USR1, "USR1"),
        (Signal::USR2, "USR2"),
    ];
    for (signal, name) in all {
        exec.process.signal(signal);
        exec.prints(&format!("got {name}"));
    }
    let got = exec.process.output().lines().filter(|line| line.starts_with("got")).count();
    assert_eq!(got, all.len(), "each once:\n{}", exec.process.output());
    answered(&agent, "web");
    exec.end();
    assert_eq!(exec.code(), Some(7));
}

/// A service manager restarts a unit that has failed, but not one that it has stopped.
#[test]
fn only_a_stop_of_the_command_ends_it_by_sigterm() {
    let agent = AgentBuilder::dev().start();
    let mut exec = Exec::start(&agent, "10s", r#"echo $$ > "$1/pid"; exec sleep 1000"#);
    exec.program();
    answered(&agent, "web");
    exec.process.signal(Signal::TERM);
    assert_eq!(exec.process.wait(MAX_WAIT).unwrap().signal(), Some(15));
    is_gone(&agent, "web");
    assert_eq!(Exec::start(&agent, "10s", "kill $$").code(), Some(128 + 15));
}

#[test]
fn sigterm_drains_the_instance_until_a_second_one() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": "other", "Address": "10.0.0.2"}));
    let mut exec = Exec::with_drain(&agent, "1h", "1h", TELLING);
    exec.program();
    exec.process.signal(Signal::TERM);
    eventually("it has left DNS", || match agent.dns_answers("web.service.consul A") {
        answers if answers.len() == 1 => Ok(()),
        answers => Err(answers),
    });
    exec.process.signal(Signal::USR1);
    exec.prints("got USR1");
    assert!(!exec.process.output().contains("got TERM"));
    exec.process.signal(Signal::TERM);
    exec.prints("got TERM");

    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 81}));
    exec.end();
    assert_eq!(exec.code(), Some(7));
    let successor = agent.get("/v1/agent/service/web").json();
    assert_eq!((&successor["Port"], successor.get("Draining")), (&json!(81), None));
}

#[test]
fn an_agent_that_hangs_does_not_keep_sigterm_from_the_program() {
    let mut agent = AgentBuilder::dev().start();
    let mut exec = Exec::start(&agent, "1h", TELLING);
    exec.program();
    agent.signal(Signal::STOP);
    exec.process.signal(Signal::TERM);
    exec.prints("got TERM");
    exec.prints("Error draining service \"web\": no response");
    agent.signal(Signal::CONT);
    exec.end();
}

#[test]
fn a_drained_instance_stays_out_and_its_program_stops_at_once() {
    let agent = AgentBuilder::dev().start();
    let mut exec = Exec::with_drain(&agent, "3s", "1h", TELLING);
    exec.program();
    assert_eq!(agent.cli(&["services", "deregister", "-id=web", "-drain=1ms"]).code, 0);
    exec.prints("was drained and deregistered");
    exec.process.signal(Signal::TERM);
    exec.prints("got TERM");
    assert_eq!(agent.get("/v1/agent/services").json(), json!({}));
    exec.end();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Lease": "1h"}));
    agent.put_ok("/v1/agent/service/renew/web", &json!({}));
}

#[test]
fn a_program_that_cannot_be_started_leaves_nothing_behind() {
    let agent = AgentBuilder::dev().start();
    let directory = agent.directory().to_path_buf();
    fs::write(directory.join("data"), "no program").unwrap();
    for (program, code, text) in [("/nowhere/at/all", 127, "No such file"), ("./data", 126, "Permission denied")] {
        let ended = agent.cli(&["services", "register", "-name=web", "-lease=10s", "--", program, "-x"]);
        assert_eq!(ended.code, code, "{}", ended.err());
        assert!(ended.err().contains(program) && ended.err().contains(text), "{}", ended.err());
        assert_eq!(agent.get("/v1/agent/services").json(), json!({}));
    }
    let table = [
        (&["-name=web", "-lease=0s", "-exec", "true"][..], "-lease"),
        (&["-name=web", "-lease=10s", "-exec"][..], "flag needs an argument: -exec"),
    ];
    for (words, text) in table {
        let ended = agent.cli(&[&["services", "register"][..], words].concat());
        assert!(ended.code != 0 && ended.err().contains(text), "{words:?}: {} {}", ended.code, ended.err());
    }
    assert_eq!(agent.get("/v1/agent/services").json(), json!({}));
}

#[test]
fn when_the_command_is_killed_the_lease_runs_out() {
    let agent = AgentBuilder::dev().start();
    let mut exec = Exec::start(&agent, "1s", TELLING);
    let program = exec.program();
    answered(&agent, "web");
    exec.process.signal(Signal::KILL);
    let status = exec.process.wait(MAX_WAIT).unwrap();
    assert_eq!(status.signal(), Some(9));
    not_answered(&agent, "web");
    is_gone(&agent, "web");
    assert!(is_running(program), "its program is nobody's business");
    exec.end();
    eventually("the program ends", || if is_running(program) { Err(()) } else { Ok(()) });
}

/// An agent that runs in memory loses its services when it ends. The command registers again as soon as an agent is
/// back.
#[test]
fn an_agent_that_comes_back_is_told_again() {
    let builder = AgentBuilder::dev().ports(Ports::free());
    let mut agent = builder.start();
    let mut exec = Exec::start(&agent, "3s", TELLING);
    let program = exec.program();
    answered(&agent, "web");
    agent.kill();
    eventually("it is told", || match exec.process.output() {
        output if output.contains("no agent responds") => Ok(()),
        output => Err(output),
    });
    let mut agent = builder.start();
    answered(&agent, "web");
    assert!(exec.process.output().contains("registering it again"), "{}", exec.process.output());
    assert!(is_running(program));
    // Without an agent the command still ends with its program.
    agent.kill();
    exec.end();
    assert_eq!(exec.code(), Some(7));
    assert!(exec.process.output().contains("Error deregistering service \"web\""), "{}", exec.process.output());
}

#[test]
fn programs_run_before_their_agent_and_get_ids_of_their_own() {
    let ports = Ports::free();
    let copies = [&["-port=80"][..], &["-port=81"], &[]].map(|flags| Exec::at_port(ports.http, flags, NAMING));
    copies.iter().zip(["got web-80 80", "got web-81 81", "got web-auto-"]).for_each(|(copy, line)| copy.prints(line));
    copies[0].prints("registered as soon as possible: no agent responds");
    let agent = AgentBuilder::dev().ports(ports).start();
    copies.iter().for_each(|copy| copy.prints("Registered service: web"));
    let services = agent.get("/v1/agent/services").json();
    assert_eq!(services.as_object().unwrap().len(), 3, "{services}");
    assert_eq!([&services["web-80"]["Port"], &services["web-81"]["Port"]], [80, 81]);
}

/// 0.7.0 gave the first copy the name of its service as its ID.
#[test]
fn a_program_keeps_its_maintenance_and_its_stable_name_under_another_id() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "h1"})).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Lease": "1h"}));
    agent.put_ok("/v1/agent/service/maintenance/web?enable=true&reason=corrupt", &json!({}));
    agent.put_ok("/v1/agent/service/deregister/web", &json!({}));
    // The last one is another copy than the one in maintenance.
    for (flags, marks) in [(&[][..], 1), (&[], 1), (&["-port=80"], 1), (&["-port=80"], 1), (&["-port=81"], 0)] {
        let mut exec = Exec::at_port(agent.ports.http, flags, NAMING);
        exec.prints("Registered service: web");
        let checks = agent.get("/v1/agent/checks").json();
        let is_mark = |check: &&serde_json::Value| check["Notes"] == "corrupt";
        assert_eq!(checks.as_object().unwrap().values().filter(is_mark).count(), marks, "{flags:?}: {checks}");
        eventually("its stable name", || (agent.dns_answers("h1.web.instance.consul A").len() == 1).ok_or(()));
        exec.end();
        assert_eq!(exec.code(), Some(0));
    }
}

#[test]
fn a_program_that_ends_leaves_another_instance_with_its_id() {
    let agent = AgentBuilder::dev().start();
    for other in [json!({"Name": "web", "Port": 81}), json!({"Name": "db", "ID": "web", "Port": 80})] {
        let mut exec = Exec::start(&agent, "1h", TELLING);
        exec.prints("Registered service: web");
        agent.put_ok("/v1/agent/service/register", &other);
        exec.end();
        assert_eq!(exec.code(), Some(7));
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Service"], other["Name"]);
    }
}

#[test]
fn signals_do_not_reach_the_workers_of_the_program() {
    let agent = AgentBuilder::dev().start();
    let mut exec = Exec::start(&agent, "1h", &format!(r#"sleep 600 & echo $! > "$1/worker"; {TELLING}"#));
    exec.program();
    let worker = fs::read_to_string(exec.file("worker")).unwrap().trim().parse().unwrap();
    for (signal, name) in [(Signal::HUP, "HUP"), (Signal::TERM, "TERM"), (Signal::USR1, "USR1")] {
        exec.process.signal(signal);
        exec.prints(&format!("got {name}"));
    }
    assert!(is_running(worker));
    exec.end();
    assert_eq!(exec.code(), Some(7));
    eventually("the worker ends with the program", || (!is_running(worker)).ok_or(()));
}

#[test]
fn a_worker_that_ignores_sigterm_keeps_neither_the_instance_nor_the_command() {
    let agent = AgentBuilder::dev().start();
    let mut exec = Exec::start(&agent, "1s", &format!(r#"trap "" TERM; sleep 600 & echo $! > "$1/worker"; {TELLING}"#));
    exec.program();
    let worker = fs::read_to_string(exec.file("worker")).unwrap().trim().parse().unwrap();
    answered(&agent, "web");
    exec.end();
    is_gone(&agent, "web");
    assert_eq!(exec.code(), Some(7));
    eventually("the worker is killed", || (!is_running(worker)).ok_or(()));
}

#[test]
#[ignore = "needs root and unshare"]
#[cfg(target_os = "linux")]
fn the_first_process_of_a_container_reaps_orphans_and_keeps_the_exit_code() {
    let agent = AgentBuilder::dev().start();
    let script = r#"id=$(sh -c 'sleep 0.1 >/dev/null & echo $!'); while [ -e /proc/$id ]; do sleep 0.05; done; exit 7"#;
    let mut command = clean_command("unshare");
    command.args(["--pid", "--fork", "--kill-child", "--mount-proc"]).arg(usher());
    command.args(["services", "register", "-name=web", &format!("-http-addr=127.0.0.1:{}", agent.ports.http)]);
    let mut process =
        ChildProcess::spawn(command.args(["-exec", "/bin/sh", "-c", script]), &agent.directory().join("exec")).unwrap();
    assert_eq!(process.wait(MAX_WAIT).and_then(|status| status.code()), Some(7), "{}", process.output());
}

#[test]
fn an_instance_outlasts_the_token_of_its_start() {
    let tokens = json!({"initial_management": "root", "default": "root"});
    let agent = AgentBuilder::dev()
        .config(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}))
        .start();
    let file = agent.directory().join("token");
    let log_in = || {
        let token = agent.put("/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": "web"}]})).json();
        fs::write(&file, token["SecretID"].as_str().unwrap()).unwrap();
        token["AccessorID"].as_str().unwrap().to_owned()
    };
    let first = log_in();
    let mut exec = Exec::at_port(agent.ports.http, &["-lease=1s", &format!("-token-file={}", file.display())], TELLING);
    exec.prints("Registered service: web");
    log_in();
    assert_eq!(agent.cli(&["acl", "token", "delete", "-accessor-id", &first]).code, 0);
    // A service that is not renewed shows that several leases have passed.
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "clock", "Lease": "1s"}));
    is_gone(&agent, "clock");
    // The agent repairs the catalog with the token of the registration.
    let listed = agent.get("/v1/catalog/service/web").json()[0].take();
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": listed["Node"], "ServiceID": listed["ServiceID"]}));
    eventually("the catalog has it again", || agent.get("/v1/catalog/service/web").json()[0].is_object().ok_or(()));
    answered(&agent, "web");
    exec.end();
    assert_eq!((exec.code(), agent.get("/v1/agent/services").json()), (Some(7), json!({})));
}

#[test]
fn a_program_that_was_never_registered_stops_without_an_agent() {
    // No handshake with it ends, so the signal arrives during an attempt to connect.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("-http-addr=https://{}", silent.local_addr().unwrap());
    let authority = Authority::new();
    let ca_file = format!("-ca-file={}", authority.file("consul-agent-ca.pem").display());
    for flags in [&["-drain=1h"][..], &["-drain=1h", &address, &ca_file]] {
        let mut exec = Exec::at_port(Ports::free().http, flags, NAMING);
        exec.prints("got web");
        exec.process.signal(Signal::TERM);
        let (status, output) = (exec.process.wait(MAX_WAIT), exec.process.output());
        assert_eq!(status.and_then(|it| it.signal()), Some(15), "{output}");
        assert!(!output.contains("Error draining") && !output.contains("Error deregistering"), "{output}");
    }
}

/// The ID may be that of another instance, which the agent would remove when it continues.
#[test]
fn a_frozen_agent_gets_no_deregistration() {
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut exec = Exec::at_port(frozen.local_addr().unwrap().port(), &["-port=80", "-lease=1s", "-drain=0s"], NAMING);
    exec.prints("got web");
    exec.end();
    assert_eq!(exec.code(), Some(0));
    frozen.set_nonblocking(true).unwrap();
    let requests: String = frozen.incoming().map_while(Result::ok).map(|it| read_to_string(it).unwrap()).collect();
    assert!(requests.contains("/service/register") && !requests.contains("/service/deregister"), "{requests}");
}

#[test]
fn a_program_runs_without_a_leader() {
    let closed = json!({"acl": {"enabled": true, "default_policy": "deny"}});
    for settings in [json!({}), closed] {
        let data = tempfile::tempdir().unwrap();
        let agent = AgentBuilder::server(data.path()).config(settings).flag("-bootstrap-expect=3").spawn();
        eventually("the API responds", || agent.http().get("/v1/status/leader"));
        let exec = Exec::at_port(agent.ports.http, &["-port=80", "-token=unknown"], NAMING);
        exec.prints("got web-80 80");
        exec.prints("registered as soon as possible");
    }
}

#[test]
fn a_refusal_keeps_the_program_from_starting() {
    let agent = AgentBuilder::dev().config(json!({"acl": {"enabled": true}})).start();
    for (flag, status) in [("-token=unknown", "403"), ("-meta=consul-a=b", "400")] {
        let mut exec = Exec::at_port(agent.ports.http, &[flag], NAMING);
        let (code, output) = (exec.code(), exec.process.output());
        assert!(code == Some(1) && output.contains(status) && !output.contains("got web"), "{output}");
    }
}

/// A stored service continues with its lease after kill -9 of the agent.
#[test]
fn a_lease_outlives_its_agent() {
    let data = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(data.path());
    let mut agent = builder.start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Lease": "10m"}));
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "short", "Port": 80, "Lease": "1s"}));
    answered(&agent, "web");
    agent.kill();
    let agent = builder.start();
    answered(&agent, "web");
    is_gone(&agent, "short");
}

#[test]
fn the_children_of_the_program_end_with_the_command() {
    let agent = AgentBuilder::dev().start();
    for signal in [Signal::TERM, Signal::KILL] {
        let mut exec = Exec::start(&agent, "1h", r#"sleep 600 & echo $! > "$1/pid"; wait"#);
        let child = exec.program();
        exec.process.signal(signal);
        eventually("the child ends", || if is_running(child) { Err(exec.process.output()) } else { Ok(()) });
    }
}
