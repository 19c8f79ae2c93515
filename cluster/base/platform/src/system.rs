//! The system that the program is built for, and the refusal of what it lacks.

use std::io;

/// Whether Linux's own calls are used. It is `false` on Linux with the feature `portable`.
pub const IS_LINUX: bool = cfg!(linux);

/// The system's name in messages.
pub const NAME: &str = if IS_LINUX {
    "Linux"
} else if cfg!(windows) {
    "Windows"
} else if cfg!(target_os = "macos") {
    "macOS"
} else {
    "this Unix system"
};

/// The error for something that this system lacks, such as "a unix socket".
pub fn unavailable(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("{what} is not available on {NAME}"))
}
