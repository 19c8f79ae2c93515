//! The drill of `docs/recovery.md` runs beside an agent, and in a shell that is set up for that agent.

use usher_tests::{
    binary::usher,
    code_blocks::of_section,
    command::{RunOptions, run},
    environment::clean_command,
    programs::{find_program, require_root},
};

#[test]
#[ignore = "needs root, unshare, ip and bash"]
fn a_drill_brings_back_keys_and_changes_nothing_else() {
    require_root();
    let directory = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(usher(), directory.path().join("usher")).unwrap();
    let [drill, recovery] =
        ["Rehearse a restore", "Keys were deleted by mistake"].map(|it| of_section("recovery.md", it).join("\n"));
    let script = format!(
        r#"ip link set lo up; PATH=$PWD:$PATH
        usher agent -secure -server -bootstrap-expect=1 -bind=127.0.0.1 -data-dir=data &>agent.log &
        export USHER_HTTP_TOKEN_FILE=data/secure/token
        until usher kv put config/a former &>/dev/null; do sleep 0.1; done
        usher snapshot save backup.snap; usher kv delete config/a; usher kv put newer kept
        export USHER_JOIN=$(usher secure ticket)
        {drill}
        {recovery}
        drill leave
        echo "$(usher kv get config/a) $(usher kv get newer)""#
    );
    let mut command = clean_command(find_program("unshare"));
    command.current_dir(&directory).args(["--net", "--pid", "--kill-child", "bash", "-euc", &script]);
    let ended = run(&mut command, &RunOptions::default()).unwrap();
    assert_eq!(ended.out().lines().last(), Some("former kept"), "{ended:?}");
}
