//! The gate lints the scripts that are added to the checkout, and no others.

use std::{
    env,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use usher_tests::{
    command::{Finished, RunOptions, run},
    environment::{clean_command, run_in},
    programs::find_program,
    workspace,
};

/// A name, a text without mistakes, and a line that adds one.
const SCRIPTS: [(&str, &str, &str); 8] = [
    ("tool", "#!/usr/bin/env bash\n", "echo $1\n"),
    ("small", "#!/bin/dash\n", "echo $1\n"),
    ("two words.bash", "", "echo $1\n"),
    ("sourced", "# Variables.\n# shellcheck shell=bash\n", "echo $1\n"),
    ("report", "#!/usr/bin/env python3\n", "print(undefined)\n"),
    ("größe.py", "print()\n", "print(undefined)\n"),
    ("alone.go", "package main\nfunc main() {}\n", "func f(x int) { x = x }\n"),
    ("module/part.go", "package main\nfunc g() { main() }\n", "func f(x int) { x = x }\n"),
];

fn run_at(directory: &Path, program: impl AsRef<Path>, arguments: &[&str]) -> Finished {
    let mut command = clean_command(program.as_ref());
    run_in(&mut command, directory).args(arguments);
    let variable = |name| env::var(name).expect("this test needs the variables of .ci/environment");
    command.env("USHER_CACHE", variable("USHER_CACHE")).env("GOCACHE", variable("USHER_GO_CACHE"));
    run(&mut command, &RunOptions::default()).unwrap()
}

#[test]
#[ignore = "needs bash, git, shellcheck, go, and ruff in USHER_PYTHON"]
fn a_mistake_fails_only_in_a_new_script() {
    let checkout = tempfile::tempdir().unwrap();
    let git = |arguments: &[&str]| {
        let ended = run_at(checkout.path(), find_program("git"), arguments);
        assert_eq!(ended.code, 0, "{}", ended.err());
    };
    let write = |name: &str, text: &str| {
        let path = checkout.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, Permissions::from_mode(if text.starts_with("#!") { 0o755 } else { 0o644 })).unwrap();
    };
    let lint = || run_at(checkout.path(), workspace().join(".ci/lint-scripts"), &["HEAD"]);

    fs::create_dir(checkout.path().join("module")).unwrap();
    write("module/go.mod", "module example\n");
    write("module/main.go", "package main\nfunc main() {}\n");
    write("old.sh", "#!/bin/sh\necho $1 is not quoted\n");
    git(&["init"]);
    git(&["add", "."]);
    git(&["-c", "user.name=Test", "-c", "user.email=test@example.com", "commit", "--message=Start"]);
    git(&["mv", "old.sh", "moved.sh"]);
    write("page.md", "An example:\n```sh\n#!/bin/sh\necho $1\n```\n");

    for (name, text, mistake) in SCRIPTS {
        write(name, &format!("{text}{mistake}"));
        assert_eq!(lint().code, 1, "{name} is untracked");
        git(&["add", name]);
        assert_eq!(lint().code, 1, "{name} is added");
        write(name, text);
        let ended = lint();
        assert_eq!(ended.code, 0, "{name}: {}{}", ended.out(), ended.err());
    }
}
