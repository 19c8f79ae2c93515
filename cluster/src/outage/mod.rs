//! Probes, rules and gossip tags for the time in which servers and hosts do not reach each other.
//!
//! - `roll_call`: whether hosts that seem dead are so, or the agent that misses them is cut off.
//! - `tags`: what the leader and client agents say of that in gossip.
//! - `hold_back`: the rule for hosts and leases that are lost together.
//! - `takeover`: a new leader's announcement that the former one is silent.
//!
//! `leader::catalog_maintenance` and `agent::freshness` run them.

pub(crate) mod hold_back;
pub(crate) mod roll_call;
pub(crate) mod tags;
pub(crate) mod takeover;
