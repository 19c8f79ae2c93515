//! The key-value store, for shared settings and locks.
//!
//! ```text
//!   KvOperation ─► crate::apply ─► KvTable ─► crate::query (one key, a prefix, names up to a separator)
//!                       │
//!                       └──► session: lock holders
//! ```
//!
//! Keys are case-sensitive texts, ordered by their bytes. Slashes have no meaning except as a `separator`. The semantics
//! and refusals of operations are Consul's. Pure.

mod operation;
mod pair;
mod table;
mod tree;

pub(crate) use self::table::KvTable;
pub use self::{
    operation::{KvOperation, KvVerb},
    pair::KvPair,
};
