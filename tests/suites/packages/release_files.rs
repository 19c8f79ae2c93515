//! The files of a release: a Debian package, installed, run and removed on a copy of this system, a container image, and all
//! files together.

use std::{
    env,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;
use usher_tests::{
    binary::{other_build, usher},
    command::{RunOptions, run},
    podman::Podman,
    poll::{MAX_WAIT, eventually},
    process::write_script,
    programs::{find_program, require_root},
    workspace,
};

/// Installs the package `$1` on a temporary overlay of this system, with its own network.
const ON_A_COPY: &str = r#"
set -eu
top=$(mktemp -d)
mount -t tmpfs none "$top"
mkdir "$top/upper" "$top/work" "$top/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$top/upper,workdir=$top/work" "$top/root"
mount -t proc none "$top/root/proc"
mount --bind /dev "$top/root/dev"
ip link set lo up
cp "$1" "$top/root/usher.deb"
# Indexing all manual pages of the host takes longer than the rest of the test.
rm -f "$top/root/var/lib/man-db/auto-update"
chroot "$top/root" sh -eu -c "$2"
"#;

/// Typical use of the package. systemd does not run there, so the script takes the command, user and folder from the
/// unit.
const AS_A_USER_DOES: &str = r#"
dpkg --install /usher.deb
unit=/lib/systemd/system/usher.service
if type systemd-analyze >/dev/null; then systemd-analyze verify "$unit"; fi
said() { sed -n "s/^$1=//p" "$unit"; }
install --directory --mode="$(said StateDirectoryMode)" --owner="$(said User)" "/var/lib/$(said StateDirectory)"
printf 'server = true\nbootstrap_expect = 1\n' >/etc/usher.d/server.hcl
chgrp usher /etc/usher.d/server.hcl
setpriv --reuid="$(said User)" --regid=usher --clear-groups $(said ExecStart) >/tmp/agent.log 2>&1 &
agent=$!
tries=0
until usher kv put a works; do
  tries=$((tries + 1))
  if [ $tries = 600 ]; then cat /tmp/agent.log; exit 1; fi
  sleep 0.1
done
usher kv get a
kill $agent
wait $agent || echo "ended with $?"

test -s /usr/share/man/man1/usher-kv-get.1.gz
bash -c '
  source /usr/share/bash-completion/completions/usher
  COMP_WORDS=(usher members -wa) COMP_CWORD=2
  _usher usher -wa members
  echo "completed: ${COMPREPLY[*]}"'

dpkg --remove usher
test ! -e /usr/bin/usher
test -e /etc/usher.d/usher.hcl
dpkg --purge usher
test ! -e /etc/usher.d/usher.hcl
test -e /var/lib/usher/node-id
"#;

/// Flags of `podman run` for a copy of this host on which systemd runs. It has no network.
const BOOTED_HOST: [&str; 10] = [
    "--systemd=always",
    "--network=none",
    "--tmpfs=/tmp:notmpcopyup",
    "--tmpfs=/run:notmpcopyup",
    "--tmpfs=/run/lock:notmpcopyup",
    "--tmpfs=/var/log/journal:notmpcopyup",
    "--rootfs",
    "/:O",
    SYSTEMD,
    "--unit=basic.target",
];
const SYSTEMD: &str = "/lib/systemd/systemd";

/// Upgrades the package while a client queries without a pause, and without a second try. Prints each distinct answer.
const UPGRADE: &str = r#"
dpkg --install /usher.deb >/dev/null
printf 'server = true\nbootstrap_expect = 1\nbind_addr = "127.0.0.1"\n' >/etc/usher.d/server.hcl
chgrp usher /etc/usher.d/server.hcl
systemctl enable --now usher
usher services register -name=web -port=80 -address=10.0.0.1 >/dev/null
ask() { dig @127.0.0.1 -p 8600 +short +tries=1 "$@"; }
until ask web.service.consul | grep --quiet 10.0.0.1; do sleep 0.1; done

yes web.service.consul | head -n 100 >/questions
(until [ -e /upgraded ]; do ask -f /questions; done) >/answers 2>&1 &
until [ -s /answers ]; do sleep 0.1; done
before=$(systemctl show --property=MainPID usher)
dpkg --install /usher.deb >/dev/null
[ "$before" != "$(systemctl show --property=MainPID usher)" ]
touch /upgraded
wait
echo "answers: $(sort --unique /answers)"

systemctl stop usher
until [ -z "$(ss --no-header --listening --udp --tcp --numeric 'sport = :8600')" ]; do sleep 0.1; done
echo "the port is free"
"#;

/// The same for a client agent with a checked service, while it and its server are queried. Prints each distinct answer.
const CLIENT_UPGRADE: &str = r#"
rm -r /etc/usher.d/server.hcl /var/lib/usher/* /upgraded
usher agent -server -bootstrap-expect=1 -node=s1 -bind=127.0.0.61 -client=127.0.0.61 -data-dir=/s1 &>/s1.log &
cat >/etc/usher.d/client.hcl <<END
node_name = "web1"
bind_addr = "127.0.0.62"
retry_join = ["127.0.0.61"]
retry_interval = "200ms"
service {
  name = "web"
  address = "10.0.0.2"
  check { tcp = "127.0.0.61:8500" interval = "1s" timeout = "60s" }
}
END
chgrp usher /etc/usher.d/client.hcl
systemctl start usher
ask() { nice dig -p 8600 +short +tries=1 +time=30 "$@"; }
# Each agent has a client of its own: queries to the client agent wait during its restart.
for agent in 127.0.0.1 127.0.0.61; do
  until ask "@$agent" web.service.consul | grep --quiet --line-regexp 10.0.0.2; do sleep 0.1; done
  # A denial prints nothing, so the answers of each round are counted.
  (until [ -e /upgraded ]; do echo $(ask "@$agent" -f /questions | uniq --count); done) >"/answers-$agent" 2>&1 &
  asking+=($!)
  until [ -s "/answers-$agent" ]; do sleep 0.1; done
done
before=$(systemctl show --property=MainPID usher)
dpkg --install /usher.deb >/dev/null
[ "$before" != "$(systemctl show --property=MainPID usher)" ]
until usher catalog services &>/dev/null; do sleep 0.1; done
touch /upgraded
wait "${asking[@]}"
echo "answers: $(sort --unique /answers-*)"
"#;

/// A client agent of a secure cluster, started by systemd as the manual says. `/usher.hcl` and `/commands` are from there.
const SECURED: &str = r#"
dpkg --install /usher.deb >/dev/null
usher agent -secure -server -bootstrap-expect=1 -node=s1 -bind=127.0.0.61 -client=127.0.0.61 -data-dir=/s1 &>/s1.log &
until [ -s /s1/secure/token ]; do sleep 0.1; done
first() { USHER_HTTP_ADDR=127.0.0.61:8500 USHER_HTTP_TOKEN=$(cat /s1/secure/token) usher "$@"; }
until first secure ticket >/ticket; do sleep 0.1; done

cat /usher.hcl >/etc/usher.d/usher.hcl
printf 'node_name = "web1"\nbind_addr = "127.0.0.62"\n' >/etc/usher.d/host.hcl
chgrp usher /etc/usher.d/host.hcl
source /commands </ticket
until first members | grep --quiet '^web1 .*alive'; do sleep 0.1; done
echo "runs as $(ps -o user= -p "$(systemctl show --property=MainPID --value usher)")"
usher kv put a b || echo "refused without a token"

rm /etc/usher-join
systemctl restart usher
until first members | grep --quiet '^web1 .*alive'; do sleep 0.1; done
echo "needs no ticket again"
"#;

/// Writes its list where the real tool does. Installing that one takes minutes.
const LISTS_NO_LIBRARIES: &str = r#"#!/bin/sh
for manifest; do :; done
echo '{"bomFormat": "CycloneDX"}' >"${manifest%Cargo.toml}usher.cdx.json"
"#;

/// Runs a script of `packages/` with these arguments. Panics if it fails.
fn package(script: &str, arguments: &[&Path], environment: &[(&str, OsString)]) {
    let mut command = Command::new(workspace().join("packages").join(script));
    command.args(arguments).envs(environment.iter().cloned());
    let built = run(&mut command, &patient()).unwrap();
    assert_eq!(built.code, 0, "{}{}", built.out(), built.err());
}

/// A copy of a program without its symbols, which make it large.
fn stripped(program: &Path, folder: &Path) -> PathBuf {
    let copy = folder.join("usher");
    let status = Command::new(find_program("strip")).arg("-o").arg(&copy).arg(program).status().unwrap();
    assert!(status.success(), "{status}");
    copy
}

/// A build that is linked as those of a release are: without any library of the host.
fn static_build() -> PathBuf {
    let program = other_build("USHER_STATIC");
    let libraries = Command::new(find_program("ldd")).arg(&program).output().unwrap();
    assert!(!String::from_utf8_lossy(&libraries.stdout).contains("=>"), "{} is linked dynamically", program.display());
    program
}

/// A longer time limit, since packing a large binary takes time.
fn patient() -> RunOptions {
    RunOptions { timeout: Some(MAX_WAIT), ..RunOptions::default() }
}

#[test]
#[ignore = "needs root, dpkg-deb, strip, unshare and ip"]
fn a_debian_package_is_installed_run_and_removed() {
    require_root();
    let folder = TempDir::new().unwrap();
    let packages = folder.path().join("packages");
    package("deb", &[&stripped(usher(), folder.path()), &packages], &[]);
    let built = packages.read_dir().unwrap().next().unwrap().unwrap().path();
    let mut copy = Command::new(find_program("unshare"));
    copy.args(["--mount", "--net", "sh", "-c", ON_A_COPY, "sh"]).arg(built).arg(AS_A_USER_DOES);
    let ended = run(&mut copy, &patient()).unwrap();
    let out = ended.out();
    assert_eq!(ended.code, 0, "{out}{}", ended.err());
    for line in ["works", "ended with 1", "completed: -wan", "starts the agent", "stays in /var/lib/usher"] {
        assert!(out.contains(line), "{line}: {out}{}", ended.err());
    }
}

fn buildah(podman: &Podman<'_>) -> (&'static str, OsString) {
    ("BUILDAH", format!("buildah {}", podman.flags().join(" ")).into())
}

#[test]
#[ignore = "needs root, podman, buildah, runc and strip"]
fn an_image_holds_all_it_needs_and_tells_its_health() {
    runs_in_an_image(usher());
}

#[test]
#[ignore = "needs root, podman, buildah, runc, strip, and a statically linked build in USHER_STATIC"]
fn an_image_of_a_static_program_holds_all_it_needs() {
    runs_in_an_image(&static_build());
}

fn runs_in_an_image(program: &Path) {
    let folder = TempDir::new().unwrap();
    let podman = Podman::new(folder.path());
    package("image", &[&stripped(program, folder.path())], &[buildah(&podman)]);
    podman.start("agent", &["usher", "agent", "-server", "-bootstrap-expect=1", "-data-dir=/usher/data"]);
    eventually("it says that it is healthy", || {
        let asked = podman.ask(&["healthcheck", "run", "agent"]);
        if asked.code == 0 { Ok(()) } else { Err(podman.ask(&["logs", "agent"]).err()) }
    });
    eventually("it takes in a key", || {
        let asked = podman.ask(&["exec", "agent", "/usr/bin/usher", "kv", "put", "a", "b"]);
        if asked.code == 0 { Ok(()) } else { Err(asked.err()) }
    });
    // Stored data is in the container's volume.
    podman.run(&["restart", "--time", "10", "agent"]);
    eventually("the key is there again", || {
        let asked = podman.ask(&["exec", "agent", "/usr/bin/usher", "kv", "get", "a"]);
        if asked.out().trim() == "b" { Ok(()) } else { Err(asked.err()) }
    });
}

/// A statically linked program must not use the sources of names that a host has: their modules would crash it.
#[test]
#[ignore = "needs root, podman, buildah, runc, strip, and a statically linked build in USHER_STATIC"]
fn an_image_finds_names_without_the_sources_of_its_host() {
    let folder = TempDir::new().unwrap();
    let podman = Podman::new(folder.path());
    package("image", &[&stripped(&static_build(), folder.path())], &[buildah(&podman)]);
    let sources = folder.path().join("nsswitch.conf");
    fs::write(&sources, "hosts: another-source\n").unwrap();
    let volume = format!("--volume={}:/etc/nsswitch.conf", sources.display());
    let members = ["usher", "members", "-http-addr=server.example:1"];
    podman.start("client", &[&[volume.as_str(), "--add-host=server.example:127.0.0.1"], &members[..]].concat());
    podman.run(&["wait", "client"]);
    let output = podman.ask(&["logs", "client"]).err();
    assert!(output.contains("refused"), "{output}");
}

/// Boots a copy of this host that has the package as `/usher.deb`.
fn boot_host(podman: &Podman<'_>, folder: &Path) {
    assert!(Path::new(SYSTEMD).exists(), "this test needs {SYSTEMD}");
    let packages = folder.join("packages");
    package("deb", &[&stripped(usher(), folder), &packages], &[]);
    let built = packages.read_dir().unwrap().next().unwrap().unwrap().path();
    podman.start("host", &BOOTED_HOST);
    podman.run(&["cp", &built.display().to_string(), "host:/usher.deb"]);
    // As in `ON_A_COPY`.
    podman.run(&["exec", "host", "rm", "-f", "/var/lib/man-db/auto-update"]);
    eventually("systemd runs", || {
        let asked = podman.ask(&["exec", "host", "systemctl", "is-system-running"]);
        if asked.code == 0 { Ok(()) } else { Err(asked.out()) }
    });
}

/// Runs a script on the booted host. Returns its output and its errors.
fn run_on_host(podman: &Podman<'_>, script: &str) -> (String, String) {
    let mut command = podman.command("podman");
    command.args(["exec", "host", "bash", "-euc", script]);
    let ended = run(&mut command, &patient()).unwrap();
    let (out, errors) = (ended.out(), ended.err());
    assert_eq!(ended.code, 0, "{out}{errors}");
    (out, errors)
}

#[test]
#[ignore = "needs root, podman, runc, dpkg-deb, strip, systemd and dig"]
fn an_upgrade_leaves_no_dns_query_unanswered() {
    let folder = TempDir::new().unwrap();
    let podman = Podman::new(folder.path());
    boot_host(&podman, folder.path());
    let (out, errors) = run_on_host(&podman, UPGRADE);
    assert_eq!(out, "answers: 10.0.0.1\nthe port is free\n", "{errors}");
    let (out, errors) = run_on_host(&podman, CLIENT_UPGRADE);
    assert_eq!(out, "answers: 100 10.0.0.2\n", "{errors}");
}

#[test]
#[ignore = "needs root, podman, runc, dpkg-deb, strip, systemd and dig"]
fn a_secured_agent_runs_under_systemd_as_the_manual_says() {
    let folder = TempDir::new().unwrap();
    let podman = Podman::new(folder.path());
    boot_host(&podman, folder.path());
    let manual = fs::read_to_string(workspace().join("docs/security.md")).unwrap();
    let section = manual.split("\n## ").find(|section| section.starts_with("Under systemd")).unwrap();
    // The examples are indented. In order these are a server's settings, one more line, a client's settings, and commands.
    let examples: Vec<String> = section
        .split("\n\n")
        .filter(|part| part.starts_with("    "))
        .map(|part| part.lines().map(|line| format!("{}\n", line.trim_start())).collect())
        .collect();
    let [_, _, client, commands] = &examples[..] else { panic!("{examples:#?}") };
    for (name, text) in [("usher.hcl", client), ("commands", commands)] {
        fs::write(folder.path().join(name), text).unwrap();
        podman.run(&["cp", &folder.path().join(name).display().to_string(), &format!("host:/{name}")]);
    }
    let (out, errors) = run_on_host(&podman, SECURED);
    assert_eq!(out, "runs as usher\nrefused without a token\nneeds no ticket again\n", "{errors}");
}

#[test]
#[ignore = "needs root, podman, buildah, runc, dpkg-deb and strip"]
fn a_release_has_all_files_with_their_checksums() {
    let folder = TempDir::new().unwrap();
    let podman = Podman::new(folder.path());
    let tools = folder.path().join("tools");
    fs::create_dir(&tools).unwrap();
    write_script(&tools.join("cargo-cyclonedx"), LISTS_NO_LIBRARIES);
    // An installed one is used.
    let path = env::join_paths(env::split_paths(&env::var_os("PATH").unwrap()).chain([tools])).unwrap();
    let files = folder.path().join("release");
    // As in a source archive, or in a checkout of another user: git finds no history.
    let environment = [buildah(&podman), ("PATH", path), ("GIT_DIR", folder.path().join("none").into())];
    package("release", &[&files, &stripped(usher(), folder.path())], &environment);

    let mut script = Command::new("sh");
    script
        .current_dir(&files)
        .args(["-euc", "sha256sum --check SHA256SUMS; tar -xzf usher_*.tar.gz; usher_*/usher version"]);
    let ended = run(&mut script, &patient()).unwrap();
    let out = ended.out();
    assert_eq!(ended.code, 0, "{out}{}", ended.err());
    let version = out.lines().find_map(|line| line.strip_prefix("Usher v")).unwrap();
    let architecture = run(Command::new("dpkg").arg("--print-architecture"), &patient()).unwrap().out();
    let architecture = architecture.trim();
    let image = format!("usher_{version}_image_{architecture}.tar");
    for file in [
        &format!("usher_{version}_linux_{architecture}.tar.gz"),
        &format!("usher_{version}_{architecture}.deb"),
        &format!("usher_{version}.cdx.json"),
        &image,
    ] {
        assert!(out.contains(&format!("{file}: OK")), "{file}: {out}");
    }
    podman.run(&["load", "--input", &files.join(image).display().to_string()]);
    podman.run(&["image", "exists", &format!("usher:{version}")]);
}
