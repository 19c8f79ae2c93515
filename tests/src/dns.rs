//! A DNS client: sends queries over UDP and TCP, and formats records as zone file lines.
//!
//! hickory-proto parses messages. Names and records are formatted here, byte for byte as in the recorded cases (escapes
//! as in RFC 1035 section 5.1), so the text does not depend on that library's formatting.

use std::{
    fmt::Write as _,
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::opt::{ClientSubnet, EdnsCode, EdnsOption},
    },
    serialize::binary::{BinDecodable as _, BinDecoder},
};
use rand::RngExt as _;

/// Default time limit of a response.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// Attempts per query, including the first.
const MAX_ATTEMPTS: u32 = 5;

/// Transport, flags and EDNS options of a query.
#[derive(Debug, Clone)]
pub struct QuestionOptions {
    /// Use TCP.
    pub tcp: bool,
    /// The EDNS payload size. With `None`, EDNS is sent only if another option needs it.
    pub edns: Option<u16>,
    /// EDNS client subnet, such as `192.0.2.0/24`.
    pub subnet: Option<String>,
    /// The DO bit.
    pub dnssec: bool,
    /// Recursion desired.
    pub recursion: bool,
    /// The CD bit.
    pub checking_disabled: bool,
    /// The AD bit.
    pub authentic: bool,
}

impl Default for QuestionOptions {
    fn default() -> Self {
        Self {
            tcp: false,
            edns: None,
            subnet: None,
            dnssec: false,
            recursion: true,
            checking_disabled: false,
            authentic: false,
        }
    }
}

/// The option code of extended DNS errors (RFC 8914).
const EXTENDED_ERROR: u16 = 15;
/// The EDNS payload size if only another option needs EDNS.
const DEFAULT_EDNS: u16 = 1232;

/// Builds a query with a random id. `question` is `NAME TYPE [CLASS]`.
pub fn query(question: &str, options: &QuestionOptions) -> anyhow::Result<Message> {
    let mut words = question.split_whitespace();
    let name = parse_name(words.next().context("a question has a name")?)?;
    let kind = parse_type(words.next().context("a question has a type")?)?;
    let class = words.next().map_or(Ok(DNSClass::IN), str::parse)?;
    let id = rand::rng().random_range(1..=u16::MAX);
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = options.recursion;
    message.metadata.checking_disabled = options.checking_disabled;
    message.metadata.authentic_data = options.authentic;
    let mut query = Query::query(name, kind);
    query.set_query_class(class);
    message.add_query(query);
    if options.edns.is_some() || options.dnssec || options.subnet.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(options.edns.unwrap_or(DEFAULT_EDNS)).set_version(0);
        edns.set_dnssec_ok(options.dnssec);
        if let Some(subnet) = &options.subnet {
            edns.options_mut().insert(EdnsOption::Subnet(parse_subnet(subnet)?));
        }
        message.set_edns(edns);
    }
    Ok(message)
}

/// Sends a packet to a port of 127.0.0.1 and returns the response packet.
pub fn exchange(port: u16, packet: &[u8], tcp: bool, timeout: Duration) -> io::Result<Vec<u8>> {
    exchange_at((Ipv4Addr::LOCALHOST, port).into(), packet, tcp, timeout)
}

/// Sends a packet to a server and returns the response packet.
pub fn exchange_at(addr: SocketAddr, packet: &[u8], tcp: bool, timeout: Duration) -> io::Result<Vec<u8>> {
    if tcp {
        let mut stream = connect(addr, timeout)?;
        send_framed(&mut stream, packet)?;
        return read_framed(&mut stream);
    }
    let any = if addr.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_read_timeout(Some(timeout))?;
    socket.connect(addr)?;
    socket.send(packet)?;
    let mut buffer = vec![0; 65_535];
    let length = loop {
        match socket.recv(&mut buffer) {
            // A signal interrupted the call.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            received => break received?,
        }
    };
    buffer.truncate(length);
    Ok(buffer)
}

