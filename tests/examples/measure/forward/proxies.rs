//! The proxies that are compared, and the resources that their processes use.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use usher_tests::{ports::free_port, process::ChildProcess};

/// The service of the instances.
pub(super) const SERVICE: &str = "load";
/// Debian's package libnginx-mod-stream has it.
const NGINX_STREAM_MODULE: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";

/// A running proxy.
pub(super) struct RunningProxy {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) process: u32,
    /// `None` for an agent.
    pub(super) child: Option<ChildProcess>,
}

/// The settings that the other proxies share with the agent.
pub(super) struct ProxySettings<'a> {
    pub(super) directory: &'a Path,
    pub(super) threads: usize,
    pub(super) max_connections: usize,
}

pub(super) fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port()).into()
}

impl RunningProxy {
    /// HAProxy in TCP mode, which finds the instances by the DNS at this port. `None` if it is not installed.
    ///
    /// With `splices` it moves all bytes through pipes, which makes downloads cheaper and requests dearer.
    pub(super) fn haproxy(settings: &ProxySettings<'_>, dns: u16, splices: bool) -> Result<Option<Self>> {
        let (ProxySettings { directory, threads, max_connections }, address) = (settings, free_address());
        let (name, options) = if splices {
            ("haproxy+splice", "option splice-request\n option splice-response")
        } else {
            ("haproxy", "")
        };
        let config = format!(
            "global\n nbthread {threads}\n maxconn {max_connections}\n maxpipes 64
             resolvers usher\n nameserver usher tcp@127.0.0.1:{dns}\n accepted_payload_size 8192
             listen {SERVICE}\n mode tcp\n bind {address}\n balance leastconn\n {options}
              timeout connect 3s\n timeout client 1h\n timeout server 1h
              server-template s 8 _{SERVICE}._tcp.service.consul resolvers usher resolve-prefer ipv4 init-addr none\n"
        );
        let started = Self::start("haproxy", &["-db", "-f"], &config, directory, address)?;
        Ok(started.map(|proxy| Self { name: name.to_owned(), ..proxy }))
    }

    /// nginx's `stream` with fixed instances. `None` if it is not installed.
    pub(super) fn nginx(settings: &ProxySettings<'_>, instances: &[SocketAddr]) -> Result<Option<Self>> {
        let (ProxySettings { directory, threads, max_connections }, address) = (settings, free_address());
        if !Path::new(NGINX_STREAM_MODULE).exists() {
            println!("left out: {NGINX_STREAM_MODULE} is not installed");
            return Ok(None);
        }
        let servers: String = instances.iter().map(|instance| format!("server {instance}; ")).collect();
        let config = format!(
            "load_module {NGINX_STREAM_MODULE}; daemon off; pid {}/nginx.pid; worker_processes {threads};
             events {{ worker_connections {}; }}
             stream {{ upstream all {{ least_conn; {servers} }}
               server {{ listen {address} backlog=4096; proxy_pass all; }} }}",
            directory.display(),
            max_connections * 2,
        );
        Self::start("nginx", &["-e", "stderr", "-c"], &config, directory, address)
    }

    fn start(name: &str, flags: &[&str], config: &str, directory: &Path, address: SocketAddr) -> Result<Option<Self>> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let directories = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
        let Some(program) = directories.map(|directory| directory.join(name)).find(|path| path.is_file()) else {
            println!("left out: {name} is not installed");
            return Ok(None);
        };
        let file = directory.join(format!("{name}-{}", address.port()));
        fs::write(&file, config)?;
        let child = ChildProcess::spawn(Command::new(program).args(flags).arg(&file), &file.with_extension("log"))?;
        Ok(Some(Self { name: name.to_owned(), address, process: child.id(), child: Some(child) }))
    }

    /// The directories in /proc of its process and of that one's children.
    fn processes(&self) -> Result<Vec<PathBuf>> {
        let is_own = |directory: &PathBuf| {
            let stat = fs::read_to_string(directory.join("stat")).unwrap_or_default();
            let parent = stat.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(1));
            [stat.split(' ').next(), parent].contains(&Some(&self.process.to_string()))
        };
        Ok(fs::read_dir("/proc")?.flatten().map(|entry| entry.path()).filter(is_own).collect())
    }

    /// The CPU time so far of each of its threads, with the thread's name.
    pub(super) fn thread_times(&self) -> Result<Vec<(String, Duration)>> {
        let read = |thread: PathBuf| {
            let nanoseconds = fs::read_to_string(thread.join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
            Some((fs::read_to_string(thread.join("comm")).ok()?.trim().to_owned(), Duration::from_nanos(nanoseconds)))
        };
        let mut times = Vec::new();
        for process in self.processes()? {
            times.extend(fs::read_dir(process.join("task"))?.flatten().filter_map(|thread| read(thread.path())));
        }
        Ok(times)
    }

    /// The CPU time so far.
    pub(super) fn processor_time(&self) -> Result<Duration> {
        Ok(self.thread_times()?.into_iter().map(|(_, time)| time).sum())
    }

    /// Resident memory in MiB, with a share of the pages that other processes have too.
    pub(super) fn memory_mib(&self) -> Result<f64> {
        let of_process = |process: &PathBuf| {
            let text = fs::read_to_string(process.join("smaps_rollup"))?;
            let line = text.lines().find_map(|line| line.strip_prefix("Pss:")).context("no Pss")?;
            Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? / 1024.0)
        };
        self.processes()?.iter().map(of_process).sum()
    }
}
