//! The status of forwards, for people and metrics.

use std::{net::IpAddr, ops::AddAssign};

/// A forward, with its instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardStatus {
    pub listen: String,
    pub target: String,
    /// Connections that were refused, because there was no instance or a limit was reached.
    pub refused: u64,
    /// Why the last one was refused; empty if none was.
    pub last_refusal: String,
    /// Why there are no instances; empty if there are some.
    pub reason: String,
    /// Its instances, and those that still have connections.
    pub instances: Vec<InstanceStatus>,
    /// The clients with the most connections, open ones first.
    pub clients: Vec<ClientStatus>,
}

/// A host that connects to a forward.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientStatus {
    /// Its address; `None` for all clients of a unix socket.
    pub address: Option<IpAddr>,
    pub open: u64,
    /// Connections since the forward began, refused ones too.
    pub connections: u64,
}

impl ClientStatus {
    /// Its address, or `local`.
    pub fn name(&self) -> String {
        self.address.map_or_else(|| "local".to_owned(), |address| address.to_string())
    }
}

/// An instance of a forward.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceStatus {
    /// `HOST:PORT`.
    pub name: String,
    /// Its weight; 0 while it drains.
    pub weight: u16,
    /// Whether it may get connections. If not, it only has old ones.
    pub is_listed: bool,
    /// Whether it is left out for a moment, because it refused a connection.
    pub is_left_out: bool,
    pub open: u32,
    /// Connections made since the forward began.
    pub connections: u64,
    /// Connections that it refused or did not accept in time.
    pub errors: u64,
    /// Bytes of all its connections.
    pub traffic: Traffic,
}

impl InstanceStatus {
    /// Its state in one word.
    pub fn state(&self) -> &'static str {
        match self {
            Self { is_listed: false, .. } => "gone",
            Self { is_left_out: true, .. } => "refusing",
            Self { weight: 0, .. } => "draining",
            _ => "ready",
        }
    }
}

/// Numbers of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub to_instance: u64,
    pub to_client: u64,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.to_instance += other.to_instance;
        self.to_client += other.to_client;
    }
}
