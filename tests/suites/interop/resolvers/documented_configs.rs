//! Reads the configurations in the manual, with which the tests run the programs.

use usher_tests::code_blocks;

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
    block_of("dns-servers.md", begins).replace(PORT, &port.to_string()).replace("SECRET", secret)
}

pub(crate) fn block_of(page: &str, begins: &str) -> String {
    let mut blocks = code_blocks::of_page(page).into_iter().map(|block| block.text);
    let found = blocks.find(|block| block.lines().any(|line| line.trim_start().starts_with(begins)));
    found.unwrap_or_else(|| panic!("docs/{page} has no {begins}"))
}
