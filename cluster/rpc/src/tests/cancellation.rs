//! A caller that gives up while a large response arrives.

use usher_net::transport::link::{FRAGMENT, PING};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_large_response_stops_when_it_is_cancelled() {
    let served = Served::start().await;
    let (input, mut output) = tokio::io::split(served.connect().await);
    let mut frames = frame::FrameReader::new(input, wire::ANSWER_LIMIT, frame::MemoryBudget::of_kib(1024), DEADLINE);
    let mut next_kind = async || frames.next().await.unwrap().unwrap().frame.kind;
    let request = RpcRequest::BackUp { restore: uuid::Uuid::nil(), token: Secret::default() };
    let call = RpcFrame::new(wire::CALL, 1, wire::encode(&request, wire::REQUEST_LIMIT).unwrap());
    frame::send_frame(&mut output, &call).await.unwrap();
    assert_eq!(next_kind().await, FRAGMENT);
    frame::send_frame(&mut output, &RpcFrame::empty(CANCEL, 1)).await.unwrap();

    // The response has stopped when a ping gets its reply with no part before it.
    loop {
        frame::send_frame(&mut output, &RpcFrame::empty(PING, 0)).await.unwrap();
        let mut parts = 0;
        while let kind = next_kind().await
            && kind != PONG
        {
            assert_eq!(kind, FRAGMENT, "the response was sent to its end");
            parts += 1;
        }
        if parts == 0 {
            break;
        }
    }
    served.stop().await;
}
