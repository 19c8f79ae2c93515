//! Finds the network namespaces that take their name servers from the host, and that the relay cannot serve.
//!
//! A container on a macvlan network, for example, reaches the name servers without passing the host.

use std::{
    collections::HashMap,
    fs::File,
    io,
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, future::join_all, stream};

use super::{
    containers::{OtherNamespace, other_namespaces},
    probe,
};

const MAX_CONCURRENT_PROBES: usize = 64;
/// Time after which a namespace is probed again.
const VERDICT_LIFETIME: Duration = Duration::from_secs(60);
/// Time for which a namespace that was cut off counts after its end.
const SUSPICION_LIFETIME: Duration = Duration::from_secs(3600);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ScanResult {
    Clear,
    /// The next scan tells. A firewall that is being reloaded is open again by then.
    Suspicious,
    /// With the namespace's name.
    CutOff(String),
}

/// What the former scans have found, by the names of the namespaces.
#[derive(Default)]
pub(super) struct NamespaceWatch {
    served: HashMap<String, Instant>,
    suspects: HashMap<String, Instant>,
}

impl NamespaceWatch {
    /// Looks for a namespace that loses its name servers if the relay hides these.
    pub(super) async fn scan(&mut self, servers: &[SocketAddr]) -> ScanResult {
        self.served.retain(|_, time| time.elapsed() < VERDICT_LIFETIME);
        let due = other_namespaces().into_iter().filter(|it| !self.served.contains_key(&it.name));
        let verdicts = stream::iter(due).map(async |it| Some((is_cut_off(&it, servers).await?, it.name)));
        let verdicts: Vec<_> = verdicts.buffer_unordered(MAX_CONCURRENT_PROBES).collect().await;
        self.judge(verdicts.into_iter().flatten().collect(), Instant::now())
    }

    /// It takes two scans. They may find different namespaces, since a job without names soon ends.
    fn judge(&mut self, verdicts: Vec<(bool, String)>, now: Instant) -> ScanResult {
        let (cut_off, served): (Vec<_>, Vec<_>) = verdicts.into_iter().partition(|(is_cut_off, _)| *is_cut_off);
        self.served.extend(served.into_iter().map(|(_, name)| (name, now)));
        self.suspects.retain(|name, time| now - *time < SUSPICION_LIFETIME && !self.served.contains_key(name));
        match cut_off.first() {
            None => ScanResult::Clear,
            Some((_, name)) if !self.suspects.is_empty() => ScanResult::CutOff(name.clone()),
            Some(_) => {
                self.suspects.extend(cut_off.into_iter().map(|(_, name)| (name, now)));
                ScanResult::Suspicious
            }
        }
    }
}

/// `None` if that cannot be told yet.
async fn is_cut_off(namespace: &OtherNamespace, servers: &[SocketAddr]) -> Option<bool> {
    if !namespace.follows_host(&servers.iter().map(SocketAddr::ip).collect::<Vec<IpAddr>>()) {
        return Some(false);
    }
    let handle = File::open(&namespace.handle).ok()?;
    // A name server is no client of the host that it serves.
    if servers.iter().any(|server| probe::is_inside(&handle, *server)) {
        return Some(false);
    }
    // Twice, because its network may be set up or removed between two probes.
    for _ in 0..2 {
        let Err(error) = probe::relay_from(&handle).await else { return Some(false) };
        // If the relay is down, the namespace is not the cause.
        probe::relay_from_host().await.ok()?;
        let results = join_all(servers.iter().map(|server| probe::server_from(&handle, *server))).await;
        if results.iter().all(Result::is_err) {
            // Without a route it may be about to get one, and costs no packet.
            return (error.kind() != io::ErrorKind::NetworkUnreachable).then_some(false);
        }
    }
    Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_takes_two_scans_without_an_acquittal() {
        let (mut watch, start) = (NamespaceWatch::default(), Instant::now());
        let table: [(u64, &[_], ScanResult); 6] = [
            (0, &[(true, "a"), (true, "b"), (false, "c")], ScanResult::Suspicious),
            (3, &[(false, "a"), (false, "b")], ScanResult::Clear),
            (6, &[(true, "job")], ScanResult::Suspicious),
            (4000, &[(true, "second job")], ScanResult::Suspicious),
            (4003, &[], ScanResult::Clear),
            (4100, &[(true, "third job")], ScanResult::CutOff("third job".into())),
        ];
        for (seconds, verdicts, expected) in table {
            let verdicts = verdicts.iter().map(|(is_cut_off, name)| (*is_cut_off, (*name).to_owned())).collect();
            assert_eq!(watch.judge(verdicts, start + Duration::from_secs(seconds)), expected, "{seconds}");
        }
    }
}
