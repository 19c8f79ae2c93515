//! PostgreSQL, Redis and nginx behind a forwarded port, while instances come on new ports, drain, and are killed.
//!
//! Clients connect anew for each request. A request may fail only if its instance is killed under it.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    os::unix::{fs::chown, process::CommandExt as _},
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::TestAgent,
    command::{RunOptions, run},
    environment::clean_command,
    http::HttpClient,
    nginx::start_nginx,
    poll::{MAX_WAIT, eventually, set_on_drop},
    ports::free_port,
    process::ChildProcess,
    programs::find_program,
};

use super::{forwarding, register};

/// Clients that send requests all the time.
const CLIENTS: usize = 3;
/// Requests that succeed between two changes.
const REQUESTS: usize = 30;
/// PostgreSQL does not run as root.
const NOBODY: u32 = 65_534;

/// A server program, and a client for it.
trait ServerProgram: Sync {
    /// Starts an instance at the port, with its files in `directory`.
    fn start(&self, port: u16, directory: &Path) -> ChildProcess;

    /// Sends a request to the port and checks the response.
    fn request(&self, port: u16) -> Result<(), String>;
}

/// Starts an instance on a new port, waits until it responds, and registers it.
fn add(program: &impl ServerProgram, agent: &TestAgent, id: &str) -> (ChildProcess, u16) {
    let port = free_port();
    let directory = agent.directory().join(id);
    fs::create_dir(&directory).unwrap();
    let process = program.start(port, &directory);
    eventually("the instance responds", || {
        program.request(port).map_err(|error| format!("{error}: {}", process.output()))
    });
    register(agent, "web", id, port, json!({}));
    (process, port)
}

/// Changes instances under load.
fn changes_under_load(program: &impl ServerProgram) {
    let port = free_port();
    let agent = forwarding(port).start();
    let (mut first, first_port) = add(program, &agent, "first");
    eventually("the agent forwards", || program.request(port));

    let (is_over, succeeded, errors) = (AtomicBool::new(false), AtomicUsize::new(0), Mutex::new(Vec::new()));
    let more_requests = || {
        let before = succeeded.load(Ordering::Relaxed);
        eventually("requests succeed", || match succeeded.load(Ordering::Relaxed) - before {
            count if count >= REQUESTS => Ok(()),
            count => Err(format!("{count}, {:?}", errors.lock().unwrap())),
        });
    };
    thread::scope(|scope| {
        let _ends_clients = set_on_drop(&is_over);
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    match program.request(port) {
                        Ok(()) => _ = succeeded.fetch_add(1, Ordering::Relaxed),
                        Err(error) => errors.lock().unwrap().push(error),
                    }
                }
            });
        }
        more_requests();
        let (mut second, _) = add(program, &agent, "second");
        register(&agent, "web", "first", first_port, json!({"Draining": true}));
        eventually("the first instance has no connections left", || {
            let listed = agent.get("/v1/agent/forwards").json();
            let instances = listed[0]["Instances"].as_array().cloned().unwrap_or_default();
            let drained = |it: &Value| it["State"] == "draining" && it["Open"] == 0;
            instances.iter().any(drained).ok_or(listed)
        });
        first.kill();
        more_requests();
        agent.put_ok("/v1/agent/service/deregister/first", &Value::Null);
        let (_third, _) = add(program, &agent, "third");
        more_requests();
        assert_eq!(*errors.lock().unwrap(), Vec::<String>::new(), "nothing was killed under a request");

        second.kill();
        more_requests();
        let failed = errors.lock().unwrap().clone();
        assert!(failed.len() <= CLIENTS, "more than the requests that were under way: {failed:?}");
    });
}

/// Redis.
struct Redis(PathBuf);

impl ServerProgram for Redis {
    fn start(&self, port: u16, directory: &Path) -> ChildProcess {
        let mut command = clean_command(&self.0);
        command.current_dir(directory).args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
        ChildProcess::spawn(&mut command, &directory.join("log")).unwrap()
    }

