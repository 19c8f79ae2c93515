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

/// The last connection takes the last descriptor, so none waits in the listener's queue when there are free ones again.
#[test]
#[cfg(target_os = "linux")]
fn a_listener_without_descriptors_is_reported_until_there_are_some() {
    use std::io::{BufReader, Write as _};

    use usher_tests::{conditions::is_raised_in, http::read_response, open_files::limit_open_files};

    let agent = AgentBuilder::dev().start();
    let mut http = BufReader::new(agent.http().connect(TIMEOUT).unwrap());
    let mut is_raised = || {
        http.get_mut().write_all(b"GET /v1/agent/metrics HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        is_raised_in(&read_response(&mut http, false).unwrap().json(), "listener-down")
    };
    eventually("the gauge", &mut is_raised);
    let is_free = |descriptor: &u64| std::fs::read_link(format!("/proc/{}/fd/{descriptor}", agent.id())).is_err();
    let limit = (0..).filter(is_free).nth(16).unwrap();
    let former_limit = limit_open_files(agent.id(), limit);
    let mut streams = Vec::new();
    eventually("the condition", || {
        if (0..limit).any(|descriptor| is_free(&descriptor)) {
            streams.push(dns::connect(([127, 0, 0, 1], agent.ports.dns).into(), TIMEOUT).unwrap());
        }
        is_raised()?.ok_or(format!("none with {} connections", streams.len()))
    });
    limit_open_files(agent.id(), former_limit);
    agent.conditions().wait_until_cleared("listener-down");
}
