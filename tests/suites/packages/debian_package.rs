//! The Debian package: installed, run, upgraded and removed on copies of this system, with and without systemd.

use std::{fs, path::Path};

use tempfile::{NamedTempFile, TempDir};
use usher_tests::{
    binary::other_build,
    code_blocks,
    command::run,
    environment::clean_command,
    podman::Podman,
    poll::eventually,
    programs::{find_program, require_root},
};

use super::scripts::{PACKAGE, build_package, long_timeout, output_of};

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

/// Typical use of the package. systemd does not run there, so the script takes the command, user and directory from the
/// unit.
const AS_A_USER_DOES: &str = r#"
dpkg --install /usher.deb
unit=/lib/systemd/system/usher.service
if type systemd-analyze >/dev/null; then systemd-analyze verify "$unit"; fi
said() { sed -n "s/^$1=//p" "$unit"; }
install --directory --mode="$(said StateDirectoryMode)" --owner="$(said User)" "/var/lib/$(said StateDirectory)"
printf 'server = true\nbootstrap_expect = 1\nsecure = false\n' >/etc/usher.d/server.hcl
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

/// Installations and upgrades on a host that its administrator has changed. Prints the groups of user and directory.
const ON_A_CHANGED_HOST: &str = r#"
install() { dpkg --install /usher.deb >/dev/null; }
groupadd --system usher
install
echo "with a group: $(id --name --groups usher)"

userdel usher
useradd --system --gid nogroup usher
rm /etc/usher.d/usher.hcl
dpkg-statoverride --update --add root adm 755 /etc/usher.d
install
echo "with a user: $(id --name --groups usher); the directory is of $(stat --format=%G /etc/usher.d)"
test ! -e /etc/usher.d/usher.hcl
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

/// Follows `CLIENT_UPGRADE`: an upgrade and a removal under a policy that forbids to touch services, then one without it.
const UNDER_A_POLICY: &str = r#"
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
before=$(systemctl show --property=MainPID usher)
dpkg --install /usher.deb >/dev/null
dpkg --remove usher >/dev/null
[ "$before" = "$(systemctl show --property=MainPID usher)" ]
echo "the agent was left alone"

rm /usr/sbin/policy-rc.d
dpkg --install /usher.deb >/dev/null
dpkg --purge usher >/dev/null
systemctl is-active usher || true
find /etc/systemd -name usher.service
"#;

/// The release before, `/before.deb`, creates an open cluster, and the upgrade asks no question.
const OPEN_UPGRADE: &str = r#"
dpkg --install /before.deb >/dev/null
printf 'server = true\nbootstrap_expect = 1\nadvertise_addr = "127.0.0.1"\nclient_addr = "0.0.0.0"\n' >>/etc/usher.d/usher.hcl
systemctl enable --now usher
until usher kv put a kept &>/dev/null; do sleep 0.1; done
for package in usher before usher; do
  dpkg --install "/$package.deb" </dev/null >/dev/null
  until usher kv get a 2>/dev/null; do sleep 0.1; done
done
usher status | grep --only-matching 'The cluster is open'
"#;

/// Runs the agent with `/example-*.hcl`, whose settings need directories and privileges from the unit.
const WITH_EXAMPLES: &str = r#"
dpkg --install /usher.deb >/dev/null
printf 'server = true\nbootstrap_expect = 1\nbind_addr = "127.0.0.1"\nports { dns = 53 }\n' >/etc/usher.d/server.hcl
cp /example-*.hcl /etc/usher.d
systemctl start usher || { journalctl --unit=usher; exit 1; }
echo "ports:" $(ss --no-header --listening --udp --tcp --numeric 'sport < :1024' | grep -oE ':[0-9]+ ' | sort --unique)
until usher kv put a b &>/dev/null; do sleep 0.1; done
until grep --quiet /v1/kv/a /var/log/usher/audit.json; do sleep 0.1; done

echo 'service { name = "reloaded" }' >/etc/usher.d/service.hcl
systemctl reload usher
until usher catalog services | grep --quiet reloaded; do sleep 0.1; done

# A link keeps the number of the file from being used again.
ln /run/usher/search.sock /run/before.sock
systemctl restart usher
[ /run/usher/search.sock -ef /run/before.sock ]
echo "the socket is the same"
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

/// Runs a script on a copy of this system that has the package as `/usher.deb`, and returns its output.
fn run_on_a_copy(script: &str) -> String {
    require_root();
    let built = NamedTempFile::new().unwrap();
    fs::write(&built, &*PACKAGE).unwrap();
    let mut copy = clean_command(find_program("unshare"));
    output_of(copy.args(["--mount", "--net", "sh", "-c", ON_A_COPY, "sh"]).arg(built.path()).arg(script))
}

#[test]
#[ignore = "needs root, dpkg-deb, strip, unshare and ip"]
fn a_debian_package_is_installed_run_and_removed() {
    let out = run_on_a_copy(AS_A_USER_DOES);
    for line in ["works", "ended with 1", "completed: -wan", "starts the agent", "stays in /var/lib/usher"] {
        assert!(out.contains(line), "{line}: {out}");
    }
}

#[test]
#[ignore = "needs root, dpkg-deb, strip, unshare and ip"]
fn the_package_respects_what_an_administrator_has_changed() {
    let out = run_on_a_copy(ON_A_CHANGED_HOST);
    assert_eq!(out, "with a group: usher\nwith a user: nogroup usher; the directory is of adm\n");
}

