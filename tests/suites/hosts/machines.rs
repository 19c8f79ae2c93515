//! Machines of `tests/engines/systemd`, on one network.

use std::fs;

use usher_tests::poll::eventually;

use crate::{containers::sandbox::EngineSandbox, packages::scripts::PACKAGE};

/// Settings of an only server, and of a service on its host.
pub(super) const SERVER: &str = "server = true\nbootstrap_expect = 1\nsecure = false\n";
pub(super) const WEB: &str = "service { name = \"web\" port = 80 }\n";

pub(super) struct MachineNetwork(EngineSandbox);

pub(super) struct TestMachine<'n> {
    sandbox: &'n EngineSandbox,
    pub(super) name: &'static str,
    pub(super) address: String,
}

impl MachineNetwork {
    pub(super) fn start() -> Self {
        let sandbox = EngineSandbox::start("systemd", &[]);
        fs::write(sandbox.path().join("usher.deb"), &*PACKAGE).unwrap();
        Self(sandbox)
    }

    /// Runs a Bash script beside the machines, where their DHCP server is.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        self.0.run(script)
    }

    /// Boots a machine that has the package as `/srv/usher.deb`. `kind` owns its `resolv.conf`: `resolved`, `ifupdown` or
    /// `NetworkManager`.
    pub(super) fn boot(&self, name: &'static str, kind: &str) -> TestMachine<'_> {
        if let Err(output) = self.0.try_run(&format!("machine boot {name} {kind}")) {
            panic!("this test did not run: this host cannot boot a machine: {output}");
        }
        let address =
            self.0.run(&format!(r#"cp "$WORK/usher.deb" "$(machine root {name})/srv"; machine address {name}"#));
        TestMachine { sandbox: &self.0, name, address }
    }
}

impl TestMachine<'_> {
    /// Runs a Bash script as root, and returns all that it has printed.
    pub(super) fn try_run(&self, script: &str) -> Result<String, String> {
        self.sandbox.try_run(&format!("machine run {} bash -euc {}", self.name, quoted(script)))
    }

    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|output| panic!("{script}\n{output}"))
    }

    /// Repeats a script until it succeeds with this output.
    #[track_caller]
    pub(super) fn wait_for(&self, script: &str, expected: &str) {
        eventually(script, || self.try_run(script).and_then(|output| (output == expected).ok_or(output)));
    }

    /// Runs `machine VERB`: `reboot`, `poweroff`, `boot`, `unplug` and so on.
    pub(super) fn control(&self, verb: &str) {
        self.sandbox.run(&format!("machine {verb} {}", self.name));
    }

    pub(super) fn write(&self, path: &str, text: &str) {
        self.run(&format!("printf %s {} | install -D --mode=644 /dev/stdin {}", quoted(text), quoted(path)));
    }

    /// Creates a file outside `/run` and `/tmp`.
    pub(super) fn copy(&self, path: &str, content: &[u8]) {
        fs::write(self.sandbox.path().join("copied"), content).unwrap();
        self.sandbox.run(&format!(r#"mv "$WORK/copied" "$(machine root {}){path}""#, self.name));
    }

    /// Installs the package, and starts the agent with these settings beside those of the package.
    pub(super) fn start_agent(&self, settings: &str) {
        self.run("dpkg --install /srv/usher.deb");
        self.write("/etc/usher.d/site.hcl", settings);
        self.run("systemctl enable --now usher");
    }

    /// Waits until this host's agent answers with these addresses for a service.
    pub(super) fn wait_for_service(&self, service: &str, addresses: &str) {
        self.wait_for(&format!("dig @127.0.0.1 -p 8600 +short {service}.service.consul | sort"), addresses);
    }
}

impl Drop for TestMachine<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal = self.try_run("journalctl --lines=80 --unit='usher*'");
            eprintln!("the journal of {}:\n{}", self.name, journal.unwrap_or_else(|output| output));
        }
    }
}

/// The text as one word of a shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
