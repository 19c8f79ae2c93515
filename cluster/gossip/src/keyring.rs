//! Keyring of gossip encryption: the primary key encrypts, all keys decrypt, and keys are rotated while the pool runs.
//!
//! A rotation loses no message: a new key is installed on all members, then made primary, and only then is the old one
//! removed. Changes are on disk before they are acknowledged.

use std::{
    collections::BTreeMap,
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use aws_lc_rs::{
    aead::{AES_128_GCM, AES_192_GCM, AES_256_GCM, Aad, Algorithm, LessSafeKey, Nonce, UnboundKey},
    rand,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use usher_platform::datadir;

/// Bytes that encryption adds to a message.
pub(super) const ENCRYPTION_OVERHEAD_BYTES: usize = NONCE_BYTES + 16;
const NONCE_BYTES: usize = 12;
/// Keys in one keyring. Each of them is tried on a datagram that cannot be decrypted.
const MAX_KEYS: usize = 32;
/// Largest keyring file, far above the size of [`MAX_KEYS`] keys.
const MAX_FILE_BYTES: u64 = 64 * 1024;

/// Keyring of one pool, for AES-GCM with keys of 16, 24 or 32 bytes. It is shared, and saves changes to its file.
#[derive(Default)]
pub struct Keyring {
    /// The first key is the primary one.
    keys: RwLock<Vec<GossipKey>>,
    file: Option<PathBuf>,
    /// Held while keys are changed, which writes the file. Readers of the keys do not wait meanwhile.
    changing: Mutex<()>,
    /// The key of the configuration, if the file lacks it. Either the configuration is outdated, or the keys were
    /// changed while this agent was down. So the key counts only when a member refuses the primary one and knows this.
    configured: Mutex<Option<GossipKey>>,
    changed: watch::Sender<()>,
}

#[derive(Clone)]
struct GossipKey {
    text: String,
    cipher: Arc<LessSafeKey>,
}

/// Reason why keys cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyringError {
    /// A key is not base64 of 16, 24 or 32 bytes.
    #[error("{0}")]
    Invalid(String),
    /// The file cannot be read or written.
    #[error("{path}: {reason}")]
    File { path: PathBuf, reason: String },
}

impl Keyring {
    /// Loads the keys in `file` (a JSON list of base64 texts, the primary key first). Without a file, `encrypt` is the
    /// only key and is saved to `file`. With neither, gossip is not encrypted.
    pub fn load(encrypt: Option<&str>, file: Option<PathBuf>) -> Result<Self, KeyringError> {
        let encrypt = encrypt.map(GossipKey::parse).transpose().map_err(KeyringError::Invalid)?;
        let saved = file.as_deref().map(read).transpose()?.flatten();
        let keyring = |keys| Self { keys: RwLock::new(keys), file: file.clone(), ..Self::default() };
        if let (Some(_), Some(directory)) = (&saved, file.as_deref().and_then(Path::parent)) {
            // A file that a crashed process had just renamed is visible, but may not be on disk yet.
            datadir::sync_directory(directory).map_err(|error| keyring(Vec::new()).write_error(&error))?;
        }
        match (saved, encrypt) {
            (Some(saved), encrypt) => {
                let configured = encrypt.filter(|key| saved.iter().all(|it| it.text != key.text));
                if configured.is_some() {
                    tracing::warn!(
                        "`encrypt` is not in the key ring on disk, which takes precedence: it was changed after the \
                         key ring was created. It is only used if others have no other key"
                    );
                }
                Ok(Self { configured: Mutex::new(configured), ..keyring(saved) })
            }
            (None, Some(key)) => {
                let keys = vec![key];
                let keyring = keyring(keys.clone());
                keyring.write(&keys).map_err(|error| keyring.write_error(&error))?;
                Ok(keyring)
            }
            (None, None) => Ok(keyring(Vec::new())),
        }
    }

    /// Whether there are keys.
    pub fn is_encrypting(&self) -> bool {
        !self.keys.read().is_empty()
    }

    /// A keyring with the configured key alone, if this one lacks it.
    pub(super) fn configured_key(&self) -> Option<Self> {
        let key = self.configured.lock().clone()?;
        Some(Self { keys: RwLock::new(vec![key]), ..Self::default() })
    }

    /// Replaces the primary key, which the other members do not know any more, by the configured one.
    pub(super) fn adopt_configured_key(&self) -> Result<(), KeyringError> {
        let _changing = self.changing.lock();
        let Some(key) = self.configured.lock().take() else { return Ok(()) };
        let others =
            self.keys.read().iter().skip(1).filter(|other| other.text != key.text).cloned().collect::<Vec<_>>();
        let keys: Vec<GossipKey> = std::iter::once(key).chain(others).collect();
        let written = self.write(&keys).map_err(|error| self.write_error(&error));
        *self.keys.write() = keys;
        self.changed.send_replace(());
        written
    }

    /// Offers a key, which takes the place of the configured one. Returns whether it is another than the primary key:
    /// an agent that was cut off in the midst of a change has the new key, and still encrypts with the former one.
    pub fn offer(&self, text: &str) -> bool {
        let Ok(key) = GossipKey::parse(text) else { return false };
        let is_new = self.keys.read().first().is_none_or(|primary| primary.text != key.text);
        *self.configured.lock() = is_new.then_some(key);
        is_new
    }

    /// Subscribes to changes of the keys.
    pub fn watch_changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// The primary key as text, if there is one.
    pub fn primary_key(&self) -> Option<String> {
        self.keys.read().first().map(|key| key.text.clone())
    }

    /// Number of keys.
    pub fn key_count(&self) -> usize {
        self.keys.read().len()
    }

    /// Applies a key operation to this keyring and returns the reply.
    pub(super) fn apply(&self, operation: &KeyringOperation) -> KeyringReply {
        let (failed, message) = match self.change(operation) {
            Ok(()) => (false, String::new()),
            Err(message) => (true, message),
        };
        let keys: Vec<String> = self.keys.read().iter().map(|key| key.text.clone()).collect();
        let primary = keys.first().cloned().unwrap_or_default();
        KeyringReply { failed, message, primary, keys }
    }

    fn change(&self, operation: &KeyringOperation) -> Result<(), String> {
        let _changing = self.changing.lock();
        let mut keys = self.keys.read().clone();
        if keys.is_empty() {
            return Err(match operation {
                KeyringOperation::List => "Keyring is empty (encryption not enabled)".to_owned(),
                _ => "No keyring to modify (encryption not enabled)".to_owned(),
            });
        }
        let position = |keys: &[GossipKey], text: &str| keys.iter().position(|key| key.text == text);
        match operation {
            KeyringOperation::List => return Ok(()),
            KeyringOperation::Install(text) => {
                let key = GossipKey::parse(text)?;
                if position(&keys, &key.text).is_some() {
                    return Ok(());
                }
                if keys.len() >= MAX_KEYS {
                    return Err(format!("the keyring is full: it holds {MAX_KEYS} keys"));
                }
                keys.push(key);
            }
            KeyringOperation::Use(text) => match position(&keys, text) {
                None => return Err("Requested key is not in the keyring".to_owned()),
                Some(0) => return Ok(()),
                Some(position) => {
                    let key = keys.remove(position);
                    keys.insert(0, key);
                }
            },
            KeyringOperation::Remove(text) => match position(&keys, text) {
                None => return Ok(()),
                Some(0) => return Err("Removing the primary key is not allowed".to_owned()),
                Some(position) => {
                    keys.remove(position);
                }
            },
        }
        self.write(&keys).map_err(|error| self.write_error(&error).to_string())?;
        // A later change must not be undone by a member that has missed it.
        self.configured.lock().take_if(|configured| position(&keys, &configured.text) == Some(0));
        *self.keys.write() = keys;
        self.changed.send_replace(());
        Ok(())
    }

    /// Encrypts with the primary key: nonce, then ciphertext and tag. `None` without keys.
    pub fn seal(&self, context: &[u8], mut text: Vec<u8>) -> Option<Vec<u8>> {
        let cipher = self.keys.read().first()?.cipher.clone();
        // Random nonces allow 2^32 messages with one key before a collision becomes likely. At ten messages a second
        // from each of a hundred members that is seven weeks. As in Consul, only a rotation starts the count anew.
        let mut nonce = [0; NONCE_BYTES];
        rand::fill(&mut nonce).ok()?;
        // Only texts of more than 64 GiB cannot be encrypted. Frames are far smaller.
        cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut text).ok()?;
        text.splice(..0, nonce);
        Some(text)
    }

    /// Decrypts with the first key that fits.
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, text) = sealed.split_at_checked(NONCE_BYTES)?;
        let ciphers: Vec<_> = self.keys.read().iter().map(|key| key.cipher.clone()).collect();
        ciphers.into_iter().find_map(|cipher| {
            let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
            let mut text = text.to_vec();
            let length = cipher.open_in_place(nonce, Aad::from(context), &mut text).ok()?.len();
            text.truncate(length);
            Some(text)
        })
    }

    fn write(&self, keys: &[GossipKey]) -> io::Result<()> {
        let Some(path) = &self.file else { return Ok(()) };
        if let Some(directory) = path.parent() {
            datadir::create_private_directory(directory)?;
        }
        let texts: Vec<&str> = keys.iter().map(|key| key.text.as_str()).collect();
        datadir::write_atomically(path, &serde_json::to_vec_pretty(&texts)?)
    }

    fn write_error(&self, error: &io::Error) -> KeyringError {
        KeyringError::File {
            path: self.file.clone().unwrap_or_default(),
            reason: format!("cannot be written: {error}"),
        }
    }
}

