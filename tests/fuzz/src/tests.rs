//! Replays the inputs that are kept, and inputs that are too large to keep.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::TARGETS;

fn sorted_entries(directory: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    entries
}

#[test]
fn fuzzing_corpus_passes() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/fuzz");
    assert_eq!(sorted_entries(&directory).len(), TARGETS.len(), "each directory has its target");
    for target in TARGETS {
        for file in sorted_entries(&directory.join(target.name)) {
            // Names the input of a failure: tests print their output only when they fail.
            println!("{}", file.display());
            target.run(&fs::read(&file).unwrap());
        }
    }
}

/// Each of the many keys or items could get a copy of the long key above them. That shows only in larger inputs than a
/// fuzzer makes.
#[test]
fn a_long_key_with_many_below_it_takes_memory_by_its_size() {
    let long = "k".repeat(100_000);
    let many = |each: fn(usize) -> String| (0..3000).map(each).collect::<Vec<_>>().join(",");
    let (in_hcl, in_json) = (many(|key| format!("a{key}=1")), many(|key| format!(r#""a{key}":1,"a{key}":1"#)));
    for (name, input) in [
        ("acl_rules", format!("key {long} {{ {in_hcl} }}")),
        ("json", format!(r#"c{{"{long}":{{{in_json}}}}}"#)),
        ("json", format!(r#"d{{"TaggedAddresses":{{"{long}":{{{in_json}}}}}}}"#)),
        ("eureka", format!(r#"{{"hostName":"h","{long}":[{}]}}"#, many(|_| "1".to_owned()))),
    ] {
        run(name, &input);
    }
}

#[test]
fn a_name_with_many_dots_takes_memory_by_its_length() {
    run("json", &format!(r#"b{{"Node":"{}a","Address":"10.0.0.9"}}"#, "a.".repeat(15_000)));
}

fn run(name: &str, input: &str) {
    println!("{name}: {}", &input[..30]);
    TARGETS.iter().find(|target| target.name == name).unwrap().run(input.as_bytes());
}
