//! The examples in the manual of a released version work with this build.

use std::{collections::BTreeMap, fs, path::Path};

use usher_tests::{
    binary::{other_build, usher},
    code_blocks, doc_examples,
    environment::clean_command,
    programs::find_program,
    workspace,
};

/// A line of documented output that was wrong or whose advice is extended, or a command with an upgrade step of the
/// changelog. No other difference is accepted.
struct ChangedLine {
    release: &'static str,
    /// The end of the line in that manual, and what this build prints in its place.
    documented: &'static str,
    printed: &'static str,
    reason: &'static str,
}

const CHANGED_LINES: &[ChangedLine] = &[ChangedLine {
    release: "080e0ab6",
    documented: "-meta=rack=a1",
    printed: "-meta=rack=a1 -meta=dns-publish=rack",
    reason: "TXT records have only the published metadata",
}];

/// The pages of a commit by their paths.
fn manual_of(release: &str) -> BTreeMap<String, String> {
    let git = |arguments: &[&str]| {
        let output = clean_command(find_program("git")).current_dir(workspace()).args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let paths = git(&["ls-tree", "--name-only", release, "README.md", "docs/"]);
    let pages = paths.lines().filter(|path| path.ends_with(".md"));
    pages.map(|path| (path.to_owned(), git(&["show", &format!("{release}:{path}")]))).collect()
}

fn assert_sessions_work(release: &str) {
    let mut pages = manual_of(release);
    for line in CHANGED_LINES.iter().filter(|line| line.release == release) {
        let [documented, printed] = [line.documented, line.printed].map(|text| format!("{text}\n"));
        assert!(pages.values().any(|text| text.contains(&documented)), "no example is found for: {}", line.reason);
        for text in pages.values_mut() {
            *text = text.replace(&documented, &printed);
        }
    }
    doc_examples::type_pages(pages.into_iter().map(|(path, text)| (path, doc_examples::parse_page(&text))).collect());
}

/// Each block that the release's binary takes for a configuration is one for this build, with no new warning.
fn assert_configurations_are_valid(release: &str, binary: &Path) {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("base.hcl"), "data_dir = \"data\"\nbind_addr = \"127.0.0.1\"").unwrap();
    let mut valid = 0;
    for (page, text) in manual_of(release) {
        for block in code_blocks::parse(&text) {
            let Some(format @ ("hcl" | "json")) = block.language.as_deref() else { continue };
            let file = format!("example.{format}");
            fs::write(directory.path().join(&file), &block.text).unwrap();
            let [before, after] = [binary, usher()].map(|binary| {
                clean_command(binary).current_dir(&directory).args(["validate", "base.hcl", &file]).output().unwrap()
            });
            if before.status.success() {
                assert_eq!(before, after, "{page}, {}", block.heading);
                valid += 1;
            }
        }
    }
    assert!(valid > 10, "{valid} configurations");
}

#[test]
#[ignore = "needs git, the programs of the examples, and the release before in USHER_BEFORE"]
fn the_examples_of_the_release_before_work() {
    let release = fs::read_to_string(workspace().join("testdata/released/before")).unwrap();
    assert_configurations_are_valid(release.trim(), &other_build("USHER_BEFORE"));
    assert_sessions_work(release.trim());
}
