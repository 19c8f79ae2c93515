//! A minimal HTTP/1.1 client over TCP, TLS or a Unix socket, with one connection per request.
//!
//! It adds only `Host`, `Connection` and the headers that frame the body (no `Accept-Encoding`, no `User-Agent`).
//! Responses keep their headers as sent; only the transfer coding of the body is decoded. Every wait for the peer has a
//! limit.

use std::{
    fmt,
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    sync::Arc,
    time::Duration,
};

use flate2::bufread::GzDecoder;
use rustls::{ClientConfig, ClientConnection, StreamOwned, pki_types::ServerName};
use serde_json::Value;

/// Default limit on each wait for the peer.
pub const TIMEOUT: Duration = Duration::from_secs(40);

/// Maximum number of headers in a response.
const MAX_HEADERS: usize = 200;

/// A client of the HTTP server at this address.
#[derive(Debug, Clone)]
pub enum HttpClient {
    /// A TCP address.
    Tcp(SocketAddr),
    /// A TCP address, with TLS.
    Tls(SocketAddr, Arc<ClientConfig>),
    /// A unix socket.
    #[cfg(unix)]
    Unix(std::path::PathBuf),
}

/// An HTTP request.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The method, such as GET.
    pub method: String,
    /// Path and query.
    pub target: String,
    /// Additional headers, sent unchanged.
    pub headers: Vec<(String, String)>,
    /// The body, if any.
    pub body: Option<Vec<u8>>,
    /// Sends the body with chunked transfer coding instead of `Content-Length`.
    pub chunked: bool,
    /// Limit on each wait for the server. Default: [`TIMEOUT`].
    pub timeout: Option<Duration>,
}

impl Request {
    /// A request without a body or additional headers.
    pub fn new(method: &str, target: &str) -> Self {
        Self { method: method.to_owned(), target: target.to_owned(), ..Self::default() }
    }

    /// Parses a line such as `PUT /v1/...`. The default method is GET.
    pub fn from_line(line: &str) -> Self {
        let (method, target) = line.split_once(' ').unwrap_or(("GET", line));
        Self::new(method, target)
    }

    /// Sets the body.
    #[must_use]
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = Some(body.into());
        self
    }

    /// Sets the limit on each wait for the server.
    #[must_use]
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = Some(limit);
        self
    }

    fn head(&self, host: &str) -> String {
        let mut head = format!("{} {} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n", self.method, self.target);
        let mut add = |name: &str, value: &str| head.push_str(&format!("{name}: {value}\r\n"));
        match &self.body {
            _ if self.chunked => add("Transfer-Encoding", "chunked"),
            Some(body) => add("Content-Length", &body.len().to_string()),
            None if matches!(self.method.as_str(), "PUT" | "POST") => add("Content-Length", "0"),
            None => {}
        }
        for (name, value) in &self.headers {
            add(name, value);
        }
        head.push_str("\r\n");
        head
    }

    fn payload(&self) -> Vec<u8> {
        let body = self.body.as_deref().unwrap_or_default();
        if !self.chunked {
            return body.to_vec();
        }
        let mut out = Vec::new();
        for chunk in body.chunks(8192) {
            out.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
            out.extend_from_slice(chunk);
            out.extend_from_slice(b"\r\n");
        }
        out.extend_from_slice(b"0\r\n\r\n");
        out
    }
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The headers, unchanged and in order.
    pub headers: Vec<(String, String)>,
    /// The body, with the transfer coding decoded.
    pub body: Vec<u8>,
}

impl Response {
    /// The first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON, or `null` if it is not valid JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or(Value::Null)
    }

    /// Decompresses the body, if it has `Content-Encoding: gzip`.
    pub fn decoded(mut self) -> io::Result<Self> {
        if self.header("Content-Encoding") == Some("gzip") {
            GzDecoder::new(std::mem::take(&mut self.body).as_slice()).read_to_end(&mut self.body)?;
        }
        Ok(self)
    }

    /// The value of `X-Consul-Index`.
    pub fn index(&self) -> Option<u64> {
        self.header("X-Consul-Index")?.parse().ok()
    }
}

impl HttpClient {
    /// A client of the server on this port of 127.0.0.1.
    pub fn local(port: u16) -> Self {
        Self::Tcp((Ipv4Addr::LOCALHOST, port).into())
    }

    /// Sends a GET.
    pub fn get(&self, target: &str) -> io::Result<Response> {
        self.send(&Request::new("GET", target))
    }

    /// Sends a PUT with a JSON body.
    pub fn put(&self, target: &str, body: &Value) -> io::Result<Response> {
        self.send(&Request::new("PUT", target).body(body.to_string()))
    }

    /// Sends a request and reads the response.
    pub fn send(&self, request: &Request) -> io::Result<Response> {
        read_response(&mut BufReader::new(self.open(request)?), request.method == "HEAD")
    }

    /// Sends a request and returns the connection without reading the response.
    pub fn open(&self, request: &Request) -> io::Result<Connection> {
        let mut connection = self.connect(request.timeout.unwrap_or(TIMEOUT))?;
        connection.write_all(request.head(&self.to_string()).as_bytes())?;
        match connection.write_all(&request.payload()) {
            // The server may answer and close before it has read the whole body (413).
            Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {}
            other => other?,
        }
        Ok(connection)
    }

