//! The terminal in which other tests type the examples of the documents.

use usher_tests::doc_examples::{Terminal, parse_page};

fn type_session(session: &str) {
    let steps = parse_page(&format!("## Session\n\n```console\n{session}```\n"));
    assert_eq!(steps.len(), session.lines().filter(|line| line.starts_with("$ ")).count());
    Terminal::open().type_all(&steps);
}

#[test]
#[ignore = "needs bash"]
fn a_command_has_several_lines() {
    type_session(
        r"$ echo a \
       b
a b
$ for i in 1 2; do
    echo $i
  done
1

2
",
    );
}

#[test]
#[ignore = "needs bash"]
fn a_shell_does_other_things_meanwhile() {
    type_session(
        "$ cat file
first
second 8500
$ wc -l < file
2
$ (sleep 0.2; echo late) &
late
$ sleep 1000 &
$ kill $!
$ wait; echo 8500 9999
8500 9999
",
    );
}