/// Hides the keys.
impl fmt::Debug for Keyring {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Keyring").field("keys", &self.keys.read().len()).field("file", &self.file).finish()
    }
}

impl GossipKey {
    fn parse(text: &str) -> Result<Self, String> {
        let bytes = STANDARD.decode(text).map_err(|error| format!("Error decoding key: {error}"))?;
        let algorithm: &Algorithm = match bytes.len() {
            16 => &AES_128_GCM,
            24 => &AES_192_GCM,
            32 => &AES_256_GCM,
            _ => return Err("key size must be 16, 24 or 32 bytes".to_owned()),
        };
        let key = UnboundKey::new(algorithm, &bytes).map_err(|_| "the key cannot be used".to_owned())?;
        // Encoded anew, so that each key has one text, however it was written.
        Ok(Self { text: STANDARD.encode(&bytes), cipher: Arc::new(LessSafeKey::new(key)) })
    }
}

fn read(path: &Path) -> Result<Option<Vec<GossipKey>>, KeyringError> {
    let file_error = |reason: String| KeyringError::File { path: path.to_owned(), reason };
    let length = match fs::metadata(path) {
        Ok(metadata) => metadata.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(file_error(format!("cannot be read: {error}"))),
    };
    if length > MAX_FILE_BYTES {
        return Err(file_error(format!("is not a key ring: it has {length} bytes")));
    }
    let bytes = fs::read(path).map_err(|error| file_error(format!("cannot be read: {error}")))?;
    let texts: Vec<String> =
        serde_json::from_slice(&bytes).map_err(|error| file_error(format!("is not a JSON list of keys: {error}")))?;
    if texts.is_empty() || texts.len() > MAX_KEYS {
        return Err(file_error(format!("holds {} keys: it must hold 1 to {MAX_KEYS}", texts.len())));
    }
    let keys = texts.iter().enumerate().map(|(position, text)| {
        GossipKey::parse(text).map_err(|reason| file_error(format!("key {}: {reason}", position + 1)))
    });
    keys.collect::<Result<_, _>>().map(Some)
}

