//! All bytes arrive, or the connection is reset. A stopped agent finds everything at once, as on a busy host.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{Shutdown, UdpSocket},
    time::Duration,
};

use serde_json::json;
use socket2::SockRef;
use usher_tests::{
    agent::AgentBuilder,
    poll::{MAX_WAIT, eventually},
    ports::free_port,
    process::Signal,
};

use super::{HeldConnection, forwarding, hold, listen, register};

#[test]
#[ignore = "needs TCP urgent data, which gVisor lacks"]
fn bytes_behind_an_urgent_one_arrive() {
    let (port, (listener, instance)) = (free_port(), listen());
    let mut agent = forwarding(port).start();
    register(&agent, "web", "w", instance, json!({}));
    // Few bytes are copied, and many are spliced.
    for (before, ends) in [(40_000, true), (40_000, false), (10, true), (10, false)] {
        let HeldConnection { mut client, mut server } = hold(&agent, port, &listener);
        agent.signal(Signal::STOP);
        client.write_all(&vec![b'a'; before]).unwrap();
        SockRef::from(&client).send_out_of_band(b"!").unwrap();
        client.write_all(b"rest").unwrap();
        if ends {
            client.shutdown(Shutdown::Write).unwrap();
        }
        agent.signal(Signal::CONT);
        let mut received = vec![0; before + 4];
        server.read_exact(&mut received).unwrap();
        assert!(received.ends_with(b"arest"), "{before} {ends}");
    }
}

#[test]
fn a_reset_by_the_instance_is_passed_on_although_a_write_finds_it() {
    let (port, (listener, instance)) = (free_port(), listen());
    let mut agent = forwarding(port).start();
    register(&agent, "web", "w", instance, json!({}));
    // The relay begins with either direction in turn.
    for earlier in 0..8 {
        let HeldConnection { mut client, mut server } = hold(&agent, port, &listener);
        for _ in 0..earlier {
            client.write_all(b"?").unwrap();
            server.read_exact(&mut [0]).unwrap();
        }
        agent.signal(Signal::STOP);
        SockRef::from(&server).set_linger(Some(Duration::ZERO)).unwrap();
        drop(server);
        // A stop that comes late lets the reset arrive first.
        let written = client.write_all(b"request");
        agent.signal(Signal::CONT);
        let read = written.and_then(|()| client.read(&mut [0]));
        assert_eq!(read.map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    }
}

#[test]
fn both_ends_are_reset_if_the_agent_is_killed() {
    let (port, (listener, instance)) = (free_port(), listen());
    let mut agent = forwarding(port).start();
    register(&agent, "web", "w", instance, json!({}));
    let mut held = hold(&agent, port, &listener);
    agent.kill();
    assert_eq!(held.server.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    held.assert_reset();
}

#[test]
fn a_burst_of_datagrams_that_fits_the_buffers_arrives() {
    // They fit into the largest buffer that Linux grants by default.
    const BURST: u16 = 400;
    let port = free_port();
    let settings = json!({"forward": {format!("udp://{port}"): "log"}, "forward_config": {"wait_timeout": "3m"}});
    let agent = AgentBuilder::dev().config(settings).start();
    let [client, server] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    SockRef::from(&server).set_recv_buffer_size(1 << 20).unwrap();
    server.set_read_timeout(Some(MAX_WAIT)).unwrap();
    (0..BURST).for_each(|number| _ = client.send_to(&number.to_be_bytes(), ("127.0.0.1", port)).unwrap());
    let forward = || agent.get("/v1/agent/forwards").json()[0].take();
    eventually("the session waits", || Some(forward()).filter(|it| it["Clients"][0]["Open"] == 1).ok_or(()));
    register(&agent, "log", "log", server.local_addr().unwrap().port(), json!({}));
    assert_eq!(forward()["Refused"], 0);
    for number in 0..BURST {
        let mut datagram = [0; 2];
        server.recv(&mut datagram).unwrap();
        assert_eq!(u16::from_be_bytes(datagram), number);
    }
}