/// Opens a TCP connection with this timeout for connecting, reading and writing.
pub fn connect(addr: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&addr, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Writes a message with its two-byte length prefix (RFC 1035 section 4.2.2).
pub fn send_framed(stream: &mut TcpStream, packet: &[u8]) -> io::Result<()> {
    let length = u16::try_from(packet.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    stream.write_all(&[&length.to_be_bytes(), packet].concat())
}

/// Reads a message with its two-byte length prefix.
pub fn read_framed(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut packet = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut packet)?;
    Ok(packet)
}

/// Parses a packet. Bytes after the message are an error.
pub fn parse(packet: &[u8]) -> anyhow::Result<Message> {
    let mut decoder = BinDecoder::new(packet);
    let message = Message::read(&mut decoder)?;
    ensure!(decoder.is_empty(), "{} bytes after the message", decoder.len());
    Ok(message)
}

/// Sends the query `NAME TYPE` to a port of 127.0.0.1.
pub fn ask(port: u16, question: &str) -> anyhow::Result<Message> {
    ask_with(port, question, &QuestionOptions::default())
}

/// Sends a query with options. Retries after a timeout, as resolvers do: a full socket buffer drops packets.
pub fn ask_with(port: u16, question: &str, options: &QuestionOptions) -> anyhow::Result<Message> {
    let mut attempt = 1;
    loop {
        match ask_at((Ipv4Addr::LOCALHOST, port).into(), question, options, TIMEOUT) {
            Err(error) if attempt < MAX_ATTEMPTS && is_timeout(&error) => attempt += 1,
            result => return result,
        }
    }
}

fn is_timeout(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    matches!(kind, Some(io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut))
}

/// Sends one query to a server, without retries.
pub fn ask_at(
    addr: SocketAddr,
    question: &str,
    options: &QuestionOptions,
    timeout: Duration,
) -> anyhow::Result<Message> {
    let message = query(question, options)?;
    let answer = parse(&exchange_at(addr, &message.to_vec()?, options.tcp, timeout)?)?;
    ensure!(answer.metadata.id == message.metadata.id, "wrong id in the answer");
    Ok(answer)
}

/// Formats records as `name ttl type data`, with the class before the type unless it is IN. Owner names are in lower
/// case.
pub fn lines(records: &[Record]) -> Vec<String> {
    records.iter().map(line).collect()
}

fn line(record: &Record) -> String {
    let class = match record.dns_class {
        DNSClass::IN => String::new(),
        other => format!("{} ", class_text(other)),
    };
    let owner = name_text(&record.name).to_lowercase();
    format!("{owner} {} {class}{} {}", record.ttl, type_text(record.record_type()), data_text(&record.data))
}

fn data_text(data: &RData) -> String {
    let lower = |name: &Name| name_text(name).to_lowercase();
    match data {
        RData::A(address) => address.to_string(),
        RData::AAAA(address) => address.to_string(),
        RData::CNAME(name) => lower(name),
        RData::NS(name) => lower(name),
        RData::PTR(name) => lower(name),
        RData::MX(mx) => format!("{} {}", mx.preference, name_text(&mx.exchange)),
        RData::SRV(srv) => format!("{} {} {} {}", srv.priority, srv.weight, srv.port, lower(&srv.target)),
        RData::SOA(soa) => format!(
            "{} {} {} {} {} {} {}",
            lower(&soa.mname),
            lower(&soa.rname),
            soa.serial,
            soa.refresh,
            soa.retry,
            soa.expire,
            soa.minimum
        ),
        RData::TXT(txt) => {
            let quoted: Vec<String> = txt.txt_data.iter().map(|text| quote(text)).collect();
            quoted.join(" ")
        }
        RData::HINFO(info) => {
            format!("\"{}\" \"{}\"", String::from_utf8_lossy(&info.cpu), String::from_utf8_lossy(&info.os))
        }
        other => format!("{other:?}"),
    }
}

/// The raw data of a record whose type hickory-proto does not parse; empty for other records.
pub fn unread(record: &Record) -> &[u8] {
    match &record.data {
        RData::Unknown { rdata, .. } => &rdata.anything,
        _ => &[],
    }
}

/// Formats a name as in a zone file, with the final dot.
pub fn name_text(name: &Name) -> String {
    if name.is_root() {
        return ".".to_owned();
    }
    let mut text = String::new();
    for label in name.iter() {
        for &byte in label {
            match byte {
                b'"' | b'(' | b')' | b'.' | b';' | b'\\' | b'@' | b'$' => {
                    text.push('\\');
                    text.push(char::from(byte));
                }
                0x21..=0x7e => text.push(char::from(byte)),
                _ => push_decimal(&mut text, byte),
            }
        }
        text.push('.');
    }
    text
}

fn quote(text: &[u8]) -> String {
    let mut out = String::from("\"");
    for &byte in text {
        match byte {
            b'"' | b'\\' => {
                out.push('\\');
                out.push(char::from(byte));
            }
            0x20..=0x7e => out.push(char::from(byte)),
            _ => push_decimal(&mut out, byte),
        }
    }
    out.push('"');
    out
}

fn push_decimal(text: &mut String, byte: u8) {
    write!(text, "\\{byte:03}").expect("a string can be written to");
}

/// Parses a name. It is absolute with or without a final dot.
pub fn parse_name(text: &str) -> anyhow::Result<Name> {
    let mut labels: Vec<Vec<u8>> = Vec::new();
    let mut label = Vec::new();
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'.' => labels.push(std::mem::take(&mut label)),
            b'\\' => label.push(unescape(&mut bytes)?),
            other => label.push(other),
        }
    }
    if !label.is_empty() {
        labels.push(label);
    }
    if text == "." {
        labels.clear();
    }
    let mut name = Name::from_labels(labels.iter().map(Vec::as_slice))?;
    name.set_fqdn(true);
    Ok(name)
}

