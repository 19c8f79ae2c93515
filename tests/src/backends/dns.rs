//! A resolver over UDP and TCP that answers from a changeable table of records, or by a script.

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    sync::{Arc, Mutex},
};

use anyhow::{Context as _, bail};
use hickory_proto::{
    op::{Edns, Message, ResponseCode},
    rr::{
        RData, Record,
        rdata::{MX, TXT},
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{TcpBackend, lock, udp::UdpBackend};
use crate::{dns, ports::free_port};

const TTL: u32 = 300;
/// Maximum length of a CNAME chain.
const MAX_CHAIN: usize = 8;
/// Maximum size of a UDP response without EDNS.
const PLAIN_UDP: usize = 512;

/// A running server.
#[derive(Debug)]
pub struct DnsBackend {
    zone: Arc<Mutex<ZoneRecords>>,
    udp: UdpBackend,
    _tcp: TcpBackend,
}

/// A received query.
#[derive(Clone, Debug)]
pub struct ReceivedQuery {
    pub packet: Vec<u8>,
    pub tcp: bool,
}

impl ReceivedQuery {
    /// The query's name, in its original case.
    pub fn name(&self) -> String {
        question_name(&self.packet)
    }
}

/// The name in a packet's question.
pub fn question_name(packet: &[u8]) -> String {
    let mut labels = Vec::new();
    let mut at = 12;
    while packet[at] != 0 {
        let end = at + 1 + usize::from(packet[at]);
        labels.push(String::from_utf8_lossy(&packet[at + 1..end]).into_owned());
        at = end;
    }
    labels.join(".")
}

type ReplyScript = dyn Fn(ReceivedQuery) -> Option<Vec<u8>> + Send + Sync;

/// Record data by name (in lower case, with the final dot) and type.
type ZoneRecords = BTreeMap<(String, String), Vec<String>>;

impl DnsBackend {
    /// Starts a server without records.
    pub fn start() -> Self {
        Self::start_at(free_port(), &BTreeMap::new())
    }

    /// The keys of `records` have the form `name TYPE`; with the type `RCODE` the name fails with that code.
    pub(crate) fn start_at(port: u16, records: &BTreeMap<String, Vec<String>>) -> Self {
        let zone: ZoneRecords = records.iter().map(|(key, data)| (parse_key(key), data.clone())).collect();
        let zone = Arc::new(Mutex::new(zone));
        let table = zone.clone();
        let script = move |query: ReceivedQuery| answer_packet(&lock(&table), &query).ok();
        Self { zone, ..Self::serve(port, Arc::new(script)) }
    }

    /// Starts a server that sends the bytes that `script` returns. `None` ignores a datagram, and closes a connection.
    pub fn scripted(script: impl Fn(ReceivedQuery) -> Option<Vec<u8>> + Send + Sync + 'static) -> Self {
        Self::serve(free_port(), Arc::new(script))
    }

    fn serve(port: u16, script: Arc<ReplyScript>) -> Self {
        let over_udp = script.clone();
        let udp =
            UdpBackend::start_at(port, move |packet| over_udp(ReceivedQuery { packet: packet.to_vec(), tcp: false }));
        let tcp = TcpBackend::start_at(port, move |stream| {
            let script = script.clone();
            async move {
                let _disconnected = serve_tcp(&*script, stream).await;
            }
        });
        Self { zone: Arc::default(), udp, _tcp: tcp }
    }

    /// Sets the addresses of a name.
    pub fn set(&self, name: &str, addresses: &[Ipv4Addr]) {
        lock(&self.zone).insert(parse_key(&format!("{name} A")), addresses.iter().map(ToString::to_string).collect());
    }

    /// The UDP port it listens on.
    pub fn udp(&self) -> &UdpBackend {
        &self.udp
    }
}

fn parse_key(key: &str) -> (String, String) {
    let (name, kind) = key.split_once(' ').expect("a zone entry is `name TYPE`");
    (format!("{}.", name.to_lowercase().trim_end_matches('.')), kind.to_owned())
}

fn answer_packet(zone: &ZoneRecords, query: &ReceivedQuery) -> anyhow::Result<Vec<u8>> {
    let question = Message::from_vec(&query.packet)?;
    let mut response = answer(zone, &question)?;
    let room = question.edns.as_ref().map_or(PLAIN_UDP, |edns| edns.max_payload().into());
    if !query.tcp && response.to_vec()?.len() > room {
        response.answers.clear();
        response.metadata.truncation = true;
    }
    Ok(response.to_vec()?)
}

async fn serve_tcp(script: &ReplyScript, mut stream: TcpStream) -> anyhow::Result<()> {
    loop {
        let mut packet = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut packet).await?;
        let response = script(ReceivedQuery { packet, tcp: true }).context("no reply")?;
        stream.write_all(&[&u16::try_from(response.len())?.to_be_bytes()[..], &response].concat()).await?;
    }
}

fn answer(zone: &ZoneRecords, question: &Message) -> anyhow::Result<Message> {
    let asked = question.queries.first().context("no question")?;
    let mut response = Message::response(question.metadata.id, question.metadata.op_code);
    response.metadata.recursion_desired = question.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.add_query(asked.clone());
    if question.edns.is_some() {
        response.set_edns(Edns::new());
    }
    let kind = dns::type_text(asked.query_type);
    let mut name = dns::name_text(&asked.name).to_lowercase();
    let known = zone.keys().any(|(known, _)| *known == name);
    for _ in 0..MAX_CHAIN {
        let entry = |kind: &str| zone.get(&(name.clone(), kind.to_owned()));
        if let Some(code) = entry("RCODE").and_then(|codes| codes.first()) {
            response.metadata.response_code = parse_code(code)?;
            return Ok(response);
        }
        if let Some(data) = entry(&kind) {
            for data in data {
                response.add_answer(record(&name, &kind, data)?);
            }
            return Ok(response);
        }
        let Some(target) = entry("CNAME").and_then(|targets| targets.first()) else { break };
        response.add_answer(record(&name, "CNAME", target)?);
        name = target.to_lowercase();
    }
    if !known {
        response.metadata.response_code = ResponseCode::NXDomain;
    }
    Ok(response)
}

fn parse_code(text: &str) -> anyhow::Result<ResponseCode> {
    match text {
        "SERVFAIL" => Ok(ResponseCode::ServFail),
        "REFUSED" => Ok(ResponseCode::Refused),
        "NXDOMAIN" => Ok(ResponseCode::NXDomain),
        other => bail!("no such code: {other}"),
    }
}

fn record(name: &str, kind: &str, data: &str) -> anyhow::Result<Record> {
    use hickory_proto::rr::rdata::{CNAME, PTR};
    let data = match kind {
        "A" => RData::A(data.parse()?),
        "AAAA" => RData::AAAA(data.parse()?),
        "CNAME" => RData::CNAME(CNAME(dns::parse_name(data)?)),
        "PTR" => RData::PTR(PTR(dns::parse_name(data)?)),
        "TXT" => RData::TXT(TXT::try_new([data.trim_matches('"').as_bytes()].into_iter())?),
        "MX" => {
            let (preference, exchange) = data.split_once(' ').context("MX has two parts")?;
            RData::MX(MX::new(preference.parse()?, dns::parse_name(exchange)?))
        }
        other => bail!("no such type here: {other}"),
    };
    Ok(Record::from_rdata(dns::parse_name(name)?, TTL, data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_from_its_table() {
        let port = free_port();
        let zone = [("b.test CNAME", "a.test."), ("c.test RCODE", "REFUSED")];
        let zone = zone.map(|(key, data)| (key.to_owned(), vec![data.to_owned()])).into();
        let server = DnsBackend::start_at(port, &zone);
        server.set("a.test", &[Ipv4Addr::new(192, 0, 2, 1)]);
        let table = [
            ("A.test A", "NOERROR", vec!["a.test. 300 A 192.0.2.1"]),
            ("b.test A", "NOERROR", vec!["b.test. 300 CNAME a.test.", "a.test. 300 A 192.0.2.1"]),
            ("a.test AAAA", "NOERROR", vec![]),
            ("c.test A", "REFUSED", vec![]),
            ("d.test A", "NXDOMAIN", vec![]),
        ];
        for (question, code, wanted) in table {
            for tcp in [false, true] {
                let answer =
                    dns::ask_with(port, question, &dns::QuestionOptions { tcp, ..Default::default() }).unwrap();
                assert_eq!(dns::code_text(answer.metadata.response_code), code, "{question}");
                assert_eq!(dns::lines(&answer.answers), wanted, "{question}");
            }
        }
    }
}
