//! Tests of DNS without the binary: the pure core with packets, and the server's sockets on loopback.
//!
//! All suites are in one program, since each further one takes time to link and run. Only suites that count memory have
//! their own, because they need their own allocator.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic, reason = "for tests alone")]
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, unused_imports, reason = "helpers of the tests that need Linux")
)]

mod aliases;
mod answers;
mod browsing;
mod cached_answers;
#[path = "../common/mod.rs"]
mod common;
mod dnssec;
mod domain_recursors;
mod dotted_services;
mod edns;
mod existence;
mod fitting;
mod hostile;
mod identities;
mod large_sets;
mod node_names;
mod outages;
mod partial_data;
mod parts;
mod queries;
mod quic;
mod recursors;
mod secondary;
mod selection;
mod serving;
mod stable_names;
mod targets;
mod tcp;
mod upstream;
mod writing;
mod zone;
mod zone_files;

// This suite runs twice. The file checks its module name to select the variant.
#[allow(clippy::duplicate_mod, reason = "that is the point")]
#[path = "tcp.rs"]
mod tls;
