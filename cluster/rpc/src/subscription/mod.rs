//! Subscriptions: a client agent keeps only those parts of the catalog that were queried, and servers push their
//! changes.
//!
//! ```text
//!   server:  catalog ─► watch ─► SubscriptionUpdate, pushed to every subscribed agent
//!   client:  first query ─► SubscriptionCache ─► subscription_task ─► SubscriptionUpdate ─► the client's own Catalog
//!            later queries ─────────────────────────────────────────► answered from there, without an RPC
//! ```
//!
//! - `update_feed`: the server's side. `subscriber_acl`: filters updates by the subscriber's tokens.
//!   `token_permissions`: what these may read. `shared_filters`: shares permissions and results.
//!   `datacenter_relay`: relays other datacenters' catalogs.
//! - `subscription_cache`: the client's side. `partial_catalog`: its subscriptions and their data. `subscription_task`:
//!   runs one of them. `write_history`: what this agent wrote. `saved_copy`: the data on disk.
//!   `subscriber_tokens`: the tokens that it subscribes with. `subscription_opener`: finds a server that accepts one.
//!   `read_confirmation`: shows that a service is current, for reads that must not be stale. `program_rooms`: the limits
//!   for subscriptions that the HTTP API begins. `service_lists`: the callers' last lists of all services.
//! - `upstream_servers`: the servers in use. `server_monitor`: polls the current one for its applied index and leader.
//! - `server_selector`: the choice of the server. `upstream`: the RPCs to it. Both are traits, so that this module does
//!   not depend on the transport.

mod datacenter_relay;
mod partial_catalog;
mod program_rooms;
mod read_confirmation;
mod saved_copy;
mod saved_rights;
mod server_monitor;
pub mod server_selector;
mod service_lists;
mod shared_filters;
mod subscriber_acl;
mod subscriber_tokens;
mod subscription_cache;
mod subscription_opener;
mod subscription_task;
#[cfg(test)]
mod tests;
mod token_permissions;
mod update_feed;
mod upstream;
mod upstream_servers;
mod write_history;

pub use usher_catalog::{SubscriptionKey, SubscriptionSnapshot};

pub use self::{
    datacenter_relay::{relay_once, relay_updates},
    partial_catalog::registered_texts,
    program_rooms::{NoRoom, ProgramRoom},
    saved_copy::CopyFile,
    service_lists::{ServiceList, ServiceLists},
    shared_filters::SharedFilters,
    subscriber_acl::{ReadRules, SubscriberAcl},
    subscriber_tokens::SubscriberTokens,
    subscription_cache::{LocalCacheOptions, RemoteCacheOptions, SubscriptionCache},
    update_feed::{UpdateFeed, readable_update, service_version},
    upstream_servers::MOVE_TIME_EACH,
};
pub use crate::message::SubscriptionUpdate;

/// The parts that all tasks of a [`SubscriptionCache`] share.
struct SubscriptionContext {
    catalog: partial_catalog::PartialCatalog,
    servers: upstream_servers::UpstreamServers,
    /// This agent's writes in the servers' current history.
    writes: write_history::WriteHistory,
}
