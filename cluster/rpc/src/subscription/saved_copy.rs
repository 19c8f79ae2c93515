//! A client agent's copy of the catalog on disk, for a start without servers. It is a cache: it may be deleted at any time.
//!
//! ```text
//!   subscriptions ─► seldom: CRC-32, MessagePack ─► <data dir>/catalog-copy ─► next start: subscribed to at once,
//!                                                                              and published if no server sends them
//! ```
//!
//! The file has what the agent's own tokens may read, and counts only with the same tokens. It also has the permissions
//! of the tokens that applications use here, such as for heartbeats, and their last lists of all services. It has
//! no secret.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use usher_catalog::{
    SubscriptionSource as _,
    acl::{AclToken, Secret},
    authz::AclResolver,
};
use usher_model::{Service, msgpack};
use usher_platform::{blocking, clock, datadir::write_atomically};

use super::{
    ProgramRoom, SubscriptionCache, SubscriptionKey, SubscriptionSnapshot, partial_catalog::StoredPart,
    saved_rights::rights_key, service_lists::ListsByToken, subscriber_tokens::own_tokens,
};

/// File name.
const FILE: &str = "catalog-copy";
/// A longer file is neither written nor read.
const MAX_FILE_BYTES: u64 = 256 * 1024 * 1024;

/// Contents of the file.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct SavedCopy {
    /// Digest of the datacenter and the tokens that the data was fetched with.
    #[serde(with = "usher_model::binary")]
    fetched_with: Vec<u8>,
    parts: Vec<SavedPart>,
    /// The permissions of other tokens than the agent's own. Each key has a [`rights_key`] in place of the secret.
    #[serde(default)]
    caller_rights: Vec<SavedPart>,
    /// The agent's own services as the catalog had them, so that it can list its changes after a start without servers.
    #[serde(default)]
    own_services: Vec<Arc<Service>>,
    #[serde(default)]
    service_lists: ListsByToken,
}

/// The data of one subscription.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct SavedPart {
    /// That of a token's permissions has the token's position among the agent's own in place of its secret.
    key: SubscriptionKey,
    /// When it was last known to be current, in seconds since 1970.
    current_at: u64,
    applied_index: u64,
    content: SubscriptionSnapshot,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    room: Option<ProgramRoom>,
}

/// Saves and restores the subscriptions of a client agent.
pub struct CopyFile {
    path: PathBuf,
    datacenter: String,
    cache: Arc<SubscriptionCache>,
    acl_resolver: Arc<AclResolver>,
    /// The agent's tokens when the copy was last current. Other ones may have other rights.
    tokens: Vec<Secret>,
    /// The parts from before the start, until they are published.
    reserve: Option<Vec<SavedPart>>,
    /// The cache's number of updates at the last write.
    saved_updates: u64,
    own_services: Vec<Arc<Service>>,
    has_warned: bool,
}

impl CopyFile {
    /// Reads the file, and subscribes to all its parts. A file that cannot be used is ignored.
    pub async fn open(
        data_dir: &Path,
        datacenter: &str,
        cache: Arc<SubscriptionCache>,
        acl_resolver: Arc<AclResolver>,
    ) -> Self {
        let path = data_dir.join(FILE);
        let tokens = tokens_of(&acl_resolver);
        let datacenter = datacenter.to_owned();
        let mut file = Self {
            path,
            datacenter,
            cache,
            acl_resolver,
            tokens,
            reserve: None,
            saved_updates: 0,
            own_services: Vec::new(),
            has_warned: false,
        };
        let path = file.path.clone();
        let parts = match blocking::run(move || read(&path)).await.and_then(|read| read) {
            Ok(saved) if saved.fetched_with == file.digest() => {
                file.cache.saved_rights.replace(saved.caller_rights.into_iter().map(|part| part.into_stored(false)));
                file.own_services = saved.own_services;
                file.cache.service_lists.restore(saved.service_lists);
                saved.parts
            }
            Ok(_) => {
                tracing::info!(target: "agent", "Ignoring the stored catalog cache: the tokens or the datacenter differ");
                Vec::new()
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                tracing::warn!(
                    target: "agent", path = %file.path.display(), %error,
                    "Ignoring the stored catalog cache: it cannot be read. Servers send the data again"
                );
                Vec::new()
            }
        };
        let parts: Vec<SavedPart> = parts.into_iter().filter_map(|part| file.with_secret(part)).collect();
        for part in &parts {
            file.cache.context.catalog.hold_saved(&part.key, &part.content);
            match part.room {
                // A part without room is fetched when it is read.
                Some(room) => _ = file.cache.start_for_program(&part.key, room),
                None => _ = file.cache.start_subscription(&part.key),
            }
        }
        file.reserve = Some(parts);
        file
    }

    /// Age of the oldest part that is not published yet.
    pub fn reserve_age(&self) -> Option<Duration> {
        self.reserve.iter().flatten().filter(|part| self.cache.age(&part.key).is_none()).map(SavedPart::age).max()
    }

    /// Publishes the parts that no server has sent since the start.
    pub fn fall_back(&mut self) {
        let Some(parts) = self.reserve.take() else { return };
        let has_same_log = self.cache.writes().is_first_history();
        self.cache.context.catalog.fall_back(parts.into_iter().map(|part| part.into_stored(has_same_log)).collect());
    }

    /// Records that the copy is current.
    pub fn mark_current(&mut self) {
        self.tokens = tokens_of(&self.acl_resolver);
        // Drop the saved permissions: a server can resolve tokens again.
        self.cache.saved_rights.replace([]);
    }

    /// Whether servers have sent data since the last write.
    pub fn has_news(&self) -> bool {
        self.update_count() != self.saved_updates
    }

