//! An emulated client agent at rest, in a cluster without ACLs and TLS. It subscribes to its node alone. It does not gossip:
//! that costs a server the same in a pool of any size.

use std::net::SocketAddr;

use anyhow::{Result, bail};
use serde_json::json;
use tokio::time::sleep_until;

pub use super::layout::{host_address, node_name};
use super::{
    periodic_requests::{CallResponse, PeriodicRequests},
    rpc_connection::{ANSWER, FAILURE, RpcConnection, SUBSCRIBE},
};

/// Id of the subscription.
const OWN_NODE: u64 = 1;

/// Runs one of that many `hosts` until something fails.
pub async fn run(host: u32, hosts: u32, server: SocketAddr) -> Result<()> {
    let mut connection = RpcConnection::open(None, host_address(host), server).await?;
    let key = json!({"Node": node_name(host)});
    let subscribe =
        |connection: &mut RpcConnection| connection.queue(SUBSCRIBE, OWN_NODE, &4_u32.to_be_bytes(), Some(&key));
    subscribe(&mut connection)?;
    let mut periodic = PeriodicRequests::new(node_name(host), String::new(), hosts);
    loop {
        connection.flush().await?;
        tokio::select! {
            received = connection.receive() => received.map(|()| periodic.note_input())?,
            () = sleep_until(periodic.next_due()) => periodic.queue_due(&mut connection)?,
        }
        while let Some(frame) = connection.next_frame() {
            match (frame.kind, frame.id) {
                (ANSWER, _) => {
                    if let CallResponse::View { as_of } = rmp_serde::from_slice(&frame.body[1..])? {
                        periodic.note_progress(as_of);
                    }
                }
                // A server ends subscriptions when it gets a leader.
                (FAILURE, OWN_NODE) => subscribe(&mut connection)?,
                (FAILURE, id) => bail!("request {id} failed: {}", String::from_utf8_lossy(&frame.body)),
                _ => {}
            }
        }
    }
}
