//! Entry points that fuzz private modules, for `tests/fuzz`.

pub use crate::rpc::fuzzing::{RpcEffect, message as rpc_message};
