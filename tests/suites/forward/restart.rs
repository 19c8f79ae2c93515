//! A restart under a service manager that keeps sockets. The test has the manager's part in sd_notify(3) and
//! sd_listen_fds(3).

#![allow(unsafe_code, reason = "it passes descriptors on as a service manager does")]

use std::{
    io::{IoSliceMut, Read as _},
    mem::MaybeUninit,
    net::{TcpListener, TcpStream, UdpSocket},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::{
            net::{UnixDatagram, UnixStream},
            process::CommandExt as _,
        },
    },
    process::Command,
};

use rustix::{
    io::{FdFlags, fcntl_dupfd_cloexec, fcntl_setfd},
    net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg},
    process::Signal,
};
use serde_json::{Value, json};
use usher_tests::{
    agent::AgentBuilder,
    backends::{TcpBackend, udp::UdpBackend},
    binary,
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    ports::free_port,
    process::ChildProcess,
    programs::find_program,
};

/// Above the numbers that the next process gets its sockets at.
const FIRST_SPARE_DESCRIPTOR: i32 = 100;

/// Reads notifications until `count` sockets of forwards are stored.
fn stored_sockets(manager: &UnixDatagram, count: usize) -> Vec<OwnedFd> {
    let mut stored = Vec::new();
    while stored.len() < count {
        let (mut text, mut space) = ([0; 256], [MaybeUninit::uninit(); 512]);
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let message = recvmsg(manager, &mut [IoSliceMut::new(&mut text)], &mut control, RecvFlags::CMSG_CLOEXEC);
        let is_forward = text[..message.unwrap().bytes] == *b"FDSTORE=1\nFDNAME=forward\n";
        for message in control.drain().filter(|_| is_forward) {
            if let RecvAncillaryMessage::ScmRights(sockets) = message {
                stored.extend(sockets.map(|socket| fcntl_dupfd_cloexec(socket, FIRST_SPARE_DESCRIPTOR).unwrap()));
            }
        }
    }
    stored
}

/// A command that runs the binary with these sockets.
fn with_sockets(sockets: Vec<OwnedFd>) -> Command {
    let moves = (3..).zip(&sockets).map(|(to, socket)| format!(" {to}<&{}-", socket.as_raw_fd()));
    let mut command = clean_command(find_program("bash"));
    command
        .arg("-c")
        .arg(format!("LISTEN_PID=$$ exec \"$0\" \"$@\"{}", moves.collect::<String>()))
        .arg(binary::usher());
    command.env("LISTEN_FDS", sockets.len().to_string());
    command.env("LISTEN_FDNAMES", vec!["forward"; sockets.len()].join(":"));
    let inherit = move || Ok(sockets.iter().try_for_each(|socket| fcntl_setfd(socket, FdFlags::empty()))?);
    // SAFETY: fcntl is async-signal-safe, and the closure does not allocate.
    unsafe { command.pre_exec(inherit) };
    command
}

#[test]
#[ignore = "needs bash"]
fn clients_that_come_during_a_restart_are_served_by_the_next_process() {
    let directory = tempfile::tempdir().unwrap();
    let [manager_path, path, output] = ["manager", "web.sock", "output"].map(|name| directory.path().join(name));
    let manager = UnixDatagram::bind(&manager_path).unwrap();
    manager.set_read_timeout(Some(MAX_WAIT)).unwrap();
    let web = TcpBackend::start(|mut stream| async move {
        let _gone = tokio::io::AsyncWriteExt::write_all(&mut stream, b"web").await;
    });
    let (log, port, removed) = (UdpBackend::echo(), free_port(), free_port());
    let mut forwards = json!({port.to_string(): "web", format!("udp://{port}"): "log", path.to_str().unwrap(): "web"});
    let kept = forwards.clone();
    forwards[removed.to_string()] = json!("web");
    let services = json!([{"name": "web", "port": web.port()}, {"name": "log", "port": log.address().port()}]);
    let mut agent = AgentBuilder::dev()
        .config(json!({"forward": forwards, "forward_config": {"wait_timeout": "3m"}, "services": services}))
        .env("NOTIFY_SOCKET", manager_path.to_str().unwrap())
        .start();
    agent.signal(Signal::TERM);
    let mut command = with_sockets(stored_sockets(&manager, 4));
    agent.wait();

    let mut over_tcp = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut over_unix = UnixStream::connect(&path).unwrap();
    let over_udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    over_udp.send_to(b"log", ("127.0.0.1", port)).unwrap();

    let mut config: Value = serde_json::from_slice(&std::fs::read(&agent.config).unwrap()).unwrap();
    config["forward"] = kept;
    std::fs::write(&agent.config, config.to_string()).unwrap();
    command.args(["agent", "-dev", "-config-file"]).arg(&agent.config);
    let next = ChildProcess::spawn(&mut command, &output).unwrap();
    drop(command);
    over_tcp.set_read_timeout(Some(MAX_WAIT)).unwrap();
    over_unix.set_read_timeout(Some(MAX_WAIT)).unwrap();
    over_udp.set_read_timeout(Some(MAX_WAIT)).unwrap();
    let mut replies = [[0; 3]; 3];
    over_tcp.read_exact(&mut replies[0]).unwrap_or_else(|error| panic!("{error}: {}", next.output()));
    over_unix.read_exact(&mut replies[1]).unwrap();
    over_udp.recv(&mut replies[2]).unwrap();
    assert_eq!(replies, [*b"web", *b"web", *b"log"]);
    eventually("the port of the removed forward is free", || TcpListener::bind(("127.0.0.1", removed)));
}
