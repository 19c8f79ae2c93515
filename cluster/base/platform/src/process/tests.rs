//! Tests with real children. Their program is this test program, so that they are the same on every system.

use std::{assert_matches, env, io::Read as _, net::TcpStream, process::Stdio};

use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpStream as Connection},
};

use super::*;

const MAX_TEST_WAIT: Duration = Duration::from_secs(120);
/// Tells the program its role, and the address of the test.
const ROLE: &str = "USHER_TEST_ROLE";
const ADDRESS: &str = "USHER_TEST_ADDRESS";

fn program(role: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", "process::tests::a_tied_program_ends_when_its_parent_is_killed"]).env(ROLE, role);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command
}

/// A leaf holds a connection to the test for as long as it lives. The others start one.
async fn play(role: &str) {
    if role == "leaf" {
        let _test_has_ended = TcpStream::connect(env::var(ADDRESS).unwrap()).unwrap().read(&mut [0]);
        return;
    }
    let mut leaf = program("leaf");
    let started =
        if role == "tying" { ChildProcess::start_tied(&mut leaf, false) } else { ChildProcess::start(&mut leaf) };
    started.unwrap().wait().await.unwrap();
}

/// Starts a program, and waits until its leaf lives.
async fn started(role: &str, start: fn(&mut Command) -> io::Result<ChildProcess>) -> (ChildProcess, Connection) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let child = start(program(role).env(ADDRESS, listener.local_addr().unwrap().to_string())).unwrap();
    (child, timeout(MAX_TEST_WAIT, listener.accept()).await.unwrap().unwrap().0)
}

async fn assert_ends(mut leaf: Connection) {
    let read = timeout(MAX_TEST_WAIT, leaf.read(&mut [0])).await.expect("the leaf ends");
    assert_matches!(read, Ok(0) | Err(_));
}

#[tokio::test]
async fn a_tied_program_ends_when_its_parent_is_killed() {
    match env::var(ROLE) {
        Ok(role) => play(&role).await,
        Err(_) => {
            let (mut parent, leaf) = started("tying", ChildProcess::start).await;
            assert!(!parent.kill().await.unwrap().success());
            assert_ends(leaf).await;
        }
    }
}

#[tokio::test]
async fn a_group_ends_with_its_children() {
    let (parent, leaf) = started("parent", ChildProcess::start_group).await;
    drop(parent);
    assert_ends(leaf).await;
    let (mut parent, leaf) = started("parent", ChildProcess::start_group).await;
    assert!(!parent.kill().await.unwrap().success());
    assert_ends(leaf).await;
}

#[tokio::test]
async fn the_shell_s_output_and_errors_come_through_one_pipe() {
    let (mut pipe, writer) = OutputPipe::open().unwrap();
    let mut command = shell("echo \"one two\"&& echo three>&2&& exit 3");
    command.stdout(writer.try_clone().unwrap()).stderr(writer);
    let mut child = ChildProcess::start_group(&mut command).unwrap();
    drop(command);
    assert_eq!(child.wait().await.unwrap().code(), Some(3));
    let mut output = Vec::new();
    pipe.drain(1024, |bytes| output.extend_from_slice(bytes)).await;
    let words: Vec<&str> = str::from_utf8(&output).unwrap().lines().map(|line| line.trim_matches('"')).collect();
    assert_eq!(words, ["one two", "three"]);
}
