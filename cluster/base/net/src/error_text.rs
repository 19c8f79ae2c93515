//! Errors as Go's programs word them, which is how users know them from the output of checks. Pure.

use std::{fmt::Write as _, io};

use rustls::{
    AlertDescription as Alert, CertificateError, Error, OtherError, PeerIncompatible::ServerDoesNotSupportTls12Or13,
};

/// An I/O error without Rust's `(os error N)`, and with a lower-case first letter as in C programs. Common errors have the
/// same words on Windows.
pub fn io_error(error: &io::Error) -> String {
    if let Some(text) = usher_platform::error_codes::unix_wording(error) {
        return text.to_owned();
    }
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

/// The reason why a TLS handshake with a server has failed, as a sentence.
pub fn handshake_error(error: &io::Error) -> String {
    let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        let is_closed = error.kind() == io::ErrorKind::UnexpectedEof;
        return if is_closed {
            "the server closed the connection during the handshake".to_owned()
        } else {
            io_error(error)
        };
    };
    match cause {
        Error::InvalidCertificate(problem) => format!("invalid peer certificate: {}", certificate_problem(problem)),
        Error::InvalidMessage(_) => "the server does not speak TLS at this address".to_owned(),
        Error::AlertReceived(Alert::ProtocolVersion) | Error::PeerIncompatible(ServerDoesNotSupportTls12Or13) => {
            "the server supports neither TLS 1.2 nor 1.3".to_owned()
        }
        Error::AlertReceived(Alert::HandshakeFailure | Alert::InsufficientSecurity) => {
            "the server has refused the handshake: it wants a client certificate, or has no cipher with ECDHE and GCM or ChaCha20".to_owned()
        }
        Error::AlertReceived(alert) => format!("the server has refused the handshake: {}", in_words(alert)),
        Error::PeerIncompatible(reason) => format!("the server is not compatible: {}", in_words(reason)),
        Error::PeerMisbehaved(reason) => format!("the server has broken the protocol: {}", in_words(reason)),
        other => other.to_string(),
    }
}

fn certificate_problem(problem: &CertificateError) -> String {
    use CertificateError::{
        ExpiredContext, InvalidPurposeContext, NotValidForNameContext, NotValidYetContext, Other, UnknownIssuer,
    };
    match problem {
        UnknownIssuer => "it is signed by an unknown authority".to_owned(),
        NotValidForNameContext { presented, .. } if presented.is_empty() => {
            "it has no subject alternative names, and the common name is ignored".to_owned()
        }
        NotValidForNameContext { expected, presented } => {
            let names = presented
                .iter()
                .map(|name| name.split_once('(').map_or(&**name, |(_, rest)| rest).trim_matches(['"', ')']));
            format!(
                "certificate not valid for name {:?}, only for {}",
                expected.to_str(),
                names.collect::<Vec<_>>().join(", ")
            )
        }
        ExpiredContext { .. } | NotValidYetContext { .. } | InvalidPurposeContext { .. } => problem.to_string(),
        Other(OtherError(other)) if matches!(other.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion)) => {
            "it is of version 1, which has no subject alternative names: issue it with these".to_owned()
        }
        Other(OtherError(other)) => in_words(other),
        other => in_words(other),
    }
}

/// The name of an enum's variant as words: `bad signature`.
fn in_words(variant: &impl std::fmt::Debug) -> String {
    let mut words = String::new();
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        words.extend((letter.is_ascii_uppercase() && !words.is_empty()).then_some(' '));
        words.push(letter.to_ascii_lowercase());
    }
    words.trim_end_matches(" context").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_system_read_as_everywhere_else() {
        let system = |number| io_error(&io::Error::from_raw_os_error(number));
        assert_eq!(system(if cfg!(windows) { 5 } else { 13 }), "permission denied");
        assert_eq!(system(2), "no such file or directory");
        assert_eq!(io_error(&io::Error::other("TLS is hard (os error 3)")), "TLS is hard (os error 3)");
    }
}
