//! Forwards of TCP ports and unix sockets: from a client's connection to the relay with an instance.

use std::{io, sync::Arc, time::Duration};

use tracing::debug;

use crate::{
    connections::Connection,
    connector::connect,
    forward::{ConnectionPermit, Forward, InstanceSearch, InstanceUsage},
    proxy_protocol::ClientTransport,
    relay::{ClientListener, RelaySocket, relay},
};

/// Pause after the system could not accept a connection, mostly because the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections until the future is dropped.
pub(crate) async fn accept(forward: Arc<Forward>, listener: ClientListener) {
    loop {
        match listener.accept().await {
            Ok((client, address)) => {
                if let Some(admission) = forward.admit(address) {
                    admission.spawn(|admission| serve(admission, client));
                }
            }
            // The client has given up.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                forward.refuse(&format!("cannot accept a connection: {error}"));
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

#[expect(clippy::manual_async_fn, reason = "an async fn has its arguments twice, in the memory of each connection")]
fn serve(admission: ConnectionPermit, mut client: RelaySocket) -> impl Future<Output = ()> {
    async move {
        let ConnectionPermit { forward, connection, .. } = &admission;
        // Boxed, because it is larger than everything that an open connection needs.
        let (usage, mut instance) = match Box::pin(connect_to_best(forward, connection)).await {
            Ok(connected) => connected,
            Err(reason) => return forward.refuse(&reason),
        };
        let header = forward.proxy_protocol().map_or_else(Vec::new, |version| {
            version.header(ClientTransport::Stream, connection.client.zip(client.local_address()).map(Into::into))
        });
        if let Err(error) = relay(&mut client, &mut instance, header, &connection.traffic, &connection.keepalive).await
        {
            debug!(forward = forward.name(), instance = usage.instance.name, %error, "A connection was reset");
        }
    }
}

/// Connects to the best instance that accepts. The error is the reason why there is none.
async fn connect_to_best<'f>(
    forward: &'f Forward,
    connection: &'f Connection,
) -> Result<(InstanceUsage<'f>, RelaySocket), String> {
    let mut attempts = InstanceSearch::new();
    loop {
        let usage = forward.next_instance(&mut attempts, connection).await?;
        let timeout = forward.options().connect_timeout;
        match connect(&usage.instance, timeout).await {
            Ok((socket, address)) => {
                usage.record_connection(address);
                usage.record_success();
                return Ok((usage, socket));
            }
            Err(error) => usage.record_error(&error, &mut attempts)?,
        }
    }
}
