//! Replays the inputs of `testdata/fuzz`.

/// Runs a target with every file of its folder.
pub fn replay(target: &str, run: impl Fn(&[u8])) {
    let folder = crate::workspace().join("testdata/fuzz").join(target);
    let mut files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    assert!(files.len() > 10, "the files of {target} are found");
    for file in files {
        let bytes = std::fs::read(&file).unwrap();
        // Names the input of a failure: tests print their output only when they fail.
        println!("{}", file.display());
        run(&bytes);
    }
}
