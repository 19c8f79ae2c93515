//! `usher dns check` leads to a name that programs resolve: its commands are run as it prints them, in namespaces with their
//! own network and `/etc`.

use usher_tests::{
    binary::usher,
    command::{RunOptions, run},
    environment::clean_command,
    programs::{find_program, require_root},
};

/// Sets up the host, and defines `start` for an agent with the service `web`, and `follow`, which runs the advised commands.
const HOST: &str = r#"
cd "$1"; PATH=$PWD/bin:$PATH; mkdir bin etc; ln -s "$2" bin/usher
trap 'kill $agent ${resolved:-}' EXIT
ip link set lo up
# Resolvers take a host with nothing but a loopback address for offline.
ip link add one type veth peer name two; ip address add 198.51.100.1/32 dev one; ip link set one up; ip link set two up
cp /etc/passwd /etc/group etc; echo 'hosts: files dns' >etc/nsswitch.conf; mount --bind etc /etc
sudo() { "$@"; }
start() {
    "$@" -node=n >agent.log 2>&1 & agent=$!
    until usher services register -name=web -port=3000 2>/dev/null | grep -q Registered; do sleep 0.05; done
}
follow() {
    code=0; usher dns check web >advice || code=$?
    cat advice; test $code = 2
    ! getent ahostsv4 web.service.consul || exit 1
    sed -n 's/^ \{13\}//p' advice >commands
    if again=$(grep ' agent -dev' commands); then
        kill $agent; wait $agent || true
        eval "start ${again#sudo }"
    fi
    eval "$(grep -v ' agent -dev' commands)"
}
"#;

fn leads_to_the_name(script: &str) {
    require_root();
    let directory = tempfile::tempdir().unwrap();
    let script = format!("{HOST}{script}\nfollow\nusher dns check web\ngetent ahostsv4 web.service.consul");
    let mut command = clean_command(find_program("unshare"));
    command.args(["-nm", "sh", "-euc", &script, "sh"]).arg(directory.path()).arg(usher());
    let ended = run(&mut command, &RunOptions::default()).unwrap();
    assert_eq!(ended.code, 0, "{}\n{}", ended.out(), ended.err());
    assert!(ended.out().contains("curl http://web.service.consul:3000/"), "{}", ended.out());
}

#[test]
#[ignore = "needs root, unshare, ip and getent"]
fn with_a_plain_resolv_conf() {
    leads_to_the_name("echo 'nameserver 192.0.2.1' >/etc/resolv.conf; start usher agent -dev");
}

#[test]
#[ignore = "needs root, systemd-resolved, unshare, ip and getent"]
fn with_systemd_resolved() {
    let resolved = find_program("systemd-resolved");
    leads_to_the_name(&format!(
        r#"
        echo 'nameserver 127.0.0.53' >/etc/resolv.conf
        echo 'systemd-resolve:x:65534:65534::/:/bin/false' >>/etc/passwd
        mount -t tmpfs tmpfs /run; mkdir /run/systemd /etc/systemd
        printf '[Resolve]\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n' >/etc/systemd/resolved.conf
        systemctl() {{
            if [ -n "${{resolved:-}}" ]; then kill $resolved; wait $resolved || true; fi
            '{}' >resolved.log 2>&1 & resolved=$!
            until grep -q ' 3500007F:0035 ' /proc/net/udp; do sleep 0.05; done
        }}
        systemctl; start usher agent -dev"#,
        resolved.display()
    ));
}
