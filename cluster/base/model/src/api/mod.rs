//! The JSON of the HTTP API, as the server writes it and commands read it.

/// Header of a response with its warnings.
pub const WARNING_HEADER: &str = "x-usher-warning";

/// Text between two warnings in the header.
pub const WARNING_SEPARATOR: &str = " | ";
