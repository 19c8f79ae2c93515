//! Responds to real members in the names of emulated ones, and mirrors their traffic.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use foca::{Codec as _, Header, Member, Message};
use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpStream, UdpSocket},
    time::sleep,
};

use super::shared_table::SharedTable;
use crate::{
    codec::WireError,
    core::SERVER_PULLS,
    datagram::{Datagram, DatagramCodec},
    event_buffer::EVENT_TYPE_BYTE,
    exchange::{ExchangeReply, ExchangeRequest},
    identity::MemberIdentity,
    record::MemberRecord,
    stream::{FrameError, StreamTransport},
};

/// The timeout of a real member.
pub(super) const EXCHANGE_TIME: Duration = Duration::from_secs(10);
/// Time over which the copies of a pull arrive at the servers.
const PULL_ROUND: Duration = Duration::from_secs(4);
/// Interval of datagrams with news.
const NEWS_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct PoolResponder {
    pub(super) table: Mutex<SharedTable>,
    pub(super) transport: StreamTransport,
    pub(super) udp: UdpSocket,
    pub(super) servers: Vec<SocketAddr>,
    /// The real client agents. The pulls of the first stand for those of all emulated members.
    pub(super) clients: Vec<SocketAddr>,
}

impl PoolResponder {
    pub(super) async fn spread_news(self: Arc<Self>) {
        loop {
            sleep(NEWS_INTERVAL).await;
            let Some(news) = self.table.lock().take_news() else { continue };
            self.gossip(&self.servers, &news);
            self.gossip(&self.clients, &news);
        }
    }

    /// Sends the body of a datagram to real members, from random emulated ones.
    pub(super) fn gossip(&self, receivers: &[SocketAddr], news: &[u8]) {
        let table = self.table.lock();
        for receiver in receivers.iter().filter_map(|address| table.member(*address)) {
            self.send(*receiver.id(), datagram(&table.sender(), *receiver.id(), Message::Gossip, news));
        }
    }

    fn send(&self, to: MemberIdentity, payload: Vec<u8>) {
        if let Err(error) = self.udp.try_send_to(&self.transport.envelope.seal(payload), to.address()) {
            assert_eq!(error.kind(), io::ErrorKind::WouldBlock, "sending a datagram: {error}");
        }
    }

    pub(super) async fn serve_datagrams(self: Arc<Self>) {
        let mut buffer = [0; 2048];
        loop {
            let length = self.udp.recv(&mut buffer).await.unwrap();
            let payload = self.transport.envelope.open(&buffer[..length]).unwrap().payload;
            let mut table = self.table.lock();
            let (header, news) = receive(&mut table, &payload).unwrap();
            if let Some(response) = response_to(&table, &header, news) {
                self.send(header.src, response);
            }
            if let Message::Ping(_) | Message::Gossip = header.message {
                self.send(header.src, datagram(&table.sender(), header.src, header.message, news));
            }
        }
    }

