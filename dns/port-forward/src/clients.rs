//! The hosts that connect to a forward. Pure.

use std::{cmp::Reverse, collections::HashMap, net::IpAddr};

use crate::ClientStatus;

/// Maximum number of clients that are counted. Then the half with the fewest connections is forgotten.
const MAX_COUNTED: usize = 1024;
/// Maximum number of clients in the status.
const MAX_LISTED: usize = 16;

/// Connections by the address of their client, which is `None` over a unix socket.
#[derive(Clone, Default)]
pub(crate) struct ClientCounts(HashMap<Option<IpAddr>, u64>);

impl ClientCounts {
    /// Counts a new connection.
    pub(crate) fn count(&mut self, client: Option<IpAddr>) {
        if self.0.len() >= MAX_COUNTED && !self.0.contains_key(&client) {
            let mut all: Vec<_> = self.0.drain().collect();
            all.sort_unstable_by_key(|(_, count)| Reverse(*count));
            self.0.extend(all.into_iter().take(MAX_COUNTED / 2));
        }
        *self.0.entry(client).or_default() += 1;
    }

    /// The clients with the most `open` connections, and among equals with the most in all.
    pub(crate) fn status(&self, mut open: HashMap<Option<IpAddr>, u64>) -> Vec<ClientStatus> {
        self.0.keys().for_each(|client| _ = open.entry(*client).or_default());
        let total = |client, open: u64| self.0.get(&client).map_or(open, |total| open.max(*total));
        let mut all: Vec<_> = open.into_iter().map(|(client, open)| (client, open, total(client, open))).collect();
        all.sort_unstable_by_key(|(client, open, total)| (Reverse((*open, *total)), *client));
        let status = |(address, open, connections)| ClientStatus { address, open, connections };
        all.into_iter().take(MAX_LISTED).map(status).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn frequent_clients_and_those_with_open_connections_are_listed_among_many() {
        let client = |number| Some(IpAddr::V4(Ipv4Addr::from_bits(number)));
        let mut counts = ClientCounts::default();
        (0..3).for_each(|_| counts.count(None));
        (0..10_000).for_each(|number| counts.count(client(number)));
        assert!(counts.0.len() <= MAX_COUNTED);
        let listed = counts.status([(client(7), 1)].into());
        let first: Vec<_> = listed.iter().take(2).map(|it| (it.address, it.open, it.connections)).collect();
        assert_eq!((first, listed.len()), (vec![(client(7), 1, 1), (None, 0, 3)], MAX_LISTED));
    }
}
