//! The settings of forwards: ports of a host that lead to the instances of a service.

mod listen_address;
mod options;
mod spec;

pub use self::{
    listen_address::{InvalidListenAddress, ListenAddress, destination},
    options::ForwardOptions,
    spec::{ForwardSpec, InvalidForward, ProxyVersion},
};
