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
use usher_syntax::decode_text;

/// Maximum size of a file, in bytes. All public certificate authorities together take half a megabyte.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// Maximum number of files read from a directory.
const MAX_DIRECTORY_FILES: usize = 10_000;

/// Magic number of Java's key stores.
const JAVA_KEY_STORE: &[u8] = &[0xFE, 0xED, 0xFE, 0xED];
/// ASN.1 tag of a sequence, with which all of DER and PKCS#12 begins.
const SEQUENCE: u8 = 0x30;
/// The version number with which the content of PKCS#12 begins.
const PKCS12_VERSION: &[u8] = &[0x02, 0x01, 0x03];

/// The reason why a file gives no certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("{}", crate::error_text::io_error(.0))]
    Io(io::Error),
    #[error("it is larger than {MAX_FILE_BYTES} bytes")]
    TooLarge,
    #[error(
        "it is in DER (binary), and PEM is needed: 'openssl x509 -inform DER' or 'openssl pkey -inform DER' converts it"
    )]
    Der,
    /// A container with certificate and key.
    #[error("it is a PKCS#12 file (.p12, .pfx), and PEM is needed: 'openssl pkcs12 -nodes' converts it")]
    Pkcs12,
    #[error(
        "it is a Java key store, and PEM is needed: first convert it with 'keytool -importkeystore -deststoretype \
             pkcs12'"
    )]
    JavaKeyStore,
    #[error("its key is encrypted, which is not supported: 'openssl pkey' decrypts it")]
    EncryptedKey,
    #[error("its key is in the format of OpenSSH: 'ssh-keygen -p -m PEM' converts it")]
    OpenSshKey,
    /// Text behind the dashes of a `BEGIN` line, with the line's number.
    #[error("line {0} has text after -----BEGIN …-----: insert a line break there")]
    NoLineEnd(usize),
    #[error("its PEM data is damaged: {0}")]
    Damaged(&'static str),
    #[error("it has no certificate (PEM)")]
    NoCertificate,
    /// The file has no private key in PEM; it may be a certificate.
    #[error("it has no private key (PEM)")]
    NoKey,
}

impl From<io::Error> for PemError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl PemError {
    /// Explains an error of the parser by the file's contents. `nothing_found` is the error if they look right.
    fn explain(error: &pem::Error, contents: &[u8], nothing_found: Self) -> Self {
        let damage = match error {
            pem::Error::NoItemsFound => return find_problem(contents).unwrap_or(nothing_found),
            pem::Error::MissingSectionEnd { .. } => "the last line of a block (-----END …-----) is missing",
            pem::Error::IllegalSectionStart { .. } => "the first line of a block (-----BEGIN …-----) is incomplete",
            pem::Error::Base64Decode(_) => "a block is not valid base64",
            _ => "it cannot be read",
        };
        find_problem(contents).unwrap_or(Self::Damaged(damage))
    }
}

/// Recognises a file that is not in PEM, or not in a form that can be used. `None` if it looks right.
fn find_problem(contents: &[u8]) -> Option<PemError> {
    if contents.starts_with(JAVA_KEY_STORE) {
        return Some(PemError::JavaKeyStore);
    }
    // The length of the sequence does not fit into a byte.
    if let [SEQUENCE, length @ 0x80..=0x84, rest @ ..] = contents {
        let content = rest.get(usize::from(length & 0x7F)..).unwrap_or_default();
        return Some(if content.starts_with(PKCS12_VERSION) { PemError::Pkcs12 } else { PemError::Der });
    }
    for (number, line) in (1..).zip(String::from_utf8_lossy(contents).lines()) {
        let Some(label) = line.trim_start().strip_prefix("-----BEGIN ") else {
            // Older formats say it in a header (RFC 1421), PKCS 8 in the first line of the block (RFC 7468).
            if line.starts_with("Proc-Type:") && line.contains("ENCRYPTED") {
                return Some(PemError::EncryptedKey);
            }
            continue;
        };
        match label.trim_end().strip_suffix("-----") {
            Some("ENCRYPTED PRIVATE KEY") => return Some(PemError::EncryptedKey),
            Some("OPENSSH PRIVATE KEY") => return Some(PemError::OpenSshKey),
            Some(label) if !label.contains("-----") => {}
            _ => return Some(PemError::NoLineEnd(number)),
        }
    }
    None
}

