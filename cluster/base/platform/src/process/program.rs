//! Finds programs by name. On Windows the standard library adds only `.exe`, and so misses programs such as `npm.cmd`.

use std::{
    env,
    ffi::OsStr,
    path::{Path, PathBuf},
};

use tokio::process::Command;

/// Extensions besides `exe` that start without a shell. `PATHEXT` also lists those that need an interpreter.
const OTHER_EXTENSIONS: [&str; 3] = ["com", "bat", "cmd"];
const DEFAULT_PATHEXT: &str = ".COM;.EXE;.BAT;.CMD";

/// A command for a program that a user has named.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let program = Path::new(&program);
    if cfg!(windows) {
        let extensions = env::var("PATHEXT").unwrap_or_else(|_| DEFAULT_PATHEXT.to_owned());
        if let Some(found) = find_by_extension(program, &env::var_os("PATH").unwrap_or_default(), &extensions) {
            return Command::new(found);
        }
    }
    Command::new(program)
}

/// The file that `program` names without its extension. `None` if there is none, or an `.exe`. Unlike `cmd.exe` it does not
/// search the current directory.
fn find_by_extension(program: &Path, search_path: &OsStr, pathext: &str) -> Option<PathBuf> {
    let has_extension = |known: &str| program.extension().is_some_and(|own| own.eq_ignore_ascii_case(known));
    if has_extension("exe") || OTHER_EXTENSIONS.into_iter().any(has_extension) {
        return None;
    }
    let candidates: Vec<PathBuf> = if program.file_name() == Some(program.as_os_str()) {
        let directories = env::split_paths(search_path).filter(|directory| directory.is_absolute());
        directories.map(|directory| directory.join(program)).collect()
    } else {
        vec![program.to_owned()]
    };
    if candidates.iter().any(|candidate| candidate.with_added_extension("exe").is_file()) {
        return None;
    }
    let pathext = pathext.to_ascii_lowercase();
    let extensions = pathext.split(';').map(|it| it.trim_start_matches('.')).filter(|it| OTHER_EXTENSIONS.contains(it));
    candidates
        .iter()
        .flat_map(|candidate| extensions.clone().map(|extension| candidate.with_added_extension(extension)))
        .find(|file| file.is_file())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_program_is_found_in_the_order_of_path_and_pathext() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [first, second] = directories.each_ref().map(|directory| directory.path());
        for name in ["npm", "npm.js", "npm.cmd", "both.cmd", "both.bat", "node.cmd"] {
            fs::write(first.join(name), "").unwrap();
        }
        for name in ["npm.bat", "node.exe", "tool-1.2.cmd"] {
            fs::write(second.join(name), "").unwrap();
        }
        let search_path = env::join_paths([first, second]).unwrap();
        let find = |program: &Path| find_by_extension(program, &search_path, ".JS;.EXE;.BAT;.CMD");
        for (program, expected) in [
            ("npm".into(), Some(first.join("npm.cmd"))),
            ("both".into(), Some(first.join("both.bat"))),
            ("tool-1.2".into(), Some(second.join("tool-1.2.cmd"))),
            (second.join("npm"), Some(second.join("npm.bat"))),
            ("node".into(), None),
            ("npm.cmd".into(), None),
            ("missing".into(), None),
        ] {
            assert_eq!(find(&program), expected, "{program:?}");
        }
    }

    #[tokio::test]
    #[cfg(windows)]
    async fn a_batch_file_runs_without_its_extension() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("tool.cmd"), "@exit %1\r\n").unwrap();
        let status = command(directory.path().join("tool")).arg("3").status().await.unwrap();
        assert_eq!(status.code(), Some(3));
    }
}
