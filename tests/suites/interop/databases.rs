//! The recipes of `docs/databases.md`, with real databases. Each member has its own loopback address.

use std::fs;

use usher_tests::{code_blocks::of_section, programs::find_program};

use crate::containers::sandbox::EngineSandbox;

/// Starts an agent that is the name server of a network of its own.
fn start_agent() -> EngineSandbox {
    let sandbox = EngineSandbox::start("network", &[]);
    sandbox.run("cd $WORK; usher agent -dev -dns-port=53 &>usher.log &");
    sandbox.wait_for("usher catalog services", "consul");
    sandbox
}

/// The script as the member with this number runs it, in the network `127.0.NETWORK.0`.
fn as_member(prefix: &str, network: u8, number: u8, script: &str) -> String {
    format!("cd $WORK; NAME={prefix}{number} ADDRESS=127.0.{network}.{number}\n{script}")
}

fn in_background(script: &str) -> String {
    format!("({script}) &>>$NAME.log &")
}

fn recipe<const BLOCKS: usize>(heading: &str) -> [String; BLOCKS] {
    of_section("databases.md", heading).try_into().unwrap()
}

fn stop(sandbox: &EngineSandbox, program: &str) {
    sandbox.run(&format!("pkill -KILL -x {program}"));
    sandbox.wait_for(&format!("pgrep -c -r D,R,S -x {program} || true"), "0");
}

#[test]
#[ignore = "needs root, etcd and etcdctl"]
fn etcd_bootstraps_with_health_checks_and_survives_the_move_of_every_member() {
    let [certificate, register, start, put] = recipe("etcd with TLS");
    let sandbox = start_agent();
    let start_in = |network| {
        (1..=3).for_each(|number| _ = sandbox.run(&as_member("e", network, number, &register)));
        sandbox.wait_for(&format!("dig +short etcd.instance.consul | grep -c ^127.0.{network}"), "3");
        sandbox.wait_for("dig +short etcd.service.consul", "");
        (1..=3).for_each(|number| _ = sandbox.run(&as_member("e", network, number, &in_background(&start))));
        sandbox.wait_for("dig +short etcd.service.consul | wc -l", "3");
    };
    sandbox.run(&format!("cd $WORK; {certificate}"));
    start_in(1);
    sandbox.wait_for(&format!("cd $WORK; {put}"), "OK");
    stop(&sandbox, "etcd");
    start_in(2);
    let get = put.replace("put greeting hello", "get --print-value-only greeting");
    sandbox.wait_for(&format!("cd $WORK; {get}"), "hello");
    sandbox.wait_for(&format!("cd $WORK; {put}"), "OK");
}

#[test]
#[ignore = "needs root, and mongod and pymongo in USHER_DATABASES"]
fn mongodb_is_found_by_the_name_of_its_service_also_after_a_move() {
    let programs = std::env::var("USHER_DATABASES").expect("this test needs USHER_DATABASES of .ci/environment");
    let [start, initiate, uri] = recipe("MongoDB");
    let sandbox = start_agent();
    let start = format!("PATH={programs}/mongodb/bin:$PATH\n{}", in_background(&start));
    let start_in = |network| {
        (1..=3).for_each(|number| _ = sandbox.run(&as_member("m", network, number, &start)));
        sandbox.wait_for(&format!("dig +short orders.service.consul | grep -c ^127.0.{network}"), "3");
    };
    let python = |file: &str, code: &str| {
        fs::write(sandbox.path().join(file), code).unwrap();
        format!("PYTHONPATH={programs}/pymongo python3 $WORK/{file}")
    };
    let connect = format!("import pymongo\nclient = pymongo.MongoClient({:?}, w=3)\n", uri.trim());
    let insert = "client.shop.orders.insert_one({})\n";
    let report = "print(client.options.replica_set_name, len(client.nodes), client.shop.orders.count_documents({}))";
    let order = python("order.py", &[&connect, insert, report].concat());
    start_in(1);
    sandbox.run(&python("initiate.py", &initiate));
    sandbox.wait_for(&order, "rs0 3 1");
    stop(&sandbox, "mongod");
    start_in(2);
    sandbox.wait_for(&order, "rs0 3 2");
}

#[test]
#[ignore = "needs root and PostgreSQL"]
fn libpq_finds_the_primary_before_and_after_a_failover() {
    let [register, by_list, add_tag, by_tag] = recipe("PostgreSQL");
    let sandbox = start_agent();
    let programs = find_program("initdb").canonicalize().unwrap().with_file_name("");
    let prelude = format!("export PATH={}:$PATH PGUSER=nobody PGDATABASE=postgres\n", programs.display());
    let on = |number, script: &str| sandbox.run(&as_member("pg", 1, number, &[&prelude, script].concat()));
    let as_nobody = |command: &str| format!("cd /mnt; setpriv --reuid=nobody --regid=nogroup --clear-groups {command}");
    let start = as_nobody("pg_ctl -D $NAME -l $NAME.log -o \"-h $ADDRESS -k '' -F\" start");
    let wait_for_primary = |address| {
        for psql in [&by_list, &by_tag] {
            sandbox.wait_for(&format!("{prelude}{} -At", psql.trim_end()), address);
        }
    };
    on(2, &as_nobody("initdb -D $NAME -A trust --no-sync"));
    on(2, &start);
    on(1, &as_nobody("pg_basebackup -h 127.0.1.2 -D $NAME -R --no-sync -c fast"));
    on(1, &start);
    on(1, &register);
    on(2, &add_tag);
    wait_for_primary("127.0.1.2");

    on(2, &as_nobody("pg_ctl -D $NAME -m immediate stop"));
    on(2, &register);
    on(1, &as_nobody("pg_ctl -D $NAME promote"));
    on(1, &add_tag);
    wait_for_primary("127.0.1.1");
}
