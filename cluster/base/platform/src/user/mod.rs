//! The change from root to the user that `USHER_USER` names. The container image sets this variable: its process starts as
//! root, so that it can take over a volume that root has written.

#[cfg(not(linux))]
mod fallback;
#[cfg(linux)]
mod linux;

use std::{env, fmt, io, path::Path};

#[cfg(not(linux))]
use self::fallback as system;
#[cfg(linux)]
use self::linux as system;
use crate::host::{group_id, user_id};

const USER_VARIABLE: &str = "USHER_USER";

/// A user with its primary group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessUser {
    uid: u32,
    gid: u32,
}

/// Files that the process still uses after the change.
#[derive(Clone, Copy, Debug, Default)]
pub struct NeededFiles<'a> {
    /// A directory that is created if it is missing, and given to the user with all that is in it. If it belongs to
    /// another user than root, the process changes to that one instead: a directory of the host stays with its owner.
    pub directory: Option<&'a Path>,
    /// A unix socket of another program. The user becomes a member of its group.
    pub socket: Option<&'a Path>,
}

#[derive(Debug, thiserror::Error)]
#[error("{USER_VARIABLE}={0} names no user of this system: set it to USER or USER:GROUP, by name or number")]
pub struct UnknownUser(String);

#[derive(Debug, thiserror::Error)]
#[error(
    "This process stays root, because it cannot change to the user {user}: {source}. Start it as that user, or accept \
     root with {USER_VARIABLE}=root"
)]
pub struct UserChangeError {
    user: ProcessUser,
    source: io::Error,
}

impl ProcessUser {
    /// The user that owns nothing.
    pub const NOBODY: Self = Self { uid: 65_534, gid: 65_534 };

    /// The user to change to. `None` if the variable is not set or names root, or if this process is not root.
    pub fn requested() -> Result<Option<Self>, UnknownUser> {
        let text = env::var(USER_VARIABLE).unwrap_or_default();
        if matches!(text.as_str(), "" | "root") || !system::is_root() {
            return Ok(None);
        }
        let user = Self::parse(&text).ok_or(UnknownUser(text))?;
        Ok(Some(user).filter(|user| user.uid != 0))
    }

    /// Without a group, the group has the name or the number of the user.
    fn parse(text: &str) -> Option<Self> {
        let (user, group) = text.split_once(':').unwrap_or((text, text));
        Some(Self {
            uid: user.parse().ok().or_else(|| user_id(user))?,
            gid: group.parse().ok().or_else(|| group_id(group))?,
        })
    }

    /// Leaves root for good, and returns the new user. Of root's privileges only listening on ports below 1024 remains, for
    /// this thread and those that it starts afterwards.
    pub fn assume(self, files: NeededFiles<'_>) -> Result<Self, UserChangeError> {
        system::assume(self, files).map_err(|source| UserChangeError { user: self, source })
    }
}

impl fmt::Display for ProcessUser {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.uid, self.gid)
    }
}
