//! The fuzz targets of all parsers. libFuzzer runs them (`tests/fuzz/run`), and every `cargo test` replays the inputs in
//! `testdata/fuzz`.
//!
//! A target accepts any bytes, and panics if an invariant is violated or if it takes far more memory than its input has
//! bytes. It adds the checksums and signatures that would keep a fuzzer out. No target opens a socket or resolves a name.
//! Private parsers are reached through the module `fuzzing` of their crate.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a target that panics has failed"
)]

mod archives;
mod catalog;
#[path = "../../../dns/tests/common/mod.rs"]
mod common;
mod dns_frames;
#[path = "../../../dns/tests/common/fuzzing/mod.rs"]
mod dns_packets;
mod http;
mod input;
mod languages;
mod memory;
mod messages;
mod raft;

const MIB: usize = 1024 * 1024;
/// Memory that a target may take for each byte of its input. An empty block of HCL, `a{}`, takes half as much.
const MEMORY_PER_BYTE: usize = 1024;

/// A parser, with what checks its results.
pub struct FuzzTarget {
    /// Also the name of its directory in `testdata/fuzz`.
    pub name: &'static str,
    check: fn(&[u8]),
    /// Memory in MiB that it may take for any input.
    base_mib: usize,
}

const fn target(name: &'static str, check: fn(&[u8]), base_mib: usize) -> FuzzTarget {
    FuzzTarget { name, check, base_mib }
}

/// All targets. The large allowances are for regular expressions and compressed data, whose limits do not depend on
/// their length, and for the catalogs that DNS answers from.
pub static TARGETS: &[FuzzTarget] = &[
    target("acl_rules", languages::acl_rules, 1),
    target("address_template", languages::address_template, 64),
    target("consul", archives::consul, 64),
    target("eureka", http::eureka, 1),
    target("filter", languages::filter, 128),
    target("gossip", messages::gossip, 4),
    target("hcl", languages::hcl, 4),
    target("join_string", messages::join_string, 1),
    target("json", http::json, 64),
    target("jwt", http::jwt, 128),
    target("msgpack", messages::msgpack, 64),
    target("raft", raft::raft, 64),
    target("request_line", http::request_line, 1),
    target("rpc", messages::rpc, 64),
    target("zone_file", languages::zone_file, 16),
    // DNS messages
    target("frames", dns_frames::frames, 1),
    target("limited", dns_packets::limited::run, 64),
    target("metadata", usher_dns::fuzzing::metadata, 1),
    target("question", dns_packets::question::run, 64),
    target("recursor_reply", usher_dns::fuzzing::recursor_reply, 16),
    target("reply", dns_packets::reply::run, 64),
    target("transfer", usher_dns::fuzzing::transfer, 1),
    target("update", usher_dns::fuzzing::update, 4),
];

impl FuzzTarget {
    /// Panics if the input reveals a bug.
    pub fn run(&self, input: &[u8]) {
        let taken = memory::peak_of(|| (self.check)(input));
        let allowed = self.base_mib * MIB + input.len() * MEMORY_PER_BYTE;
        assert!(taken <= allowed, "{} bytes of input take {taken} bytes of memory", input.len());
    }
}

#[cfg(test)]
mod tests;