/// Key operation on all members of a pool. Keys are base64 texts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyringOperation {
    List,
    /// Add a key for decryption.
    Install(String),
    /// Make an installed key the primary one.
    Use(String),
    /// Remove a key, which must not be the primary one.
    Remove(String),
}

/// Result of a key operation at one member, and its keys afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyringReply {
    pub(super) failed: bool,
    pub(super) message: String,
    pub(super) primary: String,
    pub(super) keys: Vec<String>,
}

/// Result of a key operation in one pool (Consul's `/v1/operator/keyring`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyringReport {
    /// Errors and messages by member name; members without one are left out.
    pub messages: BTreeMap<String, String>,
    /// Number of members that have each key.
    pub keys: BTreeMap<String, usize>,
    /// Number of members with each key as primary key.
    pub primary_keys: BTreeMap<String, usize>,
    /// Number of members that the operation was meant for.
    pub nodes: usize,
    /// Number of members where it failed.
    pub errors: usize,
    /// Number of those that could not read the request, or whose reply this agent could not read.
    pub with_other_keys: usize,
}

impl KeyringReport {
    /// Adds the reply of one member, or the reason why there is none.
    pub(super) fn count(&mut self, name: &str, reply: Result<KeyringReply, String>) {
        self.nodes += 1;
        let reply = match reply {
            Ok(reply) => reply,
            Err(reason) => KeyringReply { failed: true, message: reason, ..KeyringReply::default() },
        };
        self.errors += usize::from(reply.failed);
        if !reply.message.is_empty() {
            self.messages.insert(name.to_owned(), reply.message);
        }
        if reply.failed {
            return;
        }
        *self.primary_keys.entry(reply.primary).or_default() += 1;
        for key in reply.keys {
            *self.keys.entry(key).or_default() += 1;
        }
    }
}

