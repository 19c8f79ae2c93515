//! The write timeout of HTTP/2. A client that leaves one response unread blocks no socket: it only grants that stream no
//! window. The body is then dropped, and the other requests of the connection go on.

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::stream;
use http::{Response, header::CONTENT_LENGTH};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body as _, Frame};
use tokio::sync::mpsc;
use usher_platform::tasks;

use crate::{body_encoding::PIECE_SIZE, response::ResponseBody};

/// Drops the body of a large response once its client has not taken a piece for `limit`.
pub(super) fn drop_if_unread(response: Response<ResponseBody>, limit: Option<Duration>) -> Response<ResponseBody> {
    let length = response.body().size_hint().exact();
    let is_small = length.is_some_and(|length| length < PIECE_SIZE as u64);
    let (Some(limit), false) = (limit, is_small) else { return response };
    let (mut head, body) = response.into_parts();
    head.headers.extend(length.map(|length| (CONTENT_LENGTH, length.into())));
    let (sender, pieces) = mpsc::channel(1);
    let passing = tasks::spawn(async move {
        tokio::select! {
            passed = pass_on(body, &sender, limit) => passed,
            () = sender.closed() => Ok(()),
        }
    });
    // An error resets the stream, so that the client notices the truncation.
    let frames = stream::try_unfold((pieces, passing), async |(mut pieces, passing)| match pieces.recv().await {
        Some(piece) => Ok(Some((Frame::data(piece), (pieces, passing)))),
        None => passing.await?.map(|()| None),
    });
    Response::from_parts(head, StreamBody::new(frames).boxed_unsync())
}

async fn pass_on(mut body: ResponseBody, pieces: &mpsc::Sender<Bytes>, limit: Duration) -> io::Result<()> {
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        for piece in data.chunks(PIECE_SIZE) {
            // A slice would keep the whole body in memory.
            pieces.send_timeout(Bytes::copy_from_slice(piece), limit).await.map_err(|_| io::ErrorKind::TimedOut)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_gets_everything_and_a_stalled_one_holds_nothing() {
        let limit = Duration::from_secs(2);
        let content = Bytes::from(vec![7; 10 * PIECE_SIZE]);
        let respond = || {
            let body = Full::new(content.clone()).map_err(|never| never).boxed_unsync();
            drop_if_unread(Response::new(body), Some(limit))
        };
        let stalled = respond();
        let mut slow = respond();
        assert_eq!(slow.headers()[CONTENT_LENGTH], content.len().to_string());
        let mut read = Vec::new();
        while let Some(frame) = slow.frame().await {
            read.extend_from_slice(&frame.unwrap().into_data().unwrap());
            tokio::time::advance(limit / 2).await;
        }
        assert!(read == content && content.is_unique());
        assert_eq!(stalled.collect().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
