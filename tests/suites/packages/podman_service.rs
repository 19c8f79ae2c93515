//! Podman as a service with Docker's API, and with the bare image of the program under test. It has a network namespace
//! of its own, so that the subnets and published ports of its containers do not touch this host's.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use usher_tests::{
    binary::usher,
    command::{Finished, run},
    environment::clean_command,
    podman::Podman,
    poll::eventually,
    process::ChildProcess,
    programs::find_program,
};

use super::scripts::{buildah, long_timeout, package, stripped};

const SETTINGS: &str = r#"
[containers]
# Higher limits are refused if this process may not set them.
default_ulimits = ["nofile=1024:1024", "nproc=1000:1000"]
[engine]
# Each `podman exec` leaves a process for this many seconds.
exit_command_delay = 10
"#;
/// CNI records the addresses that are in use in this directory.
const ISOLATE: &str = r#"ip link set lo up; mkdir -p /var/lib/cni; mount -t tmpfs none /var/lib/cni; exec "$@""#;

/// [`ContainerEngine::privileges`] of the image's user, who may only listen on low ports.
pub(super) const OWN_USER: &str = "8600 8600 0000000000000400";

pub(super) struct ContainerEngine<'a> {
    service: ChildProcess,
    pub(super) socket: String,
    _store: Podman<'a>,
}

impl<'a> ContainerEngine<'a> {
    pub(super) fn start(directory: &'a Path) -> Self {
        let store = Podman::new(directory);
        package("image", &[Path::new("--bare"), &stripped(usher(), directory)], &[buildah(&store)]);
        fs::write(directory.join("containers.conf"), SETTINGS).unwrap();
        let socket = directory.join("engine.sock").display().to_string();
        let podman = store.command("podman");
        let mut command = clean_command(find_program("unshare"));
        command.args(["--net", "--mount", "sh", "-euc", ISOLATE, "sh"]).arg(podman.get_program());
        command.args(podman.get_args()).arg("--network-config-dir").arg(directory.join("networks"));
        command.args(["system", "service", "--time=0", &format!("unix://{socket}")]);
        command.env("CONTAINERS_CONF", directory.join("containers.conf"));
        let service = ChildProcess::spawn(&mut command, &directory.join("engine.log")).unwrap();
        let engine = Self { service, socket, _store: store };
        eventually("the engine responds", || engine.try_podman(&["version"]).map_err(|_| engine.service.output()));
        // As the sockets of Docker and of Podman's systemd unit are.
        fs::set_permissions(&engine.socket, fs::Permissions::from_mode(0o660)).unwrap();
        engine
    }

    /// The output of `podman`, or all that it has printed if it fails.
    pub(super) fn try_podman(&self, words: &[&str]) -> Result<String, String> {
        let mut command = clean_command(find_program("podman"));
        command.arg(format!("--url=unix://{}", self.socket)).args(words);
        output_if_successful(&run(&mut command, &long_timeout()).unwrap())
    }

    pub(super) fn podman(&self, words: &[&str]) -> String {
        self.try_podman(words).unwrap_or_else(|error| panic!("podman {words:?}: {error}"))
    }

    /// Runs a program on the engine's host, where ports are published.
    pub(super) fn on_host(&self, words: &[&str]) -> Result<String, String> {
        let mut command = clean_command(find_program("nsenter"));
        command.arg(format!("--net=/proc/{}/ns/net", self.service.id())).args(words);
        output_if_successful(&run(&mut command, &long_timeout()).unwrap())
    }

    pub(super) fn log(&self, container: &str) -> String {
        let mut command = clean_command(find_program("podman"));
        let ended =
            run(command.args([&format!("--url=unix://{}", self.socket), "logs", container]), &long_timeout()).unwrap();
        ended.out() + &ended.err()
    }

    /// Runs the health check of a container. Without systemd, Podman never does so by itself.
    pub(super) fn check_health(&self, container: &str) -> Result<String, String> {
        self.try_podman(&["healthcheck", "run", container]).map_err(|error| error + &self.log(container))
    }

    /// User, group and permitted capabilities of the first process of a container.
    pub(super) fn privileges(&self, container: &str) -> String {
        let id = self.podman(&["inspect", "--format={{.State.Pid}}", container]);
        let status = fs::read_to_string(format!("/proc/{}/status", id.trim())).unwrap_or_default();
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
        ["Uid:", "Gid:", "CapPrm:"].map(|name| field(name).unwrap_or_default()).join(" ")
    }
}

impl Drop for ContainerEngine<'_> {
    fn drop(&mut self) {
        let _gone = self.try_podman(&["rm", "--all", "--force", "--time=0"]);
    }
}

fn output_if_successful(ended: &Finished) -> Result<String, String> {
    if ended.code == 0 { Ok(ended.out()) } else { Err(ended.out() + &ended.err()) }
}
