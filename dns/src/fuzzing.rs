//! Entry points that fuzz private modules. Compiled for `tests/fuzz`.
//!
//! Those for public modules are in `dns/tests/common/fuzzing`. Inputs are kept in `testdata/fuzz`.

pub use usher_dns_core::{
    answer::metadata::fuzzing::run as metadata, update::fuzzed as update, zone_transfer::fuzzed as transfer,
};

pub use crate::recurse::fuzzing::run as recursor_reply;
