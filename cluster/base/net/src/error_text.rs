//! Errors as Go's programs word them, which is how users know them from the output of checks. Pure.

use std::{fmt::Write as _, io};

/// An I/O error without Rust's `(os error N)`, and with a lower-case first letter as in C programs.
pub fn io_error(error: &io::Error) -> String {
    let text = error.to_string();
    let text = match (error.raw_os_error(), text.rfind(" (os error ")) {
        (Some(_), Some(end)) => text.get(..end).unwrap_or(&text),
        _ => text.as_str(),
    };
    let mut characters = text.chars();
    // Only for words such as "No such file"; abbreviations ("I/O error") stay.
    match (characters.next(), characters.clone().next()) {
        (Some(first), Some(second)) if second.is_lowercase() || second == ' ' => {
            first.to_lowercase().chain(characters).collect()
        }
        _ => text.to_owned(),
    }
}

/// An error with its chain of causes.
pub fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let reason = error.to_string();
        if !text.contains(&reason) {
            let _ = write!(text, ": {reason}");
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_system_read_as_everywhere_else() {
        let system = |number| io_error(&io::Error::from_raw_os_error(number));
        assert_eq!(system(13), "permission denied");
        assert_eq!(system(2), "no such file or directory");
        assert_eq!(io_error(&io::Error::other("TLS is hard (os error 3)")), "TLS is hard (os error 3)");
    }
}
