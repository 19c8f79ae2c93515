//! Stand-ins for client agents at rest, of which one process runs thousands. Each has a node in the catalog and a
//! connection to one server, and sends there what an agent sends: the subscription to its node, the requests for the applied
//! index, pings, and its coordinate, which is new every time. They do not gossip: that costs a server the same in a pool of
//! any size.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{
        TcpSocket,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep_until},
};

/// Kinds of frames, as in `cluster/base/net/src/transport/link.rs` and `cluster/src/rpc/wire.rs`.
const PING: u8 = 1;
const CALL: u8 = 16;
const SUBSCRIBE: u8 = 17;
const ANSWER: u8 = 32;
const FAILURE: u8 = 33;

/// Ids of the requests, of each of which one is open at a time.
const OWN_NODE: u64 = 1;
const PROGRESS: u64 = 2;
const COORDINATE: u64 = 3;

/// An agent's pauses: before it asks for the applied index again, before it pings a silent server, and between its
/// coordinates in a small pool.
const PROGRESS_PAUSE: Duration = Duration::from_secs(1);
const PING_AFTER: Duration = Duration::from_secs(5);
const MIN_COORDINATE_PAUSE: Duration = Duration::from_secs(15);
/// Coordinates of all agents a second.
const COORDINATES: u32 = 64;
/// Longer than any measurement.
const NEVER: Duration = Duration::from_secs(3600);

#[derive(Deserialize)]
enum ProgressResponse {
    View { as_of: u64 },
}

/// Name of a stand-in's node.
pub(crate) fn node_name(number: u32) -> String {
    format!("stand-in-{number}")
}

/// Address of a stand-in.
pub(crate) fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(127, 200, 0, 1).to_bits() + number)
}

/// Runs one of `count` stand-ins until something fails.
pub(crate) async fn run(number: u32, count: u32, server: SocketAddr) -> Result<()> {
    let (input, mut output) = connect(number, server).await?;
    let (sender, mut frames) = mpsc::channel(1);
    tokio::spawn(read_frames(input, sender));
    let node = node_name(number);
    let window = 4_u32.to_be_bytes();
    let subscription = [&window[..], &encode(&json!({"Node": node}))?].concat();
    send(&mut output, SUBSCRIBE, OWN_NODE, &subscription).await?;
    let coordinate_pause = (Duration::from_secs(count.into()) / COORDINATES).max(MIN_COORDINATE_PAUSE);
    let (mut progress_at, mut ping_at) = (Instant::now(), Instant::now() + PING_AFTER);
    let (mut coordinate_at, mut applied_index) = (Instant::now() + coordinate_pause.mul_f64(rand::random()), 0);
    loop {
        tokio::select! {
            frame = frames.recv() => {
                ping_at = Instant::now() + PING_AFTER;
                match frame {
                    Some((ANSWER, PROGRESS, body)) => {
                        ProgressResponse::View { as_of: applied_index } = rmp_serde::from_slice(&body[1..])?;
                        progress_at = Instant::now() + PROGRESS_PAUSE.mul_f64(rand::random_range(0.75..1.25));
                    }
                    // A server ends subscriptions when it gets a leader.
                    Some((FAILURE, OWN_NODE, _)) => send(&mut output, SUBSCRIBE, OWN_NODE, &subscription).await?,
                    Some((FAILURE, id, body)) => bail!("request {id} failed: {}", String::from_utf8_lossy(&body)),
                    Some(_) => {}
                    None => bail!("the server has closed the connection"),
                }
            }
            () = sleep_until(progress_at) => {
                progress_at += NEVER;
                let key = json!({"Address": {"V4": [0, 0, 0, 0]}});
                let fetch = json!({"interest": key, "at_least": 0, "consistent": false, "newer_than": applied_index});
                send(&mut output, CALL, PROGRESS, &encode(&json!({"Fetch": fetch}))?).await?;
            }
            () = sleep_until(coordinate_at) => {
                coordinate_at += coordinate_pause;
                let located = json!({"node": node, "coordinate": {"height": rand::random_range(0.001..0.002)}});
                let request = json!({"Locate": {"located": located, "hair": 0.0}});
                send(&mut output, CALL, COORDINATE, &encode(&request)?).await?;
            }
            () = sleep_until(ping_at) => {
                ping_at += PING_AFTER;
                send(&mut output, PING, 0, &[]).await?;
            }
        }
    }
}

async fn connect(number: u32, server: SocketAddr) -> Result<(OwnedReadHalf, OwnedWriteHalf)> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((address(number), 0).into())?;
    let mut stream = socket.connect(server).await?;
    stream.set_nodelay(true)?;
    stream.write_all(&[&b"\x02USH\x01"[..], &1_u64.to_be_bytes(), &u64::from(number).to_be_bytes()].concat()).await?;
    ensure!(stream.read_u8().await? == 0, "the server refuses stand-in {number}");
    Ok(stream.into_split())
}

fn encode(message: &Value) -> Result<Vec<u8>> {
    Ok([vec![1], rmp_serde::to_vec(message)?].concat())
}

async fn send(output: &mut OwnedWriteHalf, kind: u8, id: u64, body: &[u8]) -> Result<()> {
    let length = u32::try_from(9 + body.len())?;
    Ok(output.write_all(&[&length.to_be_bytes()[..], &[kind], &id.to_be_bytes(), body].concat()).await?)
}

async fn read_frames(input: OwnedReadHalf, frames: mpsc::Sender<(u8, u64, Vec<u8>)>) -> Result<()> {
    let mut input = BufReader::with_capacity(1024, input);
    loop {
        let (length, kind, id) = (input.read_u32().await?, input.read_u8().await?, input.read_u64().await?);
        let mut body = vec![0; (length as usize).saturating_sub(9)];
        input.read_exact(&mut body).await?;
        frames.send((kind, id, body)).await?;
    }
}
