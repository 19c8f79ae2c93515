//! An emulated agent's connection to the server port.

use std::{collections::HashMap, io, net::SocketAddr};

use anyhow::{Context as _, Result};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{
    io::{AsyncWriteExt as _, BufReader, WriteHalf},
    net::{TcpSocket, TcpStream},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;
use usher_net::transport::{
    frame::{FrameReader, MemoryBudget, ReceivedFrame, RpcFrame, write_frame},
    handshake::{Handshake, read_answer},
    link::FRAGMENT,
};
use usher_rpc::{
    message::{RpcRequest, SubscribeRequest},
    wire::{self, ANSWER_LIMIT, CALL, REQUEST_LIMIT, SUBSCRIBE},
};
use usher_tests::poll::MAX_WAIT;

use super::certificates::SERVER_NAME;
use crate::layout;

/// Updates that a server may send without new credit, as for a real agent.
const WINDOW: u32 = 4;

pub(super) struct RpcConnection {
    input: BoxStream<'static, io::Result<RpcFrame>>,
    output: WriteHalf<Either<TlsStream<TcpStream>, TcpStream>>,
    queued: Vec<RpcFrame>,
}

impl RpcConnection {
    pub(super) async fn open(tls: Option<&TlsConnector>, host: u32, server: SocketAddr) -> Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((layout::host_address(host), 0).into())?;
        let stream = socket.connect(server).await?;
        stream.set_nodelay(true)?;
        let mut stream = match tls {
            Some(tls) => Either::Left(tls.connect(SERVER_NAME.try_into()?, stream).await?),
            None => Either::Right(stream),
        };
        stream.write_all(&Handshake::for_node(&layout::node_id(host)).to_bytes()).await?;
        stream.flush().await?;
        read_answer(&mut stream).await?;
        let (input, output) = tokio::io::split(stream);
        let frames =
            FrameReader::new(BufReader::new(input), ANSWER_LIMIT, MemoryBudget::of_kib(ANSWER_LIMIT), MAX_WAIT);
        let input = stream::try_unfold((frames, HashMap::<u64, Vec<u8>>::new()), async |(mut frames, mut parts)| {
            while let Some(ReceivedFrame { mut frame, .. }) = frames.next().await? {
                if frame.kind == FRAGMENT {
                    parts.entry(frame.id).or_default().extend_from_slice(&frame.body);
                    continue;
                }
                if let Some(begun) = parts.remove(&frame.id) {
                    frame.body = [&begun, &*frame.body].concat().into();
                }
                return Ok(Some((frame, (frames, parts))));
            }
            Ok(None)
        });
        Ok(Self { input: input.fuse().boxed(), output, queued: Vec::new() })
    }

    pub(super) fn queue(&mut self, frame: RpcFrame) {
        self.queued.push(frame);
    }

    pub(super) fn queue_call(&mut self, id: u64, request: &RpcRequest) -> Result<()> {
        self.queue(RpcFrame::new(CALL, id, wire::encode(request, REQUEST_LIMIT)?));
        Ok(())
    }

    pub(super) fn queue_subscription(&mut self, id: u64, request: SubscribeRequest) -> Result<()> {
        let request = SubscribeRequest { takes_changes: true, ..request };
        self.queue(RpcFrame::new(SUBSCRIBE, id, wire::encode_subscription(WINDOW, &request)?));
        Ok(())
    }

    /// Sends the queued frames together.
    pub(super) async fn flush(&mut self) -> Result<()> {
        if self.queued.is_empty() {
            return Ok(());
        }
        let mut bytes = Vec::new();
        for frame in self.queued.drain(..) {
            write_frame(&mut bytes, &frame).await?;
        }
        self.output.write_all(&bytes).await?;
        Ok(self.output.flush().await?)
    }

    /// Waits for a frame, and returns all that have arrived. Cancel safe.
    pub(super) async fn receive(&mut self) -> Result<Vec<RpcFrame>> {
        const MAX_FRAMES: usize = 16;
        let frames = self.input.by_ref().ready_chunks(MAX_FRAMES).next().await;
        Ok(frames.context("the server has closed the connection")?.into_iter().collect::<io::Result<_>>()?)
    }
}
