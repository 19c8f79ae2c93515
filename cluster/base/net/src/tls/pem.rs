//! Reads certificates and keys from PEM files. Blocks on disk I/O.
//!
//! No error contains anything of a file's content: it may be a private key.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use rustls_pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject as _},
};
use usher_syntax::decode_text_lossy;

/// Maximum size of a file, in bytes. All public certificate authorities together take half a megabyte.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// Maximum number of files read from a directory.
const MAX_DIRECTORY_FILES: usize = 10_000;

/// The advice for a file in another format.
const CONVERSION: &str = "'openssl' converts DER and PKCS#12, and decrypts a key";

/// The reason why a file gives no certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("{}", crate::error_text::io_error(.0))]
    Io(io::Error),
    #[error("it is larger than {MAX_FILE_BYTES} bytes")]
    TooLarge,
    #[error("its PEM data is damaged or encrypted: {0}")]
    Damaged(&'static str),
    #[error("it has no certificate (PEM): {CONVERSION}")]
    NoCertificate,
    /// The file has no private key in PEM; it may be a certificate.
    #[error("it has no private key (PEM, unencrypted): {CONVERSION}")]
    NoKey,
}

impl From<io::Error> for PemError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// The parser's own message may quote a key.
impl From<pem::Error> for PemError {
    fn from(error: pem::Error) -> Self {
        Self::Damaged(match error {
            pem::Error::NoItemsFound => return Self::NoKey,
            pem::Error::MissingSectionEnd { .. } => {
                "the last line of a block (-----END …-----) is missing, or is no line of its own"
            }
            pem::Error::IllegalSectionStart { .. } => "a block does not begin with a line -----BEGIN …-----",
            pem::Error::Base64Decode(_) => "a block is not valid base64",
            _ => "it cannot be read",
        })
    }
}

/// The certificates in a file, in order; at least one.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    require_certificates(&read_contents(path)?)
}

/// The certificates in a text, in order; at least one.
pub fn certificates_in(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    require_certificates(&separate_blocks(text))
}

fn require_certificates(contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found = parse_certificates(contents)?;
    if found.is_empty() {
        return Err(PemError::NoCertificate);
    }
    Ok(found)
}

/// The certificates in a file that may have other contents.
pub fn find_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    parse_certificates(&read_contents(path)?)
}

fn parse_certificates(contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    Ok(CertificateDer::pem_slice_iter(contents).collect::<Result<_, _>>()?)
}

/// The first private key in a file.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    Ok(PrivateKeyDer::from_pem_slice(&read_contents(path)?)?)
}

/// The files in a directory, ordered by name.
pub fn list_files(directory: &Path) -> Result<Vec<PathBuf>, PemError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)?.take(MAX_DIRECTORY_FILES) {
        let path = entry?.path();
        if path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Reads a file.
fn read_contents(path: &Path) -> Result<Vec<u8>, PemError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(PemError::TooLarge);
    }
    // Text between the blocks may be in any code page.
    Ok(separate_blocks(&decode_text_lossy(&bytes)))
}

/// Begins a line with each block. Line ends may be written as `\n`, as they are in JSON and in environment variables. Files
/// that were joined have `-----END …----------BEGIN …-----` if the first does not end in one, and the parser would skip the
/// second block.
fn separate_blocks(text: &str) -> Vec<u8> {
    text.replace("\\r", "").replace("\\n", "\n").replace("----------BEGIN ", "-----\n-----BEGIN ").into_bytes()
}

/// A certificate in PEM (RFC 7468).
pub fn to_text(certificate: &CertificateDer<'_>) -> String {
    let text = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, certificate);
    let lines = text.as_bytes().chunks(64).map(|line| format!("{}\n", String::from_utf8_lossy(line)));
    format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const CERTIFICATE: &str = "subject=Käse\n-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAEC\n-----END PRIVATE KEY-----\n";

    fn with<T>(bytes: &[u8], read: fn(&Path) -> T) -> T {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.pem");
        fs::write(&path, bytes).unwrap();
        read(&path)
    }

    #[test]
    fn common_encodings_are_read() {
        let marked = format!("\u{FEFF}{CERTIFICATE}").replace('\n', "\r\n");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let in_a_code_page: Vec<u8> = CERTIFICATE.chars().map(|character| character as u8).collect();
        for bytes in [CERTIFICATE.as_bytes(), marked.as_bytes(), &wide, &in_a_code_page] {
            assert_eq!(with(bytes, read_certificates).unwrap(), [CertificateDer::from(vec![0, 1, 2])]);
        }
        assert_eq!(with(format!("{CERTIFICATE}{KEY}").as_bytes(), read_private_key).unwrap().secret_der(), [0, 1, 2]);
    }

    #[test]
    fn files_joined_without_a_line_end_count_in_full() {
        let second = "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----";
        let joined = format!("{}{second}{KEY}", CERTIFICATE.trim_end());
        let in_a_code_page: Vec<u8> = joined.chars().map(|character| character as u8).collect();
        for bytes in [joined.as_bytes(), &in_a_code_page] {
            assert_eq!(with(bytes, read_certificates).unwrap().len(), 2);
            assert_eq!(with(bytes, read_private_key).unwrap().secret_der(), [0, 1, 2]);
        }
    }

    #[test]
    fn missing_items_are_reported() {
        assert_matches!(with(KEY.as_bytes(), read_certificates), Err(PemError::NoCertificate));
        assert_matches!(with(CERTIFICATE.as_bytes(), read_private_key), Err(PemError::NoKey));
        assert_matches!(read_certificates(Path::new("/nowhere")), Err(PemError::Io(_)));
        assert_matches!(with(b"-----BEGIN CERTIFICATE-----\n?\n", read_certificates), Err(PemError::Damaged(_)));
        assert_matches!(with(&[0x30, 0x82, 1, 0, 2, 1, 0], read_private_key), Err(PemError::NoKey));
        let in_pkcs8 = KEY.replace("PRIVATE", "ENCRYPTED PRIVATE");
        let in_header = KEY.replace("AAEC", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAEC");
        for text in [in_pkcs8, in_header.replace("PRIVATE", "RSA PRIVATE")] {
            assert_matches!(
                with(text.as_bytes(), read_private_key),
                Err(PemError::NoKey | PemError::Damaged(_)),
                "{text}"
            );
        }
    }

    #[test]
    fn no_error_shows_a_key() {
        let secret = "c2VjcmV0";
        let key = KEY.replace("AAEC", secret);
        assert_eq!(with(key.replace('\n', "\\n").as_bytes(), read_private_key).unwrap().secret_der(), b"secret");
        for damaged in [
            key.replace('\n', " "),
            key.replace('\n', "/n"),
            key.replace(secret, "c2VjcmV0?"),
            key.replace("-----END PRIVATE KEY-----", ""),
        ] {
            let error = with(damaged.as_bytes(), read_private_key).unwrap_err();
            // Numbers are how the parser shows bytes.
            let shown = format!("{error} {error:?}");
            assert!(!shown.contains(secret) && !shown.contains("99, 50, 86"), "{damaged:?}: {shown}");
        }
    }
}
