//! Registration of running containers, with Podman, which has Docker's API.

use std::fs;

use tempfile::TempDir;
use usher_tests::{
    agent::AgentBuilder,
    binary::usher,
    command::{RunOptions, run},
    environment::clean_command,
    podman::Podman,
    poll::eventually,
    ports::free_port,
    process::{ChildProcess, Signal},
    programs::find_program,
};

/// A program that waits, for an image that contains nothing else.
const WAITS: &str = "#include <unistd.h>\nint main(void) { for (;;) pause(); }\n";
const IMAGE: &str = "FROM scratch\nCOPY waits /waits\nEXPOSE 80\nENTRYPOINT [\"/waits\"]\n";

#[test]
#[ignore = "needs root, podman, buildah, runc and cc"]
fn containers_are_services_while_they_run() {
    let directory = TempDir::new().unwrap();
    let podman = Podman::new(directory.path());
    let image = directory.path().join("image");
    fs::create_dir(&image).unwrap();
    fs::write(image.join("waits.c"), WAITS).unwrap();
    fs::write(image.join("Containerfile"), IMAGE).unwrap();
    let mut compiler = clean_command(find_program("cc"));
    compiler.arg("-static").arg("-o").arg(image.join("waits")).arg(image.join("waits.c"));
    assert!(compiler.status().unwrap().success());
    let mut build = podman.command("buildah");
    let built =
        run(build.args(["build", "--isolation", "chroot", "--tag", "waits"]).arg(&image), &RunOptions::default());
    assert_eq!(built.as_ref().unwrap().code, 0, "{built:?}");

    let agent = AgentBuilder::dev().start();
    let socket = format!("unix://{}", directory.path().join("docker.sock").display());
    let serve = || {
        let mut service = podman.command("podman");
        ChildProcess::spawn(
            service.args(["system", "service", "--time", "0", &socket]),
            &directory.path().join("podman"),
        )
        .unwrap()
    };
    let register = || {
        let mut registrar = clean_command(usher());
        registrar.args(["registrar", "docker", "-docker", &socket, "-tag=docker"]);
        registrar.arg(format!("-http-addr=127.0.0.1:{}", agent.ports.http));
        ChildProcess::spawn(&mut registrar, &directory.path().join("registrar")).unwrap()
    };
    let start = |name: &str, port: u16, variable: &str| {
        let port = format!("{port}:80");
        podman.start(name, &["--publish", &port, "--env", variable, "waits"]);
    };
    let found = |service: &str, ports: &[u16], registrar: &ChildProcess| {
        eventually("the containers that run", || {
            let records = agent.dns_answers(&format!("{service}.service.consul SRV"));
            let mut told: Vec<u16> = records.iter().filter_map(|it| it.split(' ').nth_back(1)?.parse().ok()).collect();
            told.sort_unstable();
            (told == ports).ok_or_else(|| format!("{records:?}: {}", registrar.output()))
        });
    };

    let mut service = serve();
    let mut ports = [free_port(), free_port()];
    ports.sort_unstable();
    let [one, two] = ports;
    start("one", one, "SERVICE_NAME=shop");
    let mut registrar = register();
    found("shop", &[one], &registrar);
    start("two", two, "SERVICE_NAME=shop");
    found("shop", &[one, two], &registrar);
    assert_eq!(agent.dns_answers("docker.shop.service.consul SRV").len(), 2, "by its tag");
    podman.run(&["stop", "--time", "0", "one"]);
    found("shop", &[two], &registrar);

    // Containers that ended while the registrar was stopped are deregistered, and running ones stay.
    registrar.signal(Signal::TERM);
    assert!(registrar.wait(usher_tests::poll::MAX_WAIT).is_some_and(|status| status.success()));
    found("shop", &[two], &registrar);
    podman.run(&["stop", "--time", "0", "two"]);
    podman.run(&["start", "one"]);
    let registrar = register();
    found("shop", &[one], &registrar);

    // The registrar survives a restart of the container engine.
    service.kill();
    podman.run(&["start", "two"]);
    let _service = serve();
    found("shop", &[one, two], &registrar);

    // Podman reports no exposed ports for containers with the network of another, as in a pod, or with that of the host.
    podman.start("beside", &["--network", "container:one", "--env", "SERVICE_NAME=beside", "waits"]);
    found("beside", &[one], &registrar);
    podman.start("on-host", &["--network", "host", "--env", "SERVICE_NAME=on-host", "waits"]);
    found("on-host", &[80], &registrar);
}