    /// Opens a connection without sending a request.
    pub fn connect(&self, timeout: Duration) -> io::Result<Connection> {
        match self {
            Self::Tcp(addr) => Ok(Connection::Tcp(connect_tcp(addr, timeout)?)),
            Self::Tls(addr, config) => {
                let session = ClientConnection::new(Arc::clone(config), ServerName::from(addr.ip()));
                let stream = connect_tcp(addr, timeout)?;
                Ok(Connection::Tls(Box::new(StreamOwned::new(session.map_err(io::Error::other)?, stream))))
            }
            #[cfg(unix)]
            Self::Unix(path) => {
                let stream = std::os::unix::net::UnixStream::connect(path)?;
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                Ok(Connection::Unix(stream))
            }
        }
    }
}

fn connect_tcp(addr: &SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(addr, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The value of the `Host` header.
impl fmt::Display for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(addr) | Self::Tls(addr, _) => addr.fmt(f),
            #[cfg(unix)]
            Self::Unix(_) => f.write_str("localhost"),
        }
    }
}

/// An open connection to a server.
#[derive(Debug)]
pub enum Connection {
    /// Over TCP.
    Tcp(TcpStream),
    /// Over TLS.
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
    /// Over a unix socket.
    #[cfg(unix)]
    Unix(std::os::unix::net::UnixStream),
}

impl Connection {
    /// Whether the server has sent data or closed the connection. Consumes nothing. TCP only.
    pub fn readable(&self) -> io::Result<bool> {
        let Self::Tcp(stream) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        stream.set_nonblocking(true)?;
        let looked = stream.peek(&mut [0]);
        stream.set_nonblocking(false)?;
        match looked {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Reads the response to the request that was sent.
    pub fn response(self) -> io::Result<Response> {
        read_response(&mut BufReader::new(self), false)
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
            #[cfg(unix)]
            Self::Unix(stream) => stream.read(buffer),
        }
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.write(bytes),
            Self::Tls(stream) => stream.write(bytes),
            #[cfg(unix)]
            Self::Unix(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Tls(stream) => stream.flush(),
            _ => Ok(()),
        }
    }
}

/// Reads the next final response, skipping 1xx ones. `head_only` is for HEAD requests, whose responses have no body.
pub fn read_response(reader: &mut impl BufRead, head_only: bool) -> io::Result<Response> {
    loop {
        let status = read_status(reader)?;
        let headers = read_headers(reader)?;
        if (100..200).contains(&status) {
            continue;
        }
        let mut response = Response { status, headers, body: Vec::new() };
        if !head_only && status != 204 && status != 304 {
            response.body = read_body(reader, &response)?;
        }
        return Ok(response);
    }
}

fn read_status(reader: &mut impl BufRead) -> io::Result<u16> {
    let line = read_line(reader)?;
    let mut words = line.split(' ');
    let version = words.next().unwrap_or_default();
    let status = words.next().and_then(|word| word.parse().ok());
    match status {
        Some(status) if version.starts_with("HTTP/1.") => Ok(status),
        _ => Err(invalid(format!("no HTTP status line: {line:?}"))),
    }
}

fn read_headers(reader: &mut impl BufRead) -> io::Result<Vec<(String, String)>> {
    let mut headers = Vec::new();
    for _ in 0..MAX_HEADERS {
        let line = read_line(reader)?;
        if line.is_empty() {
            return Ok(headers);
        }
        let (name, value) = line.split_once(':').ok_or_else(|| invalid(format!("no header: {line:?}")))?;
        headers.push((name.to_owned(), value.trim().to_owned()));
    }
    Err(invalid(format!("more than {MAX_HEADERS} headers")))
}

fn read_body(reader: &mut impl BufRead, response: &Response) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    if response.header("Transfer-Encoding").is_some_and(|coding| coding.eq_ignore_ascii_case("chunked")) {
        loop {
            let line = read_line(reader)?;
            let size = line.split(';').next().unwrap_or_default().trim();
            let size = usize::from_str_radix(size, 16).map_err(|_| invalid(format!("no chunk size: {line:?}")))?;
            if size == 0 {
                read_headers(reader)?; // the trailer, ended by an empty line
                return Ok(body);
            }
            read_exactly(reader, size, &mut body)?;
            read_line(reader)?;
        }
    }
    if let Some(length) = response.header("Content-Length") {
        let length = length.parse().map_err(|_| invalid(format!("no length: {length:?}")))?;
        read_exactly(reader, length, &mut body)?;
        return Ok(body);
    }
    reader.read_to_end(&mut body)?;
    Ok(body)
}

fn read_exactly(reader: &mut impl BufRead, size: usize, into: &mut Vec<u8>) -> io::Result<()> {
    let start = into.len();
    reader.take(size as u64).read_to_end(into)?;
    (into.len() - start == size).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

fn read_line(reader: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line)?;
    if line.pop() != Some(b'\n') {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if line.last() == Some(&b'\r') {
        line.pop();
    }
    Ok(String::from_utf8_lossy_owned(line))
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
