//! Forwards of UDP ports. The datagrams of one client address are a session, which counts as a connection.
//!
//! ```text
//!   clients ─► DatagramListener ─► queue of the session ─► its task ─► its socket ─► instance
//!                     ▲──────────────── replies ──────────────┘
//! ```

mod queue;
mod session;
mod socket;

use std::{collections::HashMap, sync::Arc, time::Duration};

use usher_invariant::DebugUnwrap as _;

pub(crate) use self::socket::DatagramListener;
use self::{
    queue::{DatagramSender, QueueBudget},
    session::{MAX_DATAGRAM_SIZE, UdpSession},
    socket::SessionEndpoints,
};
use crate::forward::Forward;

/// Pause after the system could not deliver a datagram.
const RECEIVE_PAUSE: Duration = Duration::from_millis(50);

/// Receives datagrams until the future is dropped.
pub(crate) async fn receive(forward: Arc<Forward>, listener: DatagramListener) {
    let mut sessions =
        SessionTable { forward, listener: Arc::new(listener), budget: QueueBudget::new(), queues: HashMap::new() };
    let mut buffer = vec![0; MAX_DATAGRAM_SIZE];
    loop {
        match sessions.listener.receive(&mut buffer).await {
            Ok((length, endpoints)) => sessions.dispatch(endpoints, buffer.get(..length).debug_unwrap()),
            Err(error) => {
                sessions.forward.refuse(&format!("cannot receive a datagram: {error}"));
                tokio::time::sleep(RECEIVE_PAUSE).await;
            }
        }
    }
}

/// The sessions of one socket.
struct SessionTable {
    forward: Arc<Forward>,
    listener: Arc<DatagramListener>,
    budget: QueueBudget,
    /// Has sessions that have ended as well, until it would have to grow.
    queues: HashMap<SessionEndpoints, DatagramSender>,
}

impl SessionTable {
    /// Queues a datagram for its session, which it starts if there is none.
    fn dispatch(&mut self, endpoints: SessionEndpoints, datagram: &[u8]) {
        if self.queues.get(&endpoints).is_none_or(DatagramSender::is_closed) {
            self.start(endpoints);
        }
        let queue = self.queues.get(&endpoints).filter(|queue| !queue.is_closed());
        if queue.is_some_and(|queue| !queue.push(datagram, &self.budget)) {
            self.forward.refuse("too many datagrams wait for an instance");
        }
    }

    /// Starts a session, unless a limit refuses it.
    fn start(&mut self, endpoints: SessionEndpoints) {
        let Some(admission) = self.forward.admit(Some(endpoints.client)) else { return };
        if self.queues.len() == self.queues.capacity() {
            self.queues.retain(|_, queue| !queue.is_closed());
            // The next sweep is as far away as this one was long.
            self.queues.reserve(self.queues.len());
        }
        let (sender, receiver) = queue::channel();
        self.queues.insert(endpoints, sender);
        let listener = self.listener.clone();
        admission.spawn(|admission| async move {
            let mut session =
                UdpSession::new(&admission.forward, &admission.connection, &listener, endpoints, receiver);
            if let Err(reason) = session.run().await {
                admission.forward.refuse(&reason);
            }
        });
    }
}