fn unescape(bytes: &mut std::str::Bytes<'_>) -> anyhow::Result<u8> {
    let first = bytes.next().context("a name ends in a backslash")?;
    if !first.is_ascii_digit() {
        return Ok(first);
    }
    let digits = [Some(first), bytes.next(), bytes.next()];
    let mut value = 0u16;
    for digit in digits {
        let digit = digit.filter(u8::is_ascii_digit).context("an escape has three digits")?;
        value = value * 10 + u16::from(digit - b'0');
    }
    u8::try_from(value).context("an escape is a byte")
}

fn parse_subnet(text: &str) -> anyhow::Result<ClientSubnet> {
    let (address, bits) = text.split_once('/').context("a subnet has a length")?;
    Ok(ClientSubnet::new(address.parse()?, bits.parse()?, 0))
}

/// The client subnet option of a response: address, source prefix length, scope prefix length.
pub fn subnet(message: &Message) -> Option<(IpAddr, u8, u8)> {
    match message.edns.as_ref()?.option(EdnsCode::Subnet)? {
        EdnsOption::Subnet(subnet) => Some((subnet.addr(), subnet.source_prefix(), subnet.scope_prefix())),
        _ => None,
    }
}

/// The extended DNS error of a response: info code and extra text (RFC 8914).
pub fn extended_error(message: &Message) -> Option<(u16, String)> {
    let options = message.edns.as_ref()?.options();
    options.as_ref().iter().find_map(|(code, option)| match option {
        EdnsOption::Unknown(_, data) if u16::from(*code) == EXTENDED_ERROR => {
            let (info, words) = data.split_first_chunk::<2>()?;
            Some((u16::from_be_bytes(*info), String::from_utf8_lossy(words).into_owned()))
        }
        _ => None,
    })
}

fn parse_type(text: &str) -> anyhow::Result<RecordType> {
    if let Some(number) = text.strip_prefix("TYPE") {
        return Ok(RecordType::from(number.parse::<u16>()?));
    }
    match text.parse() {
        Ok(kind) => Ok(kind),
        Err(_) => bail!("unknown type {text}"),
    }
}

/// The mnemonic of a type, or `TYPEn`.
pub fn type_text(kind: RecordType) -> String {
    match kind {
        RecordType::Unknown(number) => format!("TYPE{number}"),
        known => known.to_string(),
    }
}

/// The mnemonic of a class, or `CLASSn`.
pub fn class_text(class: DNSClass) -> String {
    match class {
        DNSClass::Unknown(number) => format!("CLASS{number}"),
        known => known.to_string(),
    }
}

/// The mnemonic of a response code.
pub fn code_text(code: ResponseCode) -> String {
    match u16::from(code) {
        0 => "NOERROR".to_owned(),
        1 => "FORMERR".to_owned(),
        2 => "SERVFAIL".to_owned(),
        3 => "NXDOMAIN".to_owned(),
        4 => "NOTIMP".to_owned(),
        5 => "REFUSED".to_owned(),
        16 => "BADVERS".to_owned(),
        other => format!("RCODE{other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_and_written_with_the_escapes_of_rfc_1035() {
        let table = [
            ("web.service.consul", "web.service.consul."),
            (".", "."),
            (r"a\.b.c.", r"a\.b.c."),
            (r"\001\255x.", r"\001\255x."),
        ];
        for (text, shown) in table {
            assert_eq!(name_text(&parse_name(text).unwrap()), shown, "{text}");
        }
        assert!(parse_name(r"\300.").is_err());
        assert!(parse_name(r"a\").is_err());
    }

    #[test]
    fn text_is_quoted_byte_for_byte() {
        assert_eq!(quote(b"a=\"b\\\"\n\xff"), r#""a=\"b\\\"\010\255""#);
    }
}
