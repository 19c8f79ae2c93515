//! The one-host Compose file with the bare image, run by Docker Compose with Podman as the engine.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command, thread};

use tempfile::TempDir;
use usher_tests::{environment::clean_command, poll::eventually, programs::find_program, workspace};

use super::{
    podman_service::{ContainerEngine, OWN_USER},
    scripts::output_of,
};

fn compose(engine: &ContainerEngine<'_>, words: &[&str]) -> Command {
    let mut command = clean_command(find_program("docker-compose"));
    command.current_dir(workspace().join("packages/compose/one-host")).args(words);
    command.env("DOCKER_HOST", format!("unix://{}", engine.socket)).env("ENGINE_SOCKET", &engine.socket);
    command.env("SAMPLE_IMAGE", "localhost/busybox").env("USHER_IMAGE", "localhost/usher");
    command
}

/// Makes the image of the sample services, which users get from a registry.
fn import_busybox(engine: &ContainerEngine<'_>, directory: &Path) {
    let programs = directory.join("busybox/bin");
    fs::create_dir_all(&programs).unwrap();
    fs::copy(find_program("busybox"), programs.join("busybox")).unwrap();
    for name in ["hostname", "httpd", "mkdir", "sh", "sleep", "tee", "wget"] {
        symlink("busybox", programs.join(name)).unwrap();
    }
    output_of(clean_command(find_program("tar")).current_dir(directory).args([
        "-cf",
        "busybox.tar",
        "-C",
        "busybox",
        ".",
    ]));
    engine.podman(&["import", &directory.join("busybox.tar").display().to_string(), "localhost/busybox"]);
}

#[test]
#[ignore = "needs root, podman, buildah, runc, strip, docker-compose, busybox and dig"]
fn containers_of_one_host_find_each_other() {
    let directory = TempDir::new().unwrap();
    let engine = &ContainerEngine::start(directory.path());
    import_busybox(engine, directory.path());
    thread::scope(|scope| {
        // It waits for the agent's health.
        let up = scope.spawn(|| output_of(&mut compose(engine, &["up", "--detach"])));
        eventually("the services are started", || {
            let health = engine.check_health("usher-one-host-usher-1");
            up.is_finished().ok_or(health)
        });
    });
    let fetch = |from: &str, url: &str| {
        let page = engine.try_podman(&["exec", &format!("usher-one-host-{from}-1"), "wget", "-q", "-O-", url]);
        page.and_then(|page| page.starts_with("Hello from ").ok_or(page))
            .map_err(|error| error + &engine.log("usher-one-host-registrar-1"))
    };
    // The visitor serves what it has fetched from web.
    eventually("each finds the other", || fetch("web", "http://visitor.service.consul/"));
    for container in ["usher-one-host-usher-1", "usher-one-host-registrar-1"] {
        assert_eq!(engine.privileges(container), OWN_USER, "{container}");
        eventually("it is healthy", || engine.check_health(container));
    }

    let addresses_of_web = |expected: usize| {
        let answer = engine.on_host(&["dig", "@127.0.0.1", "-p8600", "+short", "web.service.consul"])?;
        (answer.lines().count() == expected).ok_or(answer)
    };
    eventually("the host gets the answer, too", || addresses_of_web(1));
    output_of(&mut compose(engine, &["stop", "web"]));
    eventually("a stopped container is gone", || addresses_of_web(0));
}