    pub(super) async fn serve_requests(self: Arc<Self>, listener: TcpListener) {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // A connection fails when its real member has stopped waiting.
            tokio::spawn(self.clone().serve(stream));
        }
    }

    async fn serve(self: Arc<Self>, mut stream: TcpStream) -> Result<(), FrameError> {
        let request = ExchangeRequest::decode(&self.transport.read(&mut stream).await?.payload)?;
        let Some(reply) = self.reply_to(stream.local_addr()?, &request) else {
            // A host that is gone is silent until the caller gives up.
            return Ok(stream.read_u8().await.map(drop)?);
        };
        self.transport.write(&mut stream, self.transport.envelope.seal(reply.encode())).await?;
        self.mirror(request);
        Ok(())
    }

    /// `None` if no member runs at `address`.
    fn reply_to(&self, address: SocketAddr, request: &ExchangeRequest) -> Option<ExchangeReply> {
        let mut table = self.table.lock();
        table.running.get(&address)?;
        let record = table.record(address);
        Some(match request {
            ExchangeRequest::PushPull { state, .. } => {
                table.merge_state(state);
                ExchangeReply::PushPull(table.state_without(&state.known))
            }
            ExchangeRequest::Pull { state, sketch } => {
                table.merge_state(state);
                match sketch.clone().difference(&table.fingerprints()) {
                    Some(difference) => ExchangeReply::PushPull(table.state_with(|item| difference.contains(&item))),
                    None => ExchangeReply::SketchTooSmall(sketch.capacity()),
                }
            }
            ExchangeRequest::TcpPing { suspicion, ping, .. } => {
                table.merge_update(suspicion.clone());
                let ping = (!ping.is_empty()).then(|| receive(&mut table, ping).unwrap());
                let ack = ping.and_then(|(header, news)| response_to(&table, &header, news));
                ExchangeReply::TcpAck { member: table.member(address)?, packets: ack.into_iter().collect() }
            }
            ExchangeRequest::Identify => {
                ExchangeReply::Identity { name: record.name().to_owned(), id: record.node_id.clone() }
            }
            ExchangeRequest::ReadTag(key) => {
                ExchangeReply::Tag(record.tags().get_by_text(key).unwrap_or_default().to_owned())
            }
            ExchangeRequest::Keyring { .. } | ExchangeRequest::DescribeSecurity => {
                ExchangeReply::Refused("this member is emulated".to_owned())
            }
        })
    }

    /// Sends an exchange of states back to its sender, and the servers their share of all pulls.
    fn mirror(self: &Arc<Self>, mut request: ExchangeRequest) {
        let Some(sender) = request.sender() else { return };
        let (ExchangeRequest::PushPull { state, .. } | ExchangeRequest::Pull { state, .. }) = &mut request else {
            return;
        };
        let table = self.table.lock();
        table.adopt(state);
        let stands_for_all = state.records.len() == 1 && self.clients.first() == Some(&sender);
        let copies = if stands_for_all { (SERVER_PULLS as usize).min(table.running.len() / 2) } else { 0 };
        let request = Arc::new(request);
        for to in self.servers.iter().copied().cycle().take(copies).chain([sender]) {
            let (responder, request) = (self.clone(), request.clone());
            tokio::spawn(async move {
                sleep(PULL_ROUND.mul_f64(rand::random())).await;
                responder.transport.exchange(to, &request, EXCHANGE_TIME).await
            });
        }
    }
}

/// Merges the news of a datagram. Returns its header and its body.
fn receive<'p>(table: &mut SharedTable, mut news: &'p [u8]) -> Result<(Header<MemberIdentity>, &'p [u8]), WireError> {
    let Datagram { updates, broadcasts, .. } = Datagram::decode(news)?;
    let header = DatagramCodec::default().decode_header(&mut news)?;
    table.merge_update(Member::new(header.src, header.src_incarnation, foca::State::Alive));
    updates.into_iter().for_each(|update| table.merge_update(update));
    for record in broadcasts.into_iter().filter(|it| !it.starts_with(&[EVENT_TYPE_BYTE])) {
        table.merge_record(MemberRecord::decode(record)?.into());
    }
    Ok((header, news))
}

/// The response of a running member to a probe. It has the probe's news, unless these leave no room for an ack's header.
fn response_to(table: &SharedTable, header: &Header<MemberIdentity>, news: &[u8]) -> Option<Vec<u8>> {
    const MAX_NEWS_BYTES: usize = 1270;
    let message = match header.message {
        Message::Ping(number) => Message::Ack(number),
        Message::PingReq { target, probe_number } if table.running.contains(&target.address()) => {
            Message::ForwardedAck { origin: target, probe_number }
        }
        Message::Announce => Message::Feed,
        _ => return None,
    };
    let news = if news.len() <= MAX_NEWS_BYTES { news } else { &[] };
    Some(datagram(&table.running_member(header.dst.address())?, header.src, message, news))
}

fn datagram(
    sender: &Member<MemberIdentity>,
    dst: MemberIdentity,
    message: Message<MemberIdentity>,
    news: &[u8],
) -> Vec<u8> {
    let header = Header { src: *sender.id(), src_incarnation: sender.incarnation(), dst, message };
    let mut payload = Vec::new();
    DatagramCodec::default().encode_header(&header, &mut payload).unwrap();
    payload.extend_from_slice(news);
    payload
}