    fn update_count(&self) -> u64 {
        self.cache.context.catalog.update_count() + self.cache.service_lists.change_count()
    }

    /// The agent's own services in the file.
    pub fn own_services(&self) -> &[Arc<Service>] {
        &self.own_services
    }

    /// Writes the file, unless it is better than what this agent has. Without `own_services` it keeps those that it has.
    /// No part is newer than the `silence` of the servers, although its subscription may not have ended yet.
    pub async fn save(&mut self, own_services: Option<Vec<Arc<Service>>>, silence: Duration) {
        let catalog = &self.cache.context.catalog;
        if catalog.update_count() == 0 || self.reserve_age().is_some() || self.tokens != tokens_of(&self.acl_resolver) {
            return;
        }
        self.saved_updates = self.update_count();
        let keys = catalog.filled_keys();
        let state = catalog.published().state();
        let now = clock::now();
        // The agent compares its registrations with its own node, which therefore has to come from a server.
        let mut dated = Vec::new();
        let mut dated_rights = Vec::new();
        for key in keys.into_iter().filter(|key| key != catalog.own_node()) {
            let Some(current_at) = self.cache.age(&key).map(|age| seconds(now - age.max(silence))) else { continue };
            let room = catalog.room_of(&key);
            match (self.without_secret(&key), &key) {
                (Some(saved_key), _) => dated.push((saved_key, current_at, room, key)),
                (None, SubscriptionKey::Rights(secret)) => {
                    dated_rights.push((rights_key(secret), current_at, room, key))
                }
                (None, _) => {}
            }
        }
        let own_services = own_services.unwrap_or_else(|| self.own_services.clone());
        self.own_services.clone_from(&own_services);
        let path = self.path.clone();
        let fetched_with = self.digest();
        let service_lists = self.cache.service_lists.all();
        let written = blocking::run(move || {
            let part = |(key, current_at, room, real_key)| {
                let applied_index = state.subscription_index(&real_key)?;
                Some(SavedPart { content: state.held_snapshot(&real_key)?, key, current_at, applied_index, room })
            };
            let parts = dated.into_iter().filter_map(part).collect();
            let caller_rights =
                dated_rights.into_iter().filter_map(part).filter(|it| !it.content.is_absent()).collect();
            write(&path, &SavedCopy { fetched_with, parts, caller_rights, own_services, service_lists })
        });
        match written.await.and_then(|written| written) {
            Ok(()) => self.has_warned = false,
            Err(_) if std::mem::replace(&mut self.has_warned, true) => {}
            Err(error) => tracing::warn!(
                target: "agent", path = %self.path.display(), %error,
                "Cannot store the catalog cache: after a restart this agent needs a server"
            ),
        }
    }

    fn digest(&self) -> Vec<u8> {
        let texts: Vec<&str> =
            [self.datacenter.as_str()].into_iter().chain(self.tokens.iter().map(Secret::reveal)).collect();
        Secret::new(texts.join("\n")).digest().as_bytes().to_vec()
    }

    /// The key as the file has it; `None` if its data is not saved.
    fn without_secret(&self, key: &SubscriptionKey) -> Option<SubscriptionKey> {
        match key {
            SubscriptionKey::Rights(secret) => {
                let position = self.tokens.iter().position(|token| token == secret)?;
                Some(SubscriptionKey::Rights(Secret::new(position.to_string())))
            }
            SubscriptionKey::Access => None,
            key => Some(key.clone()),
        }
    }

    fn with_secret(&self, mut part: SavedPart) -> Option<SavedPart> {
        if let SubscriptionKey::Rights(secret) = &mut part.key {
            *secret = self.tokens.get(secret.reveal().parse::<usize>().ok()?)?.clone();
        }
        Some(part)
    }
}

impl SavedPart {
    /// Its index counts only if the servers still have the same log.
    fn into_stored(self, has_same_log: bool) -> StoredPart {
        let applied_index = if has_same_log { self.applied_index } else { 0 };
        StoredPart { age: self.age(), applied_index, key: self.key, content: self.content }
    }

    /// Zero if the clock was set back.
    fn age(&self) -> Duration {
        Duration::from_secs(seconds(clock::now()).saturating_sub(self.current_at))
    }
}

/// The tokens whose rights the copy has; none without access control.
fn tokens_of(acl_resolver: &AclResolver) -> Vec<Secret> {
    let anonymous = acl_resolver.settings().enabled.then(|| AclToken::ANONYMOUS_SECRET.into());
    anonymous.into_iter().chain(own_tokens(acl_resolver)).collect()
}

fn seconds(time: SystemTime) -> u64 {
    clock::since_1970(time).as_secs()
}

fn read(path: &Path) -> io::Result<SavedCopy> {
    if fs::metadata(path)?.len() > MAX_FILE_BYTES {
        return Err(io::Error::other("it is too long"));
    }
    let bytes = fs::read(path)?;
    let intact =
        bytes.split_first_chunk().filter(|(checksum, body)| u32::from_be_bytes(**checksum) == crc32fast::hash(body));
    let (_, body) = intact.ok_or_else(|| io::Error::other("it is damaged"))?;
    msgpack::decode(body).map_err(io::Error::other)
}

fn write(path: &Path, copy: &SavedCopy) -> io::Result<()> {
    let mut body = Vec::new();
    msgpack::encode(&mut body, copy).map_err(io::Error::other)?;
    if body.len() as u64 >= MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it has more than {MAX_FILE_BYTES} bytes")));
    }
    write_atomically(path, &[&crc32fast::hash(&body).to_be_bytes(), body.as_slice()].concat())
}
