//! The requests of one connection, whatever its protocol.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::StreamExt as _;
use http::{
    HeaderValue, Request, Response, StatusCode,
    header::{CONNECTION, CONTENT_TYPE},
};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::{Body as _, Incoming};
use tokio_util::sync::CancellationToken;
use usher_rpc::message::is_blocking_query;

use super::{HttpServer, client_key, dispatch, socket::HalfCloseSignal};
use crate::{
    reply::{ApiError, RequestSource},
    response::{self, ResponseBody, ResponseFormat},
};

/// Time a blocking query continues after the client has closed its sending side. The client may be gone, so it gets the
/// current result then.
const SILENT_CLIENT_WAIT: Duration = Duration::from_secs(10);

/// The state that the requests of a connection share.
pub(super) struct ClientConnection<C> {
    pub(super) server: Arc<HttpServer>,
    peer: RequestSource,
    client: C,
    /// Ends its blocking queries, when the agent stops or the client has fallen silent.
    end_wait: CancellationToken,
}

impl<C: HalfCloseSignal> ClientConnection<C> {
    pub(super) fn new(server: &Arc<HttpServer>, peer: RequestSource, client: C) -> Arc<Self> {
        Arc::new(Self { server: Arc::clone(server), peer, client, end_wait: server.shutdown.child_token() })
    }

    /// Responds to a request over HTTP/1, where a blocking query occupies its connection. An eighth of the client's
    /// `connection_limit` stays free for other requests, such as the reports of its checks.
    pub(super) async fn respond_within(
        self: Arc<Self>,
        connection_limit: usize,
        request: Request<Incoming>,
    ) -> Result<Response<ResponseBody>, !> {
        let uri = request.uri().path_and_query().map_or("", |uri| uri.as_str());
        let limit = connection_limit - connection_limit / 8;
        let is_blocking = is_blocking_query(request.method().as_str(), uri);
        match is_blocking.then(|| self.server.watches.acquire(client_key(self.peer), limit)) {
            Some(None) => Ok(Box::pin(self.refuse_blocking_query(limit)).await),
            _slot => self.respond(request).await,
        }
    }

    async fn refuse_blocking_query(&self, limit: usize) -> Response<ResponseBody> {
        let text = format!("too many blocking queries: this client may have {limit} open at a time, try again later");
        self.server.record_refusal(self.peer, "429", &text);
        let refusal = ApiError::new(StatusCode::TOO_MANY_REQUESTS, text);
        let options = self.server.api.options.load_full();
        let format = ResponseFormat { pretty: false, gzip: false };
        let mut response = response::build(Err(refusal), format, &options, &self.end_wait).await;
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }

    /// Responds to a request. If the client has closed its sending side, and may be gone, a blocking query ends early.
    pub(super) async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<ResponseBody>, !> {
        let Self { server, peer, client, end_wait } = &*self;
        // A request that was pipelined behind one that has ended in this way gets its own time.
        let own_end = end_wait.is_cancelled().then(|| server.shutdown.child_token());
        let end_wait = own_end.as_ref().unwrap_or(end_wait);
        let mut answer = pin!(dispatch::answer_client(&server.api, &server.cache_misses, *peer, end_wait, request));
        let response = tokio::select! {
            // Most responses are ready at once, and need no look at the socket.
            biased;
            response = answer.as_mut() => response,
            () = wait_until_silent(client) => {
                end_wait.cancel();
                answer.await
            }
        };
        Ok(if is_endless(&response) { end_when_silent(response, client.clone()) } else { response })
    }
}

/// Whether the response ends only when the client disconnects, as the log does.
fn is_endless(response: &Response<ResponseBody>) -> bool {
    response.body().size_hint().exact().is_none() && !response.headers().contains_key(CONTENT_TYPE)
}

/// Ends an endless response when the client is gone. Rare writes alone would notice that late.
fn end_when_silent(response: Response<ResponseBody>, client: impl HalfCloseSignal) -> Response<ResponseBody> {
    let silent = Box::pin(async move { wait_until_silent(&client).await });
    response.map(|body| StreamBody::new(BodyStream::new(body).take_until(silent)).boxed_unsync())
}

/// Waits until the client has closed its sending side and [`SILENT_CLIENT_WAIT`] has passed.
async fn wait_until_silent(client: &impl HalfCloseSignal) {
    client.half_closed().await;
    tokio::time::sleep(SILENT_CLIENT_WAIT).await;
}