    fn request(&self, port: u16) -> Result<(), String> {
        let exchange = || {
            let mut stream = TcpStream::connect(("127.0.0.1", port))?;
            stream.set_read_timeout(Some(MAX_WAIT))?;
            stream.write_all(b"PING\r\n")?;
            let mut reply = [0; 7];
            stream.read_exact(&mut reply).map(|()| reply)
        };
        match exchange() {
            Ok(reply) if reply == *b"+PONG\r\n" => Ok(()),
            Ok(reply) => Err(String::from_utf8_lossy(&reply).into_owned()),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn redis() {
    changes_under_load(&Redis(find_program("redis-server")));
}

/// nginx, with a page that is large enough to be sent in several pieces.
struct Nginx(PathBuf);

const PAGE_SIZE: usize = 300_000;

impl ServerProgram for Nginx {
    fn start(&self, port: u16, directory: &Path) -> ChildProcess {
        fs::write(directory.join("index.html"), "x".repeat(PAGE_SIZE)).unwrap();
        start_nginx(&self.0, directory, &format!("listen 127.0.0.1:{port};"))
    }

    fn request(&self, port: u16) -> Result<(), String> {
        let response = HttpClient::local(port).get("/").map_err(|error| error.to_string())?;
        match (response.status, response.text().len()) {
            (200, PAGE_SIZE) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }
}

#[test]
#[ignore = "needs nginx"]
fn nginx() {
    changes_under_load(&Nginx(find_program("nginx")));
}

/// PostgreSQL. Each instance gets a copy of the same new database.
struct PostgreSql {
    server: PathBuf,
    client: PathBuf,
    database: PathBuf,
}

/// Lets the command run as a user who is not root, if the test runs as root.
fn as_nobody(command: &mut Command) -> &mut Command {
    if rustix::process::getuid().is_root() { command.uid(NOBODY).gid(NOBODY) } else { command }
}

fn checked(command: &mut Command) -> String {
    let ended = run(command, &RunOptions { timeout: Some(MAX_WAIT), ..RunOptions::default() }).unwrap();
    assert_eq!(ended.code, 0, "{command:?}: {}{}", ended.out(), ended.err());
    ended.out()
}

impl ServerProgram for PostgreSql {
    fn start(&self, port: u16, directory: &Path) -> ChildProcess {
        let data = self.database.with_file_name(port.to_string());
        checked(clean_command("cp").arg("-a").arg(&self.database).arg(&data));
        let mut command = clean_command(&self.server);
        command.arg("-D").arg(&data).args(["-p", &port.to_string(), "-c", "listen_addresses=127.0.0.1"]);
        command.args(["-c", "unix_socket_directories=", "-c", "fsync=off"]);
        ChildProcess::spawn(as_nobody(&mut command), &directory.join("log")).unwrap()
    }

    fn request(&self, port: u16) -> Result<(), String> {
        let mut command = clean_command(&self.client);
        command.args([
            "-h",
            "127.0.0.1",
            "-p",
            &port.to_string(),
            "-U",
            "postgres",
            "-Atc",
            "select 6 * 7",
            "postgres",
        ]);
        let ended = run(&mut command, &RunOptions::default()).map_err(|error| error.to_string())?;
        (ended.out() == "42\n").ok_or_else(|| ended.out() + &ended.err())
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgresql() {
    let [server, initdb, client] = ["postgres", "initdb", "psql"].map(find_program);
    let directory = tempfile::tempdir().unwrap();
    if rustix::process::getuid().is_root() {
        chown(directory.path(), Some(NOBODY), Some(NOBODY)).unwrap();
    }
    let database = directory.path().join("new");
    let mut command = clean_command(initdb);
    command.arg("-D").arg(&database).args(["-U", "postgres", "-A", "trust", "--no-sync", "--wal-segsize=1"]);
    checked(as_nobody(&mut command));
    changes_under_load(&PostgreSql { server, client, database });
}
