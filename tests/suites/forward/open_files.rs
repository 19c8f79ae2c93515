//! Forwards leave open files for the rest of the agent.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
};

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;
use usher_tests::{
    backends::TcpBackend,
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
