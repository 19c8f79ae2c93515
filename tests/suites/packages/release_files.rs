//! The files of a release: a container image, archives, and all files together with their licenses.

use std::{env, fs, path::Path};

use serde_json::{Value, json};
use tempfile::TempDir;
use usher_tests::{
    binary::usher, environment::clean_command, podman::Podman, poll::eventually, process::write_script,
    programs::find_program, workspace,
};

use super::scripts::{buildah, output_of, package, static_build, stripped};

/// Writes a list where and as the real tool does. Installing that one takes minutes.
const LISTS_A_LIBRARY: &str = r#"#!/bin/sh
for manifest; do :; done
cat >"${manifest%Cargo.toml}usher.cdx.json" <<END
{"bomFormat": "CycloneDX", "components": [
  {"bom-ref": "registry+https://github.com/rust-lang/crates.io-index#foca@2.0.0", "name": "foca", "version": "2.0.0"}
]}
END
"#;

/// Unpacks the files of a release for Linux, and compares their licenses with those in the directory `$1`.
const UNPACK: &str = r#"
sha256sum --check SHA256SUMS
mkdir archive image layer
tar -xzf usher_*.tar.gz -C archive --strip-components=1
dpkg-deb --extract usher_*.deb deb
tar -xf usher_*_image_*.tar -C image
tar -xf "image/$(jq --raw-output '.[0].Layers[0]' image/manifest.json)" -C layer
for documents in archive deb/usr/share/doc/usher layer/usr/share/doc/usher; do diff -r "$1" "$documents/licenses"; done
archive/usher version
"#;

#[test]
#[ignore = "needs root, podman, buildah, runc, strip, and a statically linked build in USHER_STATIC"]
fn an_image_of_a_static_program_holds_all_it_needs() {
    let directory = TempDir::new().unwrap();
    let podman = Podman::new(directory.path());
    package("image", &[Path::new("--bare"), &stripped(&static_build(), directory.path())], &[buildah(&podman)]);
    podman.start(
        "agent",
        &["usher", "agent", "-server", "-bootstrap-expect=1", "-secure=false", "-data-dir=/usher/data"],
    );
    eventually("it says that it is healthy", || {
        let asked = podman.ask(&["healthcheck", "run", "agent"]);
        (asked.code == 0).ok_or_else(|| podman.ask(&["logs", "agent"]).err())
    });
    eventually("it takes in a key", || {
        let asked = podman.ask(&["exec", "agent", "/usr/bin/usher", "kv", "put", "a", "b"]);
        (asked.code == 0).ok_or_else(|| asked.err())
    });
    // Stored data is in the container's volume.
    podman.run(&["restart", "--time", "10", "agent"]);
    eventually("the key is there again", || {
        let asked = podman.ask(&["exec", "agent", "/usr/bin/usher", "kv", "get", "a"]);
        (asked.out().trim() == "b").ok_or_else(|| asked.err())
    });
}

/// A statically linked program must not use the sources of names that a host has: their modules would crash it.
#[test]
#[ignore = "needs root, podman, buildah, runc, strip, and a statically linked build in USHER_STATIC"]
fn an_image_finds_names_without_the_sources_of_its_host() {
    let directory = TempDir::new().unwrap();
    let podman = Podman::new(directory.path());
    package("image", &[Path::new("--bare"), &stripped(&static_build(), directory.path())], &[buildah(&podman)]);
    let sources = directory.path().join("nsswitch.conf");
    fs::write(&sources, "hosts: another-source\n").unwrap();
    let volume = format!("--volume={}:/etc/nsswitch.conf", sources.display());
    let members = ["usher", "members", "-http-addr=server.example:1"];
    podman.start("client", &[&[volume.as_str(), "--add-host=server.example:127.0.0.1"], &members[..]].concat());
    podman.run(&["wait", "client"]);
    let output = podman.ask(&["logs", "client"]).err();
    assert!(output.contains("refused"), "{output}");
}

