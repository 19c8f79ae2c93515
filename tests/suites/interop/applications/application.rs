//! Runs a program of `tests/clients` on a host of a cluster. Spring gets its settings from the manual.

use std::{env, net::SocketAddr, path::PathBuf, process::Command, thread};

use usher_tests::{cluster::ClusterHost, code_blocks, http::HttpClient, process::ChildProcess, programs::find_program};

/// Lines of the log that a failed test prints.
const LOG_LINES: usize = 30;
/// These save CPU time and memory, and leave no file behind.
const JVM_FLAGS: [&str; 5] =
    ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx192m", "-XX:-UsePerfData", "-Djava.io.tmpdir=."];
pub(super) const EUREKA_LEASE_SECONDS: u64 = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Library {
    SpringConsul,
    SpringEureka,
    Go,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Service {
    pub(super) name: &'static str,
    pub(super) port: u16,
    library: Library,
}

pub(super) const ORDERS: Service = Service { name: "orders", port: 8081, library: Library::SpringConsul };
pub(super) const BILLING: Service = Service { name: "billing", port: 8082, library: Library::SpringEureka };
pub(super) const STOCK: Service = Service { name: "stock", port: 8083, library: Library::Go };
pub(super) const SERVICES: [Service; 3] = [ORDERS, BILLING, STOCK];

impl Service {
    /// Starts an instance without waiting for it.
    pub(super) fn start_on(self, host: &ClusterHost) -> Application {
        self.start_with(host, &[])
    }

    pub(super) fn start_with(self, host: &ClusterHost, arguments: &[String]) -> Application {
        let log = host.directory().join(format!("{}.log", self.name));
        Application {
            label: format!("{} on {}", self.name, host.name),
            http: HttpClient::Tcp(SocketAddr::from((host.address, self.port))),
            process: ChildProcess::spawn(self.command(host).args(arguments), &log).unwrap(),
        }
    }

    pub(super) fn drain_on(self, host: &ClusterHost) {
        let Self { name, port, library } = self;
        if library == Library::SpringEureka {
            host.cli_ok(&["services", "drain", "-node=_eureka", &format!("-id={name}/{}:{name}:{port}", host.name)]);
        } else {
            host.cli_ok(&["services", "drain", &format!("-id={name}-{port}")]);
        }
    }

    fn command(self, host: &ClusterHost) -> Command {
        let documented = code_blocks::of_section("applications.md", "Spring");
        match self.library {
            Library::SpringConsul => {
                let mut command = self.spring_command(host, "spring-consul.jar", &documented[0]);
                command.arg("--spring.cloud.consul.discovery.health-check-interval=1s");
                command
            }
            Library::SpringEureka => {
                let mut command = self.spring_command(host, "spring-eureka.jar", &documented[1]);
                command.arg("--eureka.instance.lease-renewal-interval-in-seconds=5");
                command.arg(format!("--eureka.instance.lease-expiration-duration-in-seconds={EUREKA_LEASE_SECONDS}"));
                command
            }
            Library::Go => {
                let mut command = host.command(&built("go-consul"));
                command.args([format!("-name={}", self.name), format!("-port={}", self.port)]);
                command
            }
        }
    }

    fn spring_command(self, host: &ClusterHost, jar: &str, properties: &str) -> Command {
        let mut command = host.command(&find_program("java"));
        command.args(JVM_FLAGS).arg("-jar").arg(built(jar));
        command.args(properties.lines().filter(|line| !line.starts_with('#')).map(|line| format!("--{line}")));
        command.args([format!("--spring.application.name={}", self.name), format!("--server.port={}", self.port)]);
        // By default, Spring registers `localhost` if a busy machine takes a second to find its name.
        command.arg("--spring.cloud.inetutils.timeout-seconds=60");
        command
    }
}

fn built(file: &str) -> PathBuf {
    let directory = env::var_os("USHER_APPLICATIONS").expect("this test needs USHER_APPLICATIONS of .ci/environment");
    let path = PathBuf::from(directory).join(file);
    assert!(path.is_file(), "this test needs {}, which .ci/install-programs builds", path.display());
    path
}

/// A running instance. It is killed on drop.
pub(super) struct Application {
    pub(super) label: String,
    pub(super) process: ChildProcess,
    http: HttpClient,
}

impl Application {
    /// The text of a page. `Err` unless the status is 200.
    pub(super) fn get(&self, path: &str) -> Result<String, String> {
        match self.http.get(path) {
            Ok(response) if response.status == 200 => Ok(response.text()),
            Ok(response) => Err(format!("{}: {path}: {} {}", self.label, response.status, response.text())),
            Err(error) => Err(format!("{}: {path}: {error}", self.label)),
        }
    }

    /// Lets it call a service once, and returns the name of the host that has responded.
    pub(super) fn call(&self, service: Service) -> Result<String, String> {
        self.get(&format!("/call/{}", service.name))
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = self.process.output();
            // Java's stack traces would displace all other lines.
            let lines: Vec<&str> = log.lines().filter(|line| !line.is_empty() && !line.starts_with('\t')).collect();
            let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("the end of the log of {}:\n{tail}\n", self.label);
        }
    }
}
