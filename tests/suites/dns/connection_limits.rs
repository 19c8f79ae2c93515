//! Connection limits of DNS over TCP, TLS and QUIC: which connections are closed when there are too many.

use std::{
    io::Read as _,
    net::TcpStream,
    time::{Duration, Instant},
};

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::tls::TestCa,
    dns::{self, QuestionOptions, TIMEOUT},
    open_files::require_open_files,
    poll::eventually,
};

use crate::dns::encrypted_clients::{Doq, Dot, Secure, question, register};

/// Maximum number of connections from one address.
const CONNECTIONS: usize = 1024;
/// Connections that are opened at once: fewer than a listener queues.
const BATCH: usize = 64;
/// Time after which an idle connection is closed.
const SILENCE: Duration = Duration::from_secs(10);
/// Attempts, as a busy host may need longer than that to open the connections.
const TRIES: usize = 10;

/// Opens connections, each of which has been answered. Those of a batch wait together, because on a busy host a thousand
/// round trips in a row take longer than [`SILENCE`].
fn connect(agent: &TestAgent, count: usize) -> Vec<TcpStream> {
    let mut streams = Vec::new();
    while streams.len() < count {
        let open = |_| dns::connect(([127, 0, 0, 1], agent.ports.dns).into(), TIMEOUT).unwrap();
        let mut batch: Vec<TcpStream> = (0..BATCH.min(count - streams.len())).map(open).collect();
        ask(&mut batch);
        streams.append(&mut batch);
    }
    streams
}

fn ask(streams: &mut [TcpStream]) {
    let question = dns::query("web.service.consul A", &QuestionOptions::default()).unwrap();
    streams.iter_mut().for_each(|stream| dns::send_framed(stream, &question.to_vec().unwrap()).unwrap());
    for stream in streams {
        let answer = dns::parse(&dns::read_framed(stream).unwrap()).unwrap();
        assert_eq!((answer.metadata.id, answer.answers.len()), (question.metadata.id, 1));
    }
}

#[test]
#[ignore = "needs 2,048 open files"]
fn who_was_silent_for_longest_makes_room_for_who_comes() {
    require_open_files(2 * CONNECTIONS as u64);
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/catalog/register", &json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web"}}));
    let [mut first, mut second, mut others] = [1, 1, CONNECTIONS - 2].map(|count| connect(&agent, count));
    ask(&mut first);
    let mut newest = connect(&agent, 1);
    assert_eq!(second[0].read(&mut [0]).unwrap(), 0, "closed: all others have asked since");
    for streams in [&mut first[..], &mut newest, &mut others[CONNECTIONS - 3..]] {
        ask(streams);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs 2,048 open files"]
async fn connections_of_tls_and_quic_have_places_among_the_others() {
    require_open_files(2 * CONNECTIONS as u64);
    let (authority, ports) = (TestCa::new(), Secure::free());
    let [certificate, key] = authority.leaf_files();
    let agent =
        AgentBuilder::dev().config(ports.config(&certificate, &key)).config(json!({"log_level": "debug"})).start();
    register(&agent, "web", 1);
    let packets = [question("web.service.consul A", 0)];
    let made_room = || agent.output().matches("closed in favour of a new connection").count();
    for _ in 0..TRIES {
        let (before, began) = (made_room(), Instant::now());
        let mut first = Dot::connect(ports.tls, &authority).await.unwrap();
        first.ask(&packets).await;
        let second = Doq::connect(ports.quic, &authority).await.unwrap();
        second.ask(&packets[0]).await;
        let _others = connect(&agent, CONNECTIONS);
        first.end().await;
        second.end().await;
        let mut newest = Dot::connect(ports.tls, &authority).await.unwrap();
        newest.ask(&packets).await;
        // Idle connections are closed, too, so the result counts only if opening them took less time than that.
        if began.elapsed() < SILENCE {
            return eventually("one of TLS, one of QUIC and then one of TCP makes room", || {
                match made_room() - before {
                    3 => Ok(()),
                    other => Err(other),
                }
            });
        }
    }
    panic!("this host never opens {CONNECTIONS} connections within {SILENCE:?}");
}