#[test]
#[ignore = "needs root, podman, buildah, runc, dpkg-deb, strip, busybox, jq, lintian, and a static build in USHER_STATIC"]
fn a_release_has_all_files_with_their_checksums_and_licenses() {
    let directory = TempDir::new().unwrap();
    let podman = Podman::new(directory.path());
    let tools = directory.path().join("tools");
    fs::create_dir(&tools).unwrap();
    write_script(&tools.join("cargo-cyclonedx"), LISTS_A_LIBRARY);
    // An installed one is used.
    let path = env::join_paths(env::split_paths(&env::var_os("PATH").unwrap()).chain([tools])).unwrap();
    let files = directory.path().join("release");
    // As in a source archive, or in a checkout of another user: git finds no history.
    let environment = [buildah(&podman), ("PATH", path), ("GIT_DIR", directory.path().join("none").into())];
    package("release", &[&files, &stripped(&static_build(), directory.path())], &environment);

    let licenses = workspace().join("packages/licenses");
    let out = output_of(clean_command("sh").current_dir(&files).args(["-euc", UNPACK, "sh"]).arg(licenses));
    let version = out.lines().find_map(|line| line.strip_prefix("Usher v")).unwrap();
    let architecture = output_of(clean_command("dpkg").arg("--print-architecture"));
    let architecture = architecture.trim();
    let image = format!("usher_{version}_image_{architecture}.tar");
    let bare = format!("usher_{version}_bare-image_{architecture}.tar");
    let (deb, list) = (format!("usher_{version}_{architecture}.deb"), format!("usher_{version}.cdx.json"));
    for file in [&format!("usher_{version}_linux_{architecture}.tar.gz"), &deb, &list, &image, &bare] {
        assert!(out.contains(&format!("{file}: OK")), "{file}: {out}");
    }
    podman.run(&["load", "--input", &files.join(image).display().to_string()]);
    podman.run(&["image", "exists", &format!("usher:{version}")]);

    let list: Value = serde_json::from_slice(&fs::read(files.join(list)).unwrap()).unwrap();
    let libraries = list["components"].as_array().unwrap();
    assert_eq!(libraries.iter().map(|library| &library["name"]).collect::<Vec<_>>(), ["foca", "glibc"]);
    assert_eq!(libraries[0]["version"], json!("2.0.0"));

    // Rendering each manual page would double its time.
    let flags = ["--allow-root", "--fail-on=error", "--dont-check-part=documentation/manual"];
    output_of(clean_command(find_program("lintian")).args(flags).arg(files.join(deb)));
}

#[test]
#[ignore = "needs bash, tar and 7z"]
fn the_archives_for_macos_and_windows_have_their_files() {
    let directory = TempDir::new().unwrap();
    // As for a program of another system: this host runs another one.
    let program = directory.path().join("program");
    fs::write(&program, "for another system").unwrap();
    let documents = "LICENSE-APACHE LICENSE-MIT licenses/crates.txt licenses/rust.txt";
    for (system, unpack, own_files) in
        [("darwin_arm64", "tar -xzf *.tar.gz", "usher usher.plist"), ("windows_amd64", "7z x -bso0 *.zip", "usher.exe")]
    {
        let files = directory.path().join(system);
        package("archive", &[&program, Path::new(system), &files], &[("USHER", usher().into())]);
        let list = format!("{unpack}; cd usher_*_{system}; echo $(find * -type f | LC_ALL=C sort)");
        let out = output_of(clean_command("sh").current_dir(&files).args(["-euc", &list]));
        assert_eq!(out.trim(), format!("{documents} {own_files}"));
    }
}

#[test]
#[ignore = "needs bash, cargo, jq, and a registry with the crates of all systems"]
fn the_licenses_are_those_of_the_crates_in_the_programs() {
    let listed = package("list-licenses", &[], &[]);
    for text in ["\nfoca ", "\nwindows-service ", "Mozilla Public License", "AWS Libcrypto", "the fiat-crypto authors"]
    {
        assert!(listed.contains(text), "{text}");
    }
    assert!(!listed.contains("\nturmoil "), "crates of tests are not in the programs");
    let is_current = listed == fs::read_to_string(workspace().join("packages/licenses/crates.txt")).unwrap();
    assert!(is_current, "the dependencies have changed: run `packages/list-licenses >packages/licenses/crates.txt`");
}
