//! The recipes of `docs/databases.md`, with real databases. Each member has its own loopback address.

use std::fs;

use usher_tests::{
    code_blocks::of_section,
    programs::{find_program, python_package},
};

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
        // Peers have to connect from a registered address.
        sandbox.run(&format!("ip route add local 127.0.{network}.0/24 dev lo src 127.0.{network}.1 table local"));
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
#[ignore = "needs root, mongod in USHER_DATABASES, and pymongo in USHER_PYTHON"]
fn mongodb_is_found_by_the_name_of_its_service_also_after_a_move() {
    let programs = std::env::var("USHER_DATABASES").expect("this test needs USHER_DATABASES of .ci/environment");
    let [start, initiate, uri] = recipe("MongoDB");
    let sandbox = start_agent();
    // On one host, members that start together would compete for one socket in /tmp.
    let start = format!("{} --nounixsocket", start.trim_end());
    let start = format!("PATH={programs}/mongodb/bin:$PATH\n{}", in_background(&start));
    let start_in = |network| {
        (1..=3).for_each(|number| _ = sandbox.run(&as_member("m", network, number, &start)));
        sandbox.wait_for(&format!("dig +short orders.service.consul | grep -c ^127.0.{network}"), "3");
    };
    let python = |file: &str, code: &str| {
        fs::write(sandbox.path().join(file), code).unwrap();
        format!("PYTHONPATH={} python3 $WORK/{file}", python_package("pymongo").display())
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

/// Each broker needs a network of its own, because Erlang's port mapper takes a fixed port on the loopback address.
const BROKER_NETWORKS: &str = "
mount -t tmpfs none /run
ip link add lan type bridge && ip address add 10.9.0.254/24 dev lan && ip link set lan up
for number in 1 2 3; do
  ip netns add mq$number
  ip link add mq$number master lan up type veth peer eth0 netns mq$number
  ip netns exec mq$number sh -ec \"ip address add 10.9.0.$number/24 dev eth0; ip link set eth0 up; ip link set lo up\"
done
echo 'nameserver 10.9.0.254' >/etc/resolv.conf
";

#[test]
#[ignore = "needs root, and RabbitMQ in USHER_DATABASES"]
fn rabbitmq_forms_one_cluster_by_reverse_names() {
    let programs = std::env::var("USHER_DATABASES").expect("this test needs USHER_DATABASES of .ci/environment");
    let [register, start] = recipe("RabbitMQ");
    let sandbox = EngineSandbox::start("network", &[]);
    sandbox.run(BROKER_NETWORKS);
    sandbox.run("cd $WORK; usher agent -dev -client=0.0.0.0 -dns-port=53 &>usher.log &");
    sandbox.wait_for("usher catalog services", "consul");
    sandbox.run("cd $WORK; echo one-cookie >.erlang.cookie; chmod 600 .erlang.cookie");
    fs::write(sandbox.path().join("start"), start).unwrap();
    let as_broker = |number: u8, script: &str| {
        format!(
            "cd $WORK; export NAME=mq{number} ADDRESS=10.9.0.{number} PATH={programs}/rabbitmq/bin:$PATH LANG=C.UTF-8
             export RABBITMQ_MNESIA_BASE=$WORK/data RABBITMQ_LOG_BASE=$WORK/logs RABBITMQ_ENABLED_PLUGINS_FILE=$WORK/plugins
             {script}"
        )
    };
    (1..=3).for_each(|number| _ = sandbox.run(&as_broker(number, &register)));
    (1..=3).for_each(|number| _ = sandbox.run(&as_broker(number, &in_background("ip netns exec $NAME bash start"))));
    sandbox.wait_for("dig +short mq.service.consul | wc -l", "3");
    let members = "ip netns exec $NAME rabbitmqctl --longnames --node rabbit@$NAME.mq.instance.consul cluster_status \
        --formatter json | jq -r '.running_nodes | sort | join(\" \")'";
    let expected = [1, 2, 3].map(|number| format!("rabbit@mq{number}.mq.instance.consul")).join(" ");
    sandbox.wait_for(&as_broker(1, members), &expected);
}
