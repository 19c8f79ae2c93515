//! The image, the Compose files and the registrar on a real Docker engine.

use serde_json::json;
use usher_tests::{agent::AgentBuilder, binary::other_build};

use super::sandbox::{EngineSandbox, documented};

const SERVER: &str = "agent -server -bootstrap-expect=1 -secure=false -node=one";
/// User, group and capabilities of a process that may only listen on low ports.
const USHER_USER: &str = "8600 8600 0000000000000400";
const CONSUL_USER: &str = "100 1000 0000000000000400";

/// One test, because the engine and the image take longer than most of its steps.
#[test]
#[ignore = "needs root, Docker in USHER_ENGINES, buildah, strip, curl, jq, dig, dnsmasq, and the release before in USHER_BEFORE"]
fn the_image_and_the_compose_files_run_on_docker() {
    let docker = EngineSandbox::start("docker", &[]);
    docker.run(r#"packages/image "$WORK/usher" "docker-archive:$WORK/usher_VERSION_image_amd64.tar:usher:VERSION""#);
    let steps: [fn(&EngineSandbox); 10] = [
        the_documented_containers_start,
        consuls_conventions_apply,
        consuls_data_is_not_overwritten,
        a_volume_of_the_release_before_opens,
        restricted_containers_work,
        an_agent_without_an_api_is_healthy_and_reaps_orphans,
        a_container_with_only_ipv6_works,
        containers_of_one_host_find_each_other,
        three_servers_outlast_one,
        the_registrar_follows_the_engine,
    ];
    for step in steps {
        step(&docker);
        docker.run("docker ps --all --quiet | xargs --no-run-if-empty docker rm --force --volumes");
    }
}

fn start_healthy(docker: &EngineSandbox, name: &str, arguments: &str) {
    docker.run(&format!("docker run --detach --name {name} {arguments}"));
    docker.wait_for(&format!("docker exec {name} usher status -ready || docker logs {name}"), "");
}

/// User, group and permitted capabilities of a container's first process.
fn privileges(docker: &EngineSandbox, name: &str) -> String {
    docker.run(&format!("docker exec {name} awk '/^(Uid|Gid|CapPrm):/ {{ print $2 }}' /proc/1/status | xargs"))
}

fn the_documented_containers_start(docker: &EngineSandbox) {
    // The two agents of the page are alternatives, with the same ports.
    let commands = documented("containers.md", "The image");
    let (first, second) = commands.split_once("# The agent of a host.").unwrap();
    docker.run(&format!("cd \"$WORK\"\n{first}"));
    docker.wait_for("curl --silent http://127.0.0.1:8500/v1/catalog/datacenters | jq -c .", r#"["dc1"]"#);
    docker.wait_for("docker inspect --format '{{.State.Health.Status}}' usher-dev", "healthy");
    assert_eq!(privileges(docker, "usher-dev"), USHER_USER);
    docker.run("docker rm --force usher-dev");
    docker.run(&second.replace("10.0.0.1", "$HOST_IP:1"));
    docker.wait_for("docker exec usher-agent ls /usher/data/node-id", "/usher/data/node-id");
    assert!(docker.try_run("docker exec usher-agent usher status -ready").is_err(), "it has no server");
}

fn consuls_conventions_apply(docker: &EngineSandbox) {
    docker.run(
        r#"mkdir -m 700 "$WORK/config" "$WORK/data"
        echo '{"data_dir": "/tmp/lost", "acl": {"enabled": true, "default_policy": "deny"}}' >"$WORK/config/acl.json"
        echo '{"datacenter": "old", "retry_join": ["127.0.0.1:1"]}' >"$WORK/config/local.json""#,
    );
    let settings = r#"{"datacenter": "lab", "acl": {"tokens": {"initial_management": "root", "dns": "root"}}}"#;
    let volumes = r#"-v "$WORK/config:/consul/config" -v "$WORK/data:/consul/data""#;
    start_healthy(
        docker,
        "consul",
        &format!("{volumes} -e CONSUL_LOCAL_CONFIG='{settings}' usher {SERVER} -config-dir=/consul/config"),
    );
    assert_eq!(privileges(docker, "consul"), CONSUL_USER);
    let inside = |command: &str| format!("docker exec consul sh -c '{command}'");
    docker.wait_for(&inside("curl -s -o /dev/null -w %{http_code} -X PUT -d 1 localhost:8500/v1/kv/a"), "403");
    assert_eq!(docker.run(&inside("wget -qO- http://localhost:8500/v1/catalog/datacenters | jq -r .[]")), "lab");
    docker.run(
        r#"test -d "$WORK/data/raft"; echo '{"service": {"name": "web", "token": "root"}}' >"$WORK/config/web.json""#,
    );
    docker.run(&inside("consul reload -token=root"));
    docker.wait_for(&inside("consul catalog services -token=root | xargs"), "consul web");
    let log = docker.run("docker logs consul");
    assert!(log.contains("/consul/config") && !log.contains("127.0.0.1:1"), "{log}");
    let sources = docker.run("docker run --rm usher cat /usr/share/doc/SOURCES");
    assert!(["busybox", "curl: ", "jq: ", "libc6: glibc"].iter().all(|line| sources.contains(line)), "{sources}");
    assert!(
        docker.run("docker run --rm usher watch -help").contains("-type"),
        "a command of Usher goes before a program"
    );

    start_healthy(docker, "default", "-e CONSUL_DISABLE_PERM_MGMT= usher");
    docker.run("docker exec default consul kv put a 1");
    assert!(privileges(docker, "default").starts_with("0 0 "));
    start_healthy(docker, "uid", &format!("-e CONSUL_UID=1234 -e CONSUL_GID=1235 usher {SERVER}"));
    assert_eq!(privileges(docker, "uid"), "1234 1235 0000000000000400");
    start_healthy(docker, "by-name", "usher consul agent -dev");
}

fn consuls_data_is_not_overwritten(docker: &EngineSandbox) {
    docker.run(r#"mkdir -p "$WORK/old/raft"; echo log >"$WORK/old/raft/raft.db"; chown -R 100:1000 "$WORK/old""#);
    let refusal =
        docker.try_run(&format!(r#"docker run --rm -v "$WORK/old:/consul/data" usher {SERVER}"#)).unwrap_err();
    assert!(refusal.contains("usher snapshot restore"), "{refusal}");
    assert_eq!(docker.run(r#"cd "$WORK/old"; grep -r ."#), "raft/raft.db:log");
}

fn a_volume_of_the_release_before_opens(docker: &EngineSandbox) {
    let volume = docker.path().join("volume");
    let before = AgentBuilder::server(&volume).flag("-node=one").binary(other_build("USHER_BEFORE")).start();
    before.put_ok("/v1/kv/kept", &json!(7));
    drop(before);
    std::os::unix::fs::symlink("/usr/bin/usher", volume.join("link")).unwrap();

    let settings = json!({"server": true, "bootstrap_expect": 1, "node_name": "one", "bind_addr": "127.0.0.1", "ports": {"dns": 53}});
    start_healthy(
        docker,
        "upgraded",
        &format!(r#"-v "$WORK/volume:/usher/data" --network=host -e USHER_LOCAL_CONFIG='{settings}' usher"#),
    );
    assert_eq!(privileges(docker, "upgraded"), USHER_USER);
    docker.wait_for("docker exec upgraded usher kv get kept", "7");
    docker.wait_for("dig @127.0.0.1 +short one.node.consul", "127.0.0.1");
    assert_eq!(docker.run("docker exec upgraded stat -c %u /usr/bin/usher"), "0", "links are not followed");
}

fn restricted_containers_work(docker: &EngineSandbox) {
    let server = format!("usher {SERVER} -data-dir=/usher/data");
    start_healthy(docker, "never-root", &format!("--user=usher --cap-drop=all --read-only {server}"));
    assert_eq!(privileges(docker, "never-root"), "8600 8600 0000000000000000");

    start_healthy(docker, "stays-root", &format!("--cap-drop=all {server}"));
    let log = docker.run("docker logs stays-root");
    assert!(log.contains("This process stays root") && log.contains("SETUID"), "{log}");

    docker.run(r#"install --directory --owner=1234 --group=1235 "$WORK/owned""#);
    start_healthy(docker, "owner", &format!(r#"-v "$WORK/owned:/usher/data" {server}"#));
    assert_eq!(privileges(docker, "owner"), "1234 1235 0000000000000400", "a directory stays with its owner");
}

fn an_agent_without_an_api_is_healthy_and_reaps_orphans(docker: &EngineSandbox) {
    start_healthy(docker, "hidden", &format!("--read-only usher {SERVER} -http-port=-1"));
    let orphan = docker.run("docker exec hidden sh -c 'sleep 1 >/dev/null 2>&1 & echo $!'");
    docker.wait_for(&format!("docker exec hidden test ! -e /proc/{orphan}"), "");
}

/// Docker 26 gives each container an IPv4 address, so this one replaces its own.
fn a_container_with_only_ipv6_works(docker: &EngineSandbox) {
    let flags =
        "--cap-add=NET_ADMIN --sysctl=net.ipv6.conf.all.disable_ipv6=0 --sysctl=net.ipv6.conf.eth0.disable_ipv6=0";
    let script = format!(
        "ip -4 address flush dev eth0; ip address add fd00::5/64 dev eth0; while ip address | grep -q tentative; do sleep 0.1; done
         exec docker-entrypoint.sh {SERVER} -client 0.0.0.0"
    );
    start_healthy(docker, "ipv6", &format!("{flags} usher sh -c '{script}'"));
    docker.wait_for("docker exec ipv6 curl -gs 'http://[fd00::5]:8500/v1/status/leader'", r#""[fd00::5]:8300""#);
}

fn containers_of_one_host_find_each_other(docker: &EngineSandbox) {
    docker.run(
        "dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces --listen-address=$UPSTREAM_DNS \
         --host-record=www.example.com,192.0.2.80 --local=/#/ --pid-file=",
    );
    docker.run(&documented("containers.md", "Compose: one host"));
    let compose = |words: &str| format!("cd packages/compose/one-host; docker compose --progress=quiet {words}");
    // The visitor serves what it has fetched from web.
    docker.wait_for(&compose("exec -T web wget -qO- http://visitor.service.consul/ | cut -c-10"), "Hello from");
    docker.wait_for(&compose("exec -T web nslookup -type=a www.example.com. | grep -o 192.0.2.80"), "192.0.2.80");
    for service in ["usher", "registrar"] {
        assert_eq!(privileges(docker, &format!("usher-one-host-{service}-1")), USHER_USER, "{service}");
    }
    let refusal = docker.try_run(&compose("exec -T web wget -O- http://172.29.86.253:8500/v1/agent/self")).unwrap_err();
    assert!(refusal.contains("403"), "a container has no token: {refusal}");
    docker.run(&compose("stop web"));
    docker.wait_for("dig @127.0.0.1 -p 8600 web.service.consul +short", "");
}

fn three_servers_outlast_one(docker: &EngineSandbox) {
    // In a copy, because the commands create a file.
    docker.run(r#"cp --parents --recursive packages/compose/three-servers "$WORK""#);
    let commands = documented("containers.md", "Compose: three servers");
    // The exit code of `usher status` depends on whether the stop has been noticed.
    docker.run(&format!("cd \"$WORK\"\n{} || [ $? = 2 ]", commands.trim_end()));
    docker.wait_for("docker exec usher-three-servers-server3-1 usher kv put key 1", "Success! Data written to: key");
    docker.wait_for("curl --silent -o /dev/null -w %{http_code} -X PUT -d 2 http://127.0.0.1:8520/v1/kv/key", "403");
}

fn the_registrar_follows_the_engine(docker: &EngineSandbox) {
    let addresses = |service: &str| format!("dig @127.0.0.1 -p 8600 {service}.service.consul +short");
    docker.run(
        r#"usher agent -server -bootstrap-expect=1 -bind=127.0.0.1 -data-dir="$WORK/host" &>"$WORK/agent.log" &
        usher registrar docker -ip=192.0.2.1 &>"$WORK/registrar.log" &
        docker run -d -p 80 -l SERVICE_NAME=refused -l SERVICE_CHECK_SCRIPT=true busybox sleep inf
        docker run -d -p 80 -l SERVICE_NAME=web --restart always --stop-timeout 0 busybox sleep inf"#,
    );
    docker.wait_for(&addresses("web"), "192.0.2.1");
    docker.wait_for(r#"grep -c 'the agent refused' "$WORK/registrar.log""#, "1");
    // As process 1, `sleep` ignores SIGTERM.
    let health = "usher services list slow -format=json | jq -r '.Instances[].Health'";
    docker.run("docker run -d -p 80 -l SERVICE_NAME=slow --name slow busybox sleep inf");
    docker.wait_for(health, "passing");
    docker.run("docker stop -t 3600 slow &>/dev/null &");
    docker.wait_for(health, "draining");
    docker.run("docker kill slow");
    // The registrar is frozen, as if it had stopped with the engine.
    docker.run("pkill -STOP -f '^usher registrar'; docker ps --quiet --filter label=SERVICE_NAME=refused | xargs docker kill; docker-engine stop");
    docker.wait_for(&addresses("web"), "");
    docker.run("pkill -CONT -f '^usher registrar'; docker-engine start");
    docker.wait_for(&addresses("web"), "192.0.2.1");
}
