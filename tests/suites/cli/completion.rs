//! The completion scripts, run in their shells.

use std::fs;

use usher_tests::{
    binary::usher,
    command::{RunOptions, run},
    environment::{clean_command, run_in},
    programs::find_program,
};

/// Runs `driver`, which loads the file `_usher` and prints the completions of the line in `$LINE`.
fn completes(shell: &str, options: &[&str], driver: &str) {
    let directory = tempfile::tempdir().unwrap();
    let script = run(clean_command(usher()).args(["completion", shell]), &RunOptions::default()).unwrap();
    fs::write(directory.path().join("_usher"), script.stdout).unwrap();
    for (line, expected) in [
        ("usher memb", "members"),
        ("usher kv ge", "get"),
        ("usher members -deta", "-detailed"),
        ("usher acl token cre", "create"),
    ] {
        let mut command = clean_command(find_program(shell));
        run_in(&mut command, directory.path()).args(options).args(["-c", driver]).env("LINE", line);
        let ended = run(&mut command, &RunOptions::default()).unwrap();
        let is_offered = ended.out().split_whitespace().any(|word| word == expected);
        assert!(is_offered && ended.err().is_empty(), "{line}: {}\n{}", ended.out(), ended.err());
    }
}

#[test]
#[ignore = "needs bash"]
fn bash() {
    let driver = r#"source ./_usher; COMP_WORDS=($LINE); COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        _usher usher "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;
    completes("bash", &["--norc"], driver);
}

#[test]
#[ignore = "needs fish"]
fn fish() {
    completes("fish", &["--no-config"], "source ./_usher; complete -C $LINE");
}

/// zsh completes only at a terminal. After the Tab, the line is turned into an `echo` of itself.
#[test]
#[ignore = "needs zsh"]
fn zsh() {
    let driver = r#"zmodload zsh/zpty; zpty shell zsh -fi
        zpty -w shell 'bindkey -e; fpath=($PWD $fpath); autoload -U compinit; compinit -u -D; echo read${:-y}'
        zpty -r shell seen '*ready*'
        zpty -w shell "$LINE"$'\t\001''echo >line '$'\005''; echo don${:-e}'
        zpty -r shell seen '*done*'
        print -r -- $(<line)"#;
    completes("zsh", &["-f"], driver);
}
