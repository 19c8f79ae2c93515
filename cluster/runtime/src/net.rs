//! Sockets for all traffic between agents. RPC and gossip use them instead of tokio's, so that a whole cluster can run
//! in one process on a simulated network.
//!
//! Without the feature `simulation` they are tokio's own types. Streams are split with `tokio::io::split`.

#[cfg(not(feature = "simulation"))]
pub use tokio::net::{TcpListener, TcpStream, UdpSocket};

#[cfg(feature = "simulation")]
pub use crate::simulation::sockets::{TcpListener, TcpStream, UdpSocket};
