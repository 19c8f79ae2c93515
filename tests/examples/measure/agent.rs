//! Starts the measured agent and connects to its HTTP API.

use std::{
    io::{BufReader, Write},
    net::{Ipv4Addr, TcpStream, ToSocketAddrs},
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use usher_tests::{
    agent_launcher::{AgentLauncher, config_flag, write_config},
    http::{self, HttpClient},
    ports::Ports,
    process::ChildProcess,
};

/// Duration of the measurement of registrations.
const REGISTERING: Duration = Duration::from_secs(3);

/// An agent on free ports, killed on drop.
pub(crate) struct Agent {
    process: ChildProcess,
    pub(crate) http: u16,
    pub(crate) dns: u16,
}

impl Agent {
    pub(crate) fn spawn(binary: &str, directory: &Path, arguments: &[&str]) -> Result<Self> {
        let ports = Ports::free();
        let config = serde_json::json!({
            "node_name": "measure", "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1", "log_level": "err",
            "disable_update_check": true, "performance": {"raft_multiplier": 1}, "limits": {"http_max_conns_per_client": 12_000},
            "ports": ports.to_setting(),
        });
        write_config(directory, &config);
        let flags = [config_flag(directory)].into_iter().chain(arguments.iter().map(ToString::to_string)).collect();
        // The agent has another working directory.
        let path = if binary.contains('/') { std::path::absolute(binary)? } else { binary.into() };
        let launcher = AgentLauncher { binary: Some(path), flags, ..AgentLauncher::default() };
        let process = launcher.spawn(directory).with_context(|| format!("starting {binary}"))?;
        Ok(Self { process, http: ports.http, dns: ports.dns })
    }

    pub(crate) fn wait_for_leader(&self) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(60);
        while Instant::now() < deadline {
            if let Ok(mut client) = Client::connect(("127.0.0.1", self.http))
                && let Ok(body) = client.request("GET", "/v1/health/node/measure", "")
                && body.contains("serfHealth")
            {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        bail!("no leader within 60 s")
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Registers `services` services of `instances` instances each, on nodes other than the agent's own.
    pub(crate) fn register_services(&self, services: usize, instances: usize) -> Result<()> {
        let mut connection = Client::connect(("127.0.0.1", self.http))?;
        for instance in 0..services * instances {
            let (service, at) = (instance / instances, instance % instances);
            let body = serde_json::json!({
                "Node": format!("host{}", service % 50), "Address": "127.0.0.1",
                "Service": {
                    "ID": format!("svc{service}-{at}"), "Service": format!("svc{service}"), "Port": 8000 + at,
                    "Address": Ipv4Addr::from_bits((10 << 24) + u32::try_from(instance)?),
                },
            });
            let reply = connection.request("PUT", "/v1/catalog/register", &body.to_string())?;
            ensure!(reply.trim() == "true", "registration refused: {reply}");
        }
        Ok(())
    }

    /// Opens a connection to its HTTP API.
    pub(crate) fn client(&self) -> Result<Client> {
        Client::connect(("127.0.0.1", self.http))
    }

    /// CPU time used so far by all of its threads.
    pub(crate) fn processor_time(&self) -> Result<Duration> {
        processor_time(self.id())
    }

    /// The index of the last entry of its Raft log.
    pub(crate) fn log_index(&self) -> Result<u64> {
        let own = HttpClient::local(self.http).get("/v1/agent/self")?.json();
        let index = own["Stats"]["raft"]["last_log_index"].as_str().context("no index of the log")?;
        Ok(index.parse()?)
    }

    /// Current resident memory in MiB.
    pub(crate) fn rss_mib(&self) -> Result<f64> {
        self.memory("VmRSS:")
    }

    /// Peak resident memory in MiB.
    pub(crate) fn highest_rss_mib(&self) -> Result<f64> {
        self.memory("VmHWM:")
    }

    fn memory(&self, of: &str) -> Result<f64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id()))?;
        let line = status.lines().find(|line| line.starts_with(of)).context("no such line of status")?;
        let kib: f64 = line.split_whitespace().nth(1).context("no figure")?.parse()?;
        Ok(kib / 1024.0)
    }

    /// Acknowledged catalog registrations per second, with `clients` connections that each send one request at a time.
    pub(crate) fn registrations(&self, clients: u64) -> Result<f64> {
        let done = AtomicU64::new(0);
        let began = Instant::now();
        let end = began + REGISTERING;
        std::thread::scope(|scope| -> Result<()> {
            let workers: Vec<_> = (0..clients)
                .map(|client| {
                    let done = &done;
                    scope.spawn(move || -> Result<()> {
                        let mut connection = Client::connect(("127.0.0.1", self.http))?;
                        let mut count = 0u64;
                        while Instant::now() < end {
                            let body = format!(
                                r#"{{"Node":"host{client}","Address":"10.0.0.{client}","Service":{{"ID":"s{clients}-{count}","Service":"s{}","Port":{}}}}}"#,
                                count % 100,
                                count % 60_000,
                            );
                            let reply = connection.request("PUT", "/v1/catalog/register", &body)?;
                            ensure!(reply.trim() == "true", "registration refused: {reply}");
                            count += 1;
                            done.fetch_add(1, Ordering::Relaxed);
                        }
                        Ok(())
                    })
                })
                .collect();
            for worker in workers {
                match worker.join() {
                    Ok(result) => result?,
                    Err(_) => bail!("a client panicked"),
                }
            }
            Ok(())
        })?;
        Ok(done.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64())
    }
}

/// A request that accepts gzip, as those of Consul's libraries do by default.
pub(crate) fn request_text(method: &str, path: &str, body: &str) -> String {
    let headers = format!("Host: localhost\r\nAccept-Encoding: gzip\r\nContent-Length: {}", body.len());
    format!("{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}")
}

/// A persistent HTTP connection.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn connect(address: impl ToSocketAddrs) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    pub(crate) fn request(&mut self, method: &str, path: &str, body: &str) -> Result<String> {
        self.send(request_text(method, path, body).as_bytes())?;
        self.answer()
    }

    /// Sends raw HTTP requests.
    pub(crate) fn send(&mut self, requests: &[u8]) -> Result<()> {
        Ok(self.stream.get_mut().write_all(requests)?)
    }

    /// Reads the next response and returns its body. An error unless it reports success.
    pub(crate) fn answer(&mut self) -> Result<String> {
        let answer = http::read_response(&mut self.stream, false)?.decoded()?;
        ensure!(answer.status == 200, "{}: {}", answer.status, answer.text());
        Ok(answer.text())
    }
}

/// CPU time used so far by all threads of a process (proc(5), fields 14 and 15 of `stat`).
pub(crate) fn processor_time(process: u32) -> Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').context("an odd stat line")?;
    let ticks: f64 = fields.split_whitespace().skip(11).take(2).map(|ticks| ticks.parse().unwrap_or(0.0)).sum();
    Ok(Duration::from_secs_f64(ticks / rustix::param::clock_ticks_per_second() as f64))
}