/// The certificates in a file, in order; at least one.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    require_certificates(&read_contents(path)?)
}

/// The certificates in a text, in order; at least one.
pub fn certificates_in(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    require_certificates(&repair_blocks(text.as_bytes().to_vec()))
}

fn require_certificates(contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found = parse_certificates(contents)?;
    if found.is_empty() {
        return Err(PemError::explain(&pem::Error::NoItemsFound, contents, PemError::NoCertificate));
    }
    Ok(found)
}

/// The certificates in a file that may have other contents.
pub fn find_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    parse_certificates(&read_contents(path)?)
}

fn parse_certificates(contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found: Result<_, _> = CertificateDer::pem_slice_iter(contents).collect();
    found.map_err(|error| PemError::explain(&error, contents, PemError::NoCertificate))
}

/// The first private key in a file.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    let contents = read_contents(path)?;
    PrivateKeyDer::from_pem_slice(&contents).map_err(|error| PemError::explain(&error, &contents, PemError::NoKey))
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
    Ok(repair_blocks(bytes))
}

/// Text between PEM blocks may be in any code page, and the PEM parser ignores it. Line ends may be written as `\n`, as
/// they are in JSON and in environment variables, or be missing between blocks.
fn repair_blocks(bytes: Vec<u8>) -> Vec<u8> {
    let contents = decode_text(&bytes).map_or(bytes, |text| text.replace("\\r", "").replace("\\n", "\n").into_bytes());
    separate_blocks(&contents)
}

/// Begins a line with each block. Files that were joined have `-----END …----------BEGIN …-----` if the first of them
/// does not end in a line end, and the parser would skip the second block.
fn separate_blocks(contents: &[u8]) -> Vec<u8> {
    let mut separated = Vec::with_capacity(contents.len());
    let mut rest = contents;
    while let Some((byte, after)) = rest.split_first() {
        if rest.starts_with(b"-----BEGIN ") && separated.ends_with(b"-----") {
            separated.push(b'\n');
        }
        separated.push(*byte);
        rest = after;
    }
    separated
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
        assert_matches!(with(&[0x30, 0x82, 1, 0, 2, 1, 0], read_private_key), Err(PemError::Der));
        let in_pkcs8 = KEY.replace("PRIVATE", "ENCRYPTED PRIVATE");
        let in_header = KEY.replace("AAEC", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAEC");
        for text in [in_pkcs8, in_header.replace("PRIVATE", "RSA PRIVATE")] {
            assert_matches!(with(text.as_bytes(), read_private_key), Err(PemError::EncryptedKey), "{text}");
        }
    }

    #[test]
    fn other_kinds_of_files_are_named() {
        let with_length = |content: &[u8]| [&[0x30, 0x82, 0x01, 0x00], content].concat();
        let table: [(&[u8], Option<PemError>); 12] = [
            (b"-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----\n", None),
            (b"", None),
            (b"subject=K\xE4se\n-----BEGIN CERTIFICATE-----\r\nMIGH\r\n", None),
            (&with_length(&[0x02, 0x01, 0x00]), Some(PemError::Der)),
            (&with_length(&[0x02, 0x01, 0x03, 0x30]), Some(PemError::Pkcs12)),
            (&[0x30, 0x80, 0x02, 0x01, 0x03, 0x30, 0x80], Some(PemError::Pkcs12)),
            (&[0xFE, 0xED, 0xFE, 0xED, 0, 0], Some(PemError::JavaKeyStore)),
            (b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIGH\n", Some(PemError::EncryptedKey)),
            (b"-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n", Some(PemError::EncryptedKey)),
            (b"-----BEGIN OPENSSH PRIVATE KEY-----\nb3Bl\n", Some(PemError::OpenSshKey)),
            (b"-----BEGIN PRIVATE KEY----- MIGH -----END PRIVATE KEY-----", Some(PemError::NoLineEnd(1))),
            (b"-----BEGIN PRIVATE KEY---\nMIGH\n", Some(PemError::NoLineEnd(1))),
        ];
        for (contents, expected) in table {
            let found = find_problem(contents).map(|problem| problem.to_string());
            assert_eq!(found, expected.map(|problem| problem.to_string()), "{}", String::from_utf8_lossy(contents));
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