/// A new key of 32 bytes, in base64.
pub fn generate_key() -> String {
    base64::Engine::encode(&base64::prelude::BASE64_STANDARD, ::rand::random::<[u8; 32]>())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use usher_platform::simulation::VolatileDisk;

    use super::*;

    const A: &str = "AAECAwQFBgcICQoLDA0ODw==";
    const B: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";

    fn ring(encrypt: &str) -> Keyring {
        Keyring::load(Some(encrypt), None).unwrap()
    }

    #[test]
    fn keys_have_16_24_or_32_bytes() {
        for bytes in [16, 24, 32] {
            assert!(Keyring::load(Some(&STANDARD.encode(vec![7u8; bytes])), None).unwrap().is_encrypting());
        }
        for invalid in [STANDARD.encode([7u8; 20]), "no base64!".to_owned(), String::new()] {
            assert_matches!(Keyring::load(Some(&invalid), None), Err(KeyringError::Invalid(_)), "{invalid}");
        }
        assert!(!Keyring::load(None, None).unwrap().is_encrypting());
    }

    #[test]
    fn only_the_same_key_in_the_same_context_opens() {
        let (ring, other) = (ring(A), ring(B));
        let sealed = ring.seal(b"context", b"text".to_vec()).unwrap();
        assert_eq!(sealed.len(), 4 + ENCRYPTION_OVERHEAD_BYTES);
        assert_eq!(ring.open(b"context", &sealed).as_deref(), Some(&b"text"[..]));
        assert_eq!(ring.open(b"another", &sealed), None);
        assert_eq!(other.open(b"context", &sealed), None);
        assert_eq!(ring.open(b"context", &sealed[..10]), None);
        assert_ne!(ring.seal(b"context", b"text".to_vec()).unwrap(), sealed, "a nonce is used once");
        assert_eq!(Keyring::default().seal(b"", Vec::new()), None);
    }

    #[test]
    fn a_rotation_loses_nothing() {
        let (one, two) = (ring(A), ring(A));
        let decrypts = |from: &Keyring, to: &Keyring| to.open(b"", &from.seal(b"", b"x".to_vec()).unwrap()).is_some();
        let steps =
            [KeyringOperation::Install(B.into()), KeyringOperation::Use(B.into()), KeyringOperation::Remove(A.into())];
        for operation in &steps {
            for ring in [&one, &two] {
                assert!(!ring.apply(operation).failed);
                assert!(decrypts(&one, &two) && decrypts(&two, &one), "{operation:?}");
            }
        }
        assert_eq!(one.apply(&KeyringOperation::List).keys, [B]);
    }

    #[test]
    fn the_configured_key_counts_once_the_kept_one_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = || Some(directory.path().join("local.keyring"));
        drop(Keyring::load(Some(A), file()).unwrap());
        assert!(Keyring::load(Some(A), file()).unwrap().configured_key().is_none());
        let kept = Keyring::load(Some(B), file()).unwrap();
        assert_eq!(kept.primary_key().as_deref(), Some(A), "the configuration may be the outdated one");
        assert_eq!(ring(B).seal(b"", b"x".to_vec()).and_then(|sealed| kept.open(b"", &sealed)), None);
        assert_eq!(kept.configured_key().and_then(|it| it.primary_key()).as_deref(), Some(B));
        kept.adopt_configured_key().unwrap();
        assert_eq!(kept.apply(&KeyringOperation::List).keys, [B]);
        assert_eq!(Keyring::load(None, file()).unwrap().apply(&KeyringOperation::List).keys, [B]);
        assert!(kept.configured_key().is_none());
        assert!(!kept.offer(B) && kept.offer(A) && !kept.offer("no key"));
        assert_eq!(kept.configured_key().and_then(|it| it.primary_key()).as_deref(), Some(A));
        assert!(
            !kept.apply(&KeyringOperation::Install(A.to_owned())).failed && kept.offer(A),
            "installed, but not used"
        );
        kept.adopt_configured_key().unwrap();
        assert_eq!((kept.primary_key().as_deref(), kept.key_count()), (Some(A), 1));
    }

    #[test]
    fn errors_have_consuls_texts() {
        let failed = |ring: &Keyring, operation| {
            let reply = ring.apply(&operation);
            assert!(reply.failed);
            reply.message
        };
        assert_eq!(failed(&ring(A), KeyringOperation::Use(B.into())), "Requested key is not in the keyring");
        assert_eq!(failed(&ring(A), KeyringOperation::Remove(A.into())), "Removing the primary key is not allowed");
        assert_eq!(failed(&ring(A), KeyringOperation::Install("AAAA".into())), "key size must be 16, 24 or 32 bytes");
        assert_eq!(failed(&Keyring::default(), KeyringOperation::List), "Keyring is empty (encryption not enabled)");
        assert_eq!(
            failed(&Keyring::default(), KeyringOperation::Install(A.into())),
            "No keyring to modify (encryption not enabled)"
        );
    }

    #[test]
    fn the_file_outlives_the_configuration() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("serf/local.keyring");
        let load = |encrypt: Option<&str>| Keyring::load(encrypt, Some(file.clone()));
        assert!(!load(None).unwrap().is_encrypting());
        let ring = load(Some(A)).unwrap();
        assert!(!ring.apply(&KeyringOperation::Install(B.into())).failed);
        assert!(!ring.apply(&KeyringOperation::Use(B.into())).failed);
        let saved = load(Some(A)).unwrap().apply(&KeyringOperation::List);
        assert_eq!((saved.primary.as_str(), saved.keys.as_slice()), (B, &[B.to_owned(), A.to_owned()][..]));
        for torn in ["", "[", "[]", "{}", "[\"AAAA\"]", "[1]"] {
            fs::write(&file, torn).unwrap();
            assert_matches!(load(Some(A)), Err(KeyringError::File { .. }), "{torn}");
        }
    }

    #[test]
    fn a_report_counts_members_and_errors() {
        let mut report = KeyringReport::default();
        report.count("n1", Ok(ring(A).apply(&KeyringOperation::List)));
        report.count("n2", Ok(ring(A).apply(&KeyringOperation::Use(B.into()))));
        report.count("n3", Err("no response".to_owned()));
        assert_eq!((report.nodes, report.errors), (3, 2));
        assert_eq!(report.keys, [(A.to_owned(), 1)].into());
        assert_eq!(report.messages.keys().collect::<Vec<_>>(), ["n2", "n3"]);
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn acknowledged_keys_survive_a_power_loss() {
        let load = |disk: &VolatileDisk| Keyring::load(Some(A), Some(disk.path().join("serf/local.keyring"))).unwrap();
        let keys = |ring: &Keyring| (ring.primary_key(), ring.apply(&KeyringOperation::List).keys);
        let disk = VolatileDisk::empty();
        let ring = load(&disk);
        let mut states = vec![keys(&ring)];
        for operation in
            [KeyringOperation::Install(B.into()), KeyringOperation::Use(B.into()), KeyringOperation::Remove(A.into())]
        {
            assert!(!ring.apply(&operation).failed);
            disk.acknowledge();
            states.push(keys(&ring));
        }
        disk.power_losses().for_each(|loss| loss.assert_recovered(&keys(&load(&loss.disk)), &states));
    }
}
