//! Reads the configurations in `docs/resolvers.md` and `docs/zone-transfers.md`, with which the tests run the programs.

use std::fs;

use usher_tests::workspace;

/// Usher's port in the documentation.
const PORT: &str = "8600";

/// The documented configuration with a line that begins with `begins`, with `port` instead of Usher's.
pub(crate) fn with_port(begins: &str, port: u16) -> String {
    block(begins).replace(PORT, &port.to_string())
}

/// The documented configuration with a line that begins with `begins`.
pub(crate) fn block(begins: &str) -> String {
    block_of("resolvers.md", begins)
}

/// The documented configuration of a secondary, with a line that begins with `begins`.
pub(crate) fn secondary(begins: &str, port: u16, secret: &str) -> String {
    block_of("zone-transfers.md", begins).replace(PORT, &port.to_string()).replace("SECRET", secret)
}

fn block_of(page: &str, begins: &str) -> String {
    let path = workspace().join("docs").join(page);
    let page = fs::read_to_string(&path).unwrap();
    let mut blocks = page.split("\n\n").filter(|block| block.starts_with("    "));
    let found = blocks.find(|block| block.lines().any(|line| line.trim_start().starts_with(begins)));
    let found = found.unwrap_or_else(|| panic!("{} has no {begins}", path.display()));
    found
        .lines()
        .map(|line| line.strip_prefix("    ").unwrap_or(line))
        .fold(String::new(), |text, line| text + line + "\n")
}
