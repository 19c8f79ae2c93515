//! An emulated agent's connection to the server port, with the frames of `cluster/src/rpc/wire.rs`.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Result, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

use super::certificates::SERVER_NAME;

pub(super) const PING: u8 = 1;
pub(super) const CALL: u8 = 16;
pub(super) const SUBSCRIBE: u8 = 17;
pub(super) const CREDIT: u8 = 18;
pub(super) const ANSWER: u8 = 32;
pub(super) const FAILURE: u8 = 33;
pub(super) const UPDATE: u8 = 34;
pub(super) const CHANGES: u8 = 37;

/// Length, kind and id.
const HEADER_BYTES: usize = 13;
/// The rest of a longer body is read and discarded.
const MAX_KEPT_BYTES: usize = 1024;

pub(super) struct ReceivedFrame {
    pub(super) kind: u8,
    pub(super) id: u64,
    /// The beginning of its body.
    pub(super) body: Bytes,
}

pub(super) struct RpcConnection {
    stream: Either<TlsStream<TcpStream>, TcpStream>,
    input: BytesMut,
    /// A frame, and the number of its bytes that are still to come.
    incomplete: Option<(ReceivedFrame, usize)>,
    output: Vec<u8>,
}

impl RpcConnection {
    pub(super) async fn open(tls: Option<&TlsConnector>, source: Ipv4Addr, server: SocketAddr) -> Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        let stream = socket.connect(server).await?;
        stream.set_nodelay(true)?;
        let mut stream = match tls {
            Some(tls) => Either::Left(tls.connect(SERVER_NAME.try_into()?, stream).await?),
            None => Either::Right(stream),
        };
        let caller = u64::from(source.to_bits());
        stream.write_all(&[&b"\x02USH\x01"[..], &1_u64.to_be_bytes(), &caller.to_be_bytes()].concat()).await?;
        stream.flush().await?;
        ensure!(stream.read_u8().await? == 0, "the server refuses the connection");
        Ok(Self { stream, input: BytesMut::new(), incomplete: None, output: Vec::new() })
    }

    /// Queues a frame whose body is `prefix`, followed by the message if there is one.
    pub(super) fn queue(&mut self, kind: u8, id: u64, prefix: &[u8], message: Option<&Value>) -> Result<()> {
        let mut body = prefix.to_vec();
        if let Some(message) = message {
            body.push(1);
            rmp_serde::encode::write(&mut body, message)?;
        }
        let length = u32::try_from(9 + body.len())?;
        self.output.extend([&length.to_be_bytes()[..], &[kind], &id.to_be_bytes(), &body].concat());
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        if !self.output.is_empty() {
            self.stream.write_all(&std::mem::take(&mut self.output)).await?;
            self.stream.flush().await?;
        }
        Ok(())
    }

    /// Waits for more input. Cancel safe.
    pub(super) async fn receive(&mut self) -> Result<()> {
        self.input.reserve(if self.incomplete.is_some() { 16 * 1024 } else { 2048 });
        ensure!(self.stream.read_buf(&mut self.input).await? > 0, "the server has closed the connection");
        Ok(())
    }

    /// The next frame that has arrived completely.
    pub(super) fn next_frame(&mut self) -> Option<ReceivedFrame> {
        let (frame, missing) = self.incomplete.take().or_else(|| self.begin_frame())?;
        let discarded = missing.min(self.input.len());
        self.input.advance(discarded);
        if discarded < missing {
            self.incomplete = Some((frame, missing - discarded));
            return None;
        }
        Some(frame)
    }

    fn begin_frame(&mut self) -> Option<(ReceivedFrame, usize)> {
        let mut header = self.input.get(..HEADER_BYTES)?;
        let length = (header.get_u32() as usize).saturating_sub(9);
        let kind = header.get_u8();
        let id = header.get_u64();
        let kept = length.min(MAX_KEPT_BYTES);
        let body = Bytes::copy_from_slice(self.input.get(HEADER_BYTES..HEADER_BYTES + kept)?);
        self.input.advance(HEADER_BYTES + kept);
        Some((ReceivedFrame { kind, id, body }, length - kept))
    }
}
