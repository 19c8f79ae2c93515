//! Lookups with test files and resolvers that respond or stay silent.

use std::sync::atomic::{AtomicUsize, Ordering};

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{RData, Record, RecordType, rdata::A},
};
use tempfile::TempDir;
use tokio::{net::UdpSocket, time::timeout};

use super::*;

const AMPLE: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(200);

/// A resolver with one address for `web.*` and no response for `hang*`, and its count of queries.
async fn resolver(ip: Ipv4Addr) -> (u16, Arc<AtomicUsize>) {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port is free");
    let (port, queries) = (socket.local_addr().expect("bound").port(), Arc::<AtomicUsize>::default());
    let count = queries.clone();
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, peer)) = socket.recv_from(&mut buffer).await {
            let message = Message::from_vec(&buffer[..length]).expect("a question");
            let query = message.queries[0].clone();
            count.fetch_add(1, Ordering::Relaxed);
            let name = query.name().to_string();
            if name.starts_with("hang") {
                continue;
            }
            let mut answer = Message::response(message.metadata.id, message.metadata.op_code);
            answer.add_queries(message.queries.clone());
            match name.starts_with("web.") {
                true if query.query_type() == RecordType::A => {
                    let record = Record::from_rdata(query.name().clone(), 300, RData::A(A(ip)));
                    answer.add_answer(record);
                }
                true => {}
                false => answer.metadata.response_code = ResponseCode::NXDomain,
            }
            let _ = socket.send_to(&answer.to_vec().expect("writable"), peer).await;
        }
    });
    (port, queries)
}

/// A resolver that reads these two files.
fn names(folder: &TempDir, port: u16, resolv_conf: &str, hosts: &str) -> &'static HostResolver {
    let files = [("resolv.conf", resolv_conf), ("hosts", hosts)].map(|(name, text)| {
        let path = folder.path().join(name);
        fs::write(&path, text).expect("written");
        path
    });
    let [resolv_conf, hosts] = files;
    Box::leak(Box::new(HostResolver::new(Some(resolv_conf), hosts, Some(port))))
}

#[tokio::test]
async fn the_hosts_file_comes_first_then_the_resolvers() {
    let ip = Ipv4Addr::new(10, 0, 0, 1);
    let (port, queries) = resolver(ip).await;
    let folder = tempfile::tempdir().expect("made");
    let names = names(&folder, port, "nameserver 127.0.0.1\nsearch example\n", "10.0.0.9 db my_db\n::9 db\n");
    let both: [IpAddr; 2] = [[10, 0, 0, 9].into(), "::9".parse().expect("an address")];
    assert_eq!(names.lookup("DB").await.expect("known"), both);
    assert_eq!(names.lookup("my_db").await.expect("known"), [IpAddr::from([10, 0, 0, 9])]);
    assert_eq!(queries.load(Ordering::Relaxed), 0);
    assert_eq!(names.lookup("web").await.expect("found in the domain that is searched"), [IpAddr::from(ip)]);
    let before = queries.load(Ordering::Relaxed);
    assert_eq!(names.lookup("web").await.expect("known"), [IpAddr::from(ip)]);
    assert!(queries.load(Ordering::Relaxed) <= before + 1, "what has an address is kept for its time");
    assert!(matches!(names.lookup("no.such.name").await, Err(ResolveError::Unknown)));
}

/// The first resolver answers at once that it failed, the second one a little later with an address.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn the_next_resolver_is_asked_after_a_failure() {
    let first = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port is free");
    let port = first.local_addr().expect("bound").port();
    let second = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, 2), port)).await.expect("a port is free");
    for (socket, fails) in [(first, true), (second, false)] {
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, peer)) = socket.recv_from(&mut buffer).await {
                let message = Message::from_vec(&buffer[..length]).expect("a question");
                let query = message.queries[0].clone();
                let mut answer = Message::response(message.metadata.id, message.metadata.op_code);
                answer.add_queries(message.queries.clone());
                if fails {
                    answer.metadata.response_code = ResponseCode::ServFail;
                } else {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    if query.query_type() == RecordType::A {
                        let address = RData::A(A(Ipv4Addr::LOCALHOST));
                        answer.add_answer(Record::from_rdata(query.name().clone(), 300, address));
                    }
                }
                let _ = socket.send_to(&answer.to_vec().expect("writable"), peer).await;
            }
        });
    }
    let folder = tempfile::tempdir().expect("made");
    let names = names(&folder, port, "nameserver 127.0.0.1\nnameserver 127.0.0.2\n", "");
    let found = timeout(AMPLE, names.lookup("web.example.")).await.expect("it answers");
    assert_eq!(found.expect("the second one knows it"), [IpAddr::from(Ipv4Addr::LOCALHOST)]);
}

#[tokio::test]
async fn names_without_a_response_delay_no_other() {
    let (port, _) = resolver(Ipv4Addr::LOCALHOST).await;
    let folder = tempfile::tempdir().expect("made");
    let names = names(&folder, port, "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n", "");
    let hanging: Vec<_> =
        (0..200).map(|n| tokio::spawn(async move { names.lookup(&format!("hang{n}.example.")).await })).collect();
    for n in 0..20 {
        let found = timeout(AMPLE, names.lookup(&format!("web.{n}.example."))).await.expect("it answers");
        assert_eq!(found.expect("known"), [IpAddr::from(Ipv4Addr::LOCALHOST)]);
    }
    assert!(hanging.iter().all(|it| !it.is_finished()), "they are waited for still");
    hanging.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test]
async fn the_files_are_read_again_when_they_changed() {
    let folder = tempfile::tempdir().expect("made");
    let names = names(&folder, 1, "nameserver 127.0.0.1\n", "10.0.0.1 db\n");
    assert_eq!(names.lookup("db").await.expect("known"), [IpAddr::from([10, 0, 0, 1])]);
    fs::write(&names.hosts, "10.0.0.2 db\n").expect("written");
    let later = SystemTime::now() + Duration::from_secs(10);
    fs::File::open(&names.hosts).and_then(|file| file.set_modified(later)).expect("touched");
    assert_eq!(names.lookup("db").await.expect("known"), [IpAddr::from([10, 0, 0, 1])], "not at every lookup");
    names.current.lock().as_mut().expect("read").checked_at -= LOOK;
    assert_eq!(names.lookup("db").await.expect("known"), [IpAddr::from([10, 0, 0, 2])]);
}

#[tokio::test]
async fn a_silent_resolver_is_a_timeout() {
    let folder = tempfile::tempdir().expect("made");
    let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port is free");
    let port = silent.local_addr().expect("bound").port();
    let names = names(&folder, port, "nameserver 127.0.0.1\noptions timeout:1 attempts:1\n", "");
    assert!(timeout(SHORT, names.lookup("web.example.")).await.is_err(), "it is waited for");
    let failed = timeout(AMPLE, names.lookup("web.example.")).await.expect("not for ever");
    assert!(matches!(failed, Err(ResolveError::Timeout)), "{failed:?}");
}
