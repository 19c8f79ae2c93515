//! Forwards leave open files for the rest of the agent, and a reload that lacks them changes nothing.

use std::{
    assert_matches, fs,
    io::{Read as _, Write as _},
    net::TcpStream,
};

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::{Value, json};
use usher_tests::{
    agent::AgentBuilder,
    backends::TcpBackend,
    open_files::limit_open_files,
    poll::{MAX_WAIT, eventually},
    ports::free_port,
};

use super::{forwarding, wait_for_instances};

const FILES: usize = 400;

#[test]
fn connections_and_pipes_have_only_their_share() {
    let port = free_port();
    let agent = forwarding(port).start();
    // It sends more than its clients read, so that each connection wants a pipe.
    let backend = TcpBackend::start(|mut stream| async move {
        while tokio::io::AsyncWriteExt::write_all(&mut stream, &[0; 1 << 16]).await.is_ok() {}
    });
    let service = json!({"Service": "web", "Port": backend.port()});
    agent.put_ok("/v1/catalog/register", &json!({"Node": "n", "Address": "127.0.0.1", "Service": service}));
    let limit = Some(FILES as u64);
    let id = Pid::from_raw(agent.id().try_into().unwrap());
    prlimit(id, Resource::Nofile, Rlimit { current: limit, maximum: limit }).unwrap();
    assert_eq!(agent.cli(&["reload"]).code, 0);
    wait_for_instances(&agent, 1);
    let pipe_ends = || {
        let files = fs::read_dir(format!("/proc/{}/fd", agent.id())).unwrap().flatten();
        files
            .filter(|file| fs::read_link(file.path()).is_ok_and(|it| it.to_string_lossy().starts_with("pipe:")))
            .count()
    };
    let other_pipe_ends = pipe_ends();

    let connect = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        stream.set_read_timeout(Some(MAX_WAIT)).unwrap();
        stream.read_exact(&mut [0; 1 << 16]).ok().map(|()| stream)
    };
    let mut open: Vec<TcpStream> = (0..FILES).filter_map(connect).collect();
    assert_eq!(open.len(), FILES / 4);
    assert!(pipe_ends() <= other_pipe_ends + FILES / 32, "{}", pipe_ends());
    let refusal = &agent.get("/v1/agent/forwards").json()[0]["LastRefusal"];
    assert_eq!(refusal, "all forwards together use half of the process's file descriptor limit");

    open.pop().unwrap().write_all(b"bye").unwrap();
    eventually("there is room again", || connect(0).ok_or("refused"));
}

#[test]
fn a_reload_that_runs_out_of_files_changes_nothing() {
    let agent = AgentBuilder::dev().start();
    let mut config: Value = serde_json::from_slice(&fs::read(&agent.config).unwrap()).unwrap();
    config["services"] = json!([{"name": "web", "port": 80}]);
    config["forward"] = json!({free_port().to_string(): "web"});
    config["dns_config"]["service_ttl"] = json!({"*": "7s"});
    fs::write(&agent.config, config.to_string()).unwrap();

    // With each further file, the reload fails at a later step.
    let needed = (1..100).find(|spare| {
        let open = fs::read_dir(format!("/proc/{}/fd", agent.id())).unwrap().count();
        let limit = limit_open_files(agent.id(), open as u64 + spare);
        let reload = agent.cli(&["reload"]);
        limit_open_files(agent.id(), limit);
        let changes = [
            agent.get("/v1/agent/service/web").status == 200,
            agent.get("/v1/agent/forwards").json() != json!([]),
            agent.dns("consul.service.consul SRV").answers[0].ttl == 7,
        ];
        assert_eq!(changes, [reload.code == 0; 3], "{spare} spare files: {}", reload.err());
        reload.code == 0
    });
    assert_matches!(needed, Some(2..));
}
