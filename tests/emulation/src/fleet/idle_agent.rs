//! An emulated client agent at rest, in a cluster without ACLs and TLS. It subscribes to its node alone.

use std::net::SocketAddr;

use anyhow::{Result, bail};
use tokio::time::sleep_until;
use usher_catalog::SubscriptionKey;
use usher_rpc::{
    message::RpcResponse,
    wire::{self, ANSWER, FAILURE},
};

use super::{periodic_requests::PeriodicRequests, rpc_connection::RpcConnection};
pub use crate::layout::{host_address, node_name};

/// Id of the subscription.
const OWN_NODE: u64 = 1;

/// Runs one of that many `hosts` until something fails.
pub async fn run(host: u32, hosts: u32, server: SocketAddr) -> Result<()> {
    let mut connection = RpcConnection::open(None, host, server).await?;
    let key = SubscriptionKey::node(&node_name(host));
    let subscribe = |connection: &mut RpcConnection| connection.queue_subscription(OWN_NODE, key.clone().into());
    subscribe(&mut connection)?;
    let mut periodic = PeriodicRequests::new(node_name(host), String::new(), hosts);
    loop {
        connection.flush().await?;
        let mut frames = Vec::new();
        tokio::select! {
            received = connection.receive() => frames = received?,
            () = sleep_until(periodic.next_due()) => periodic.queue_due(&mut connection)?,
        }
        for frame in frames {
            periodic.note_input();
            match (frame.kind, frame.id) {
                (ANSWER, _) => {
                    if let RpcResponse::View(update) = wire::decode(&frame.body)? {
                        periodic.note_progress(update.applied_index);
                    }
                }
                // A server ends subscriptions when it gets a leader.
                (FAILURE, OWN_NODE) => subscribe(&mut connection)?,
                (FAILURE, id) => bail!("request {id} failed: {}", wire::decode_error(&frame.body)?),
                _ => {}
            }
        }
    }
}
