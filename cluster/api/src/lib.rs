//! Usher's HTTP API with its web page, filter expressions, JSON web tokens, the schemas of definitions and
//! configuration, and the log.
//!
//! Knows nothing of the command line, nor of an agent's configuration.

pub mod http;
pub mod jwt;
pub mod logging;
