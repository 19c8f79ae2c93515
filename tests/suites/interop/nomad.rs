//! The examples of `docs/nomad.md` in a secured cluster, with Traefik before the job.

use std::fs;

use usher_tests::code_blocks::of_section;

use crate::containers::sandbox::EngineSandbox;

/// Keeps Nomad away from the host's container engine, and from the metadata servers of clouds.
const ISOLATION: &str = r#"
disable_update_check = true
client {
  cpu_total_compute = 1000
  options {
    "driver.allowlist"     = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce"
  }
}
"#;

const START_AGENT: &str = "usher agent -secure -server -bootstrap -bind=127.0.0.1 -data-dir=data &>>agent.log &";

/// Without root, Nomad leaves the host's cgroups alone.
const START_NOMAD: &str = r#"
cp "$(command -v nomad)" /mnt/nomad
cp nomad.hcl /mnt
TMPDIR=/mnt CONSUL_HTTP_TOKEN=$(cat nomad-token) setpriv --reuid=nobody --regid=nogroup --clear-groups \
    /mnt/nomad agent -dev -log-level=info -config=/mnt/nomad.hcl &>nomad.log &
"#;

const GET_PAGE: &str = "curl --silent --header 'Host: shop' 127.0.0.1:8000";
const COUNT_RECORDS: &str = "dig @127.0.0.1 -p 8600 +short shop.service.consul SRV | wc -l";
const FIRST_ALLOCATION: &str =
    r#"nomad job allocs -json shop | jq -r '.[] | select(.ClientStatus == "running" and .Name == "shop.shop[0]").ID'"#;
const ALLOCATED_PORT: &str = "jq .AllocatedResources.Shared.Ports[0].Value";
const FIRST_PORT: &str = "dig @127.0.0.1 -p 8600 +short member-0.shop.instance.consul SRV | cut -d ' ' -f 3";
const COUNT_LOGINS: &str = "usher acl token list -format=json | jq 'map(select(.AuthMethod | length > 0)) | length'";

#[test]
#[ignore = "needs root, nomad and traefik"]
fn a_job_with_workload_identities_keeps_its_names_and_runs_through_a_restart_of_the_agent() {
    let sandbox = EngineSandbox::start("network", &[]);
    let as_admin = |script: &str| format!("cd $WORK; export CONSUL_HTTP_TOKEN=$(cat data/secure/token)\n{script}");
    let run = |script: &str| sandbox.run(&as_admin(script));
    let wait_for = |script: &str, expected| sandbox.wait_for(&as_admin(script), expected);
    let write = |file, text: String| fs::write(sandbox.path().join(file), text).unwrap();
    let [token, settings, auth_method] =
        of_section("nomad.md", "Set up ACLs and workload identities").try_into().unwrap();
    let [job, submission] = of_section("nomad.md", "Run a job").try_into().unwrap();
    let [traefik, traefik_with_acls] = of_section("load-balancers.md", "Traefik").try_into().unwrap();
    write("nomad.hcl", settings + ISOLATION);
    let [label] = of_section("databases.md", "A Nomad job").try_into().unwrap();
    write("shop.nomad.hcl", job.replace("service {\n", &format!("service {{\n{label}")));
    write("traefik.yml", traefik + "global: {checkNewVersion: false}");

    run(START_AGENT);
    wait_for("usher catalog services", "consul");
    run(&token);
    run(START_NOMAD);
    run(&format!("({traefik_with_acls}) &>traefik.log &"));
    wait_for("nomad node status -json | jq -r .[].Status", "ready");
    wait_for("curl --silent 127.0.0.1:4646/.well-known/jwks.json | jq '.keys | length'", "1");
    run(&auth_method);
    run(&submission);
    wait_for(GET_PAGE, "hello from 2");
    wait_for(COUNT_RECORDS, "2");
    assert_eq!(run(COUNT_LOGINS), "4", "each service and each task has its own token");

    let first = run(FIRST_ALLOCATION);
    run(&format!("nomad alloc stop -detach {first}"));
    wait_for(&format!("id=$({FIRST_ALLOCATION}); [[ $id && $id != {first} ]]"), "");
    wait_for(
        &format!("[[ $(nomad alloc status -json $({FIRST_ALLOCATION}) | {ALLOCATED_PORT}) == $({FIRST_PORT}) ]]"),
        "",
    );
    wait_for(COUNT_RECORDS, "2");
    wait_for(COUNT_LOGINS, "4");

    run(&format!("pkill -KILL -x usher; flock data/lock true; {START_AGENT}"));
    wait_for("usher kv put shop/greeting welcome >/dev/null", "");
    run("pkill -STOP --oldest -x python3");
    wait_for(COUNT_RECORDS, "1");
    wait_for(&format!("{GET_PAGE} --max-time 5"), "welcome from 1");

    run("pkill -CONT -x python3; nomad job stop -detach shop");
    wait_for(COUNT_RECORDS, "0");
    wait_for(COUNT_LOGINS, "0");
}