#[test]
#[ignore = "needs Debian 12 on x86-64, dpkg-deb and strip"]
#[cfg(target_arch = "x86_64")]
fn the_package_installs_with_the_glibc_of_rhel_9_and_ubuntu_22() {
    let package = NamedTempFile::new().unwrap();
    fs::write(&package, &*PACKAGE).unwrap();
    let depends = output_of(clean_command(find_program("dpkg-deb")).arg("--field").arg(package.path()).arg("Depends"));
    assert!(depends.starts_with("libc6 (>= 2.34)"), "{depends}");
}

/// Boots a copy of this host that has the package as `/usher.deb`.
fn boot_host(podman: &Podman<'_>, directory: &Path) {
    assert!(Path::new(SYSTEMD).exists(), "this test needs {SYSTEMD}");
    podman.start("host", &BOOTED_HOST);
    copy_to_host(podman, directory, "usher.deb", &PACKAGE);
    // The first as in `ON_A_COPY`. With the second, images of containers keep packages from restarting services.
    podman.run(&["exec", "host", "rm", "-f", "/var/lib/man-db/auto-update", "/usr/sbin/policy-rc.d"]);
    eventually("systemd runs", || {
        let asked = podman.ask(&["exec", "host", "systemctl", "is-system-running"]);
        (asked.code == 0).ok_or_else(|| asked.out())
    });
}

/// Creates a file in the root directory of the booted host, by way of `directory`.
fn copy_to_host(podman: &Podman<'_>, directory: &Path, name: &str, content: &[u8]) {
    fs::write(directory.join(name), content).unwrap();
    podman.run(&["cp", &directory.join(name).display().to_string(), &format!("host:/{name}")]);
}

/// Runs a script on the booted host. Returns its output and its errors.
fn run_on_host(podman: &Podman<'_>, script: &str) -> (String, String) {
    let mut command = podman.command("podman");
    command.args(["exec", "host", "bash", "-euc", script]);
    let ended = run(&mut command, &long_timeout()).unwrap();
    let (out, errors) = (ended.out(), ended.err());
    assert_eq!(ended.code, 0, "{out}{errors}");
    (out, errors)
}

#[test]
#[ignore = "needs root, podman, runc, dpkg-deb, strip, systemd and dig"]
fn an_upgrade_leaves_no_dns_query_unanswered_and_obeys_the_policy() {
    let directory = TempDir::new().unwrap();
    let podman = Podman::new(directory.path());
    boot_host(&podman, directory.path());
    let (out, errors) = run_on_host(&podman, UPGRADE);
    assert_eq!(out, "answers: 10.0.0.1\nthe port is free\n", "{errors}");
    let (out, errors) = run_on_host(&podman, CLIENT_UPGRADE);
    assert_eq!(out, "answers: 100 10.0.0.2\n", "{errors}");
    let (out, errors) = run_on_host(&podman, UNDER_A_POLICY);
    assert_eq!(out, "the agent was left alone\ninactive\n", "{errors}");
}

#[test]
#[ignore = "needs root, podman, runc, dpkg-deb, strip, systemd, and the release before in USHER_BEFORE"]
fn an_open_cluster_runs_after_an_unattended_upgrade() {
    let directory = TempDir::new().unwrap();
    let podman = Podman::new(directory.path());
    boot_host(&podman, directory.path());
    copy_to_host(&podman, directory.path(), "before.deb", &build_package(&other_build("USHER_BEFORE")));
    let (out, errors) = run_on_host(&podman, OPEN_UPGRADE);
    assert_eq!(out, "kept\nkept\nkept\nThe cluster is open\n", "{errors}");
}

#[test]
#[ignore = "needs root, podman, runc, dpkg-deb, strip, systemd and dig"]
fn a_secured_agent_runs_under_systemd_as_the_manual_says() {
    let directory = TempDir::new().unwrap();
    let podman = Podman::new(directory.path());
    boot_host(&podman, directory.path());
    // In order these are a server's settings, one more line, a client's settings, commands, and the check of the result.
    let examples = code_blocks::of_section("cluster.md", "Configure and start the agents");
    let [_, _, client, commands, _] = &examples[..] else { panic!("{examples:#?}") };
    for (name, text) in [("usher.hcl", client), ("commands", commands)] {
        copy_to_host(&podman, directory.path(), name, text.as_bytes());
    }
    let (out, errors) = run_on_host(&podman, SECURED);
    assert_eq!(out, "runs as usher\nrefused without a token\nneeds no ticket again\n", "{errors}");
}

#[test]
#[ignore = "needs root, podman, runc, dpkg-deb, strip, systemd and ss"]
fn the_examples_of_the_manual_run_under_the_unit() {
    let directory = TempDir::new().unwrap();
    let podman = Podman::new(directory.path());
    boot_host(&podman, directory.path());
    let examples = ["forward.md", "access-control.md"].map(code_blocks::of_page).concat();
    for (number, text) in ["/run/usher/", "udp://127.0.0.1:514", "[::]:443", "/var/log/usher/"].iter().enumerate() {
        let example = &examples.iter().find(|example| example.text.contains(text)).expect(text).text;
        copy_to_host(&podman, directory.path(), &format!("example-{number}.hcl"), example.as_bytes());
    }
    let (out, errors) = run_on_host(&podman, WITH_EXAMPLES);
    assert_eq!(out, "ports: :443 :514 :53 :80\nthe socket is the same\n", "{errors}");
}
