//! Sends changes to an HTTP server, with the JSON as the request's body.

use bytes::Bytes;
use http::{HeaderValue, Method, header};
use usher_net::{
    dial::{
        TimeLimit,
        tls_client::{Alpn, ClientTlsOptions, TlsClient},
    },
    http::{HttpClient, HttpError, UrlRequest, parse_headers},
};

use super::{command_handler::HandlerError, engine::WatchUpdate, spec::HttpHandler};

/// Sends `change` to a server and returns the beginning of its response.
pub(super) async fn send(handler: &HttpHandler, change: &WatchUpdate) -> Result<String, HandlerError> {
    // The path of a webhook is its secret, and the body of an error may repeat it.
    let failed = |problem: String| HandlerError::Http { url: handler.url.origin().ascii_serialization(), problem };
    let method = Method::from_bytes(handler.method.as_bytes()).map_err(|error| failed(error.to_string()))?;
    let mut headers =
        parse_headers(&handler.headers).map_err(|error| failed(format!("header \"{}\": {error}", error.name())))?;
    // Go's client takes the host from the URL alone.
    headers.remove(header::HOST);
    headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
    headers.entry("x-consul-index").or_insert(change.index.into());
    let body = Bytes::from(change.json.clone() + "\n");
    let request =
        UrlRequest::new(handler.url.clone(), method, headers, body).map_err(|error| failed(error.to_string()))?;

    let client =
        HttpClient::new(TlsClient::new(ClientTlsOptions::default(), Alpn::Http1).skip_verify(handler.skip_verify));
    let response = client.fetch(&request, handler.output_size, TimeLimit::after(handler.timeout)).await;
    let response = response.map_err(|error| match error.source {
        HttpError::Timeout | HttpError::SlowBody => failed(format!("no response within {:?}", handler.timeout)),
        error => failed(error.to_string()),
    })?;
    let text = String::from_utf8_lossy(response.body()).trim_end().to_owned();
    match response.status() {
        status if status.is_success() => Ok(text),
        status => Err(failed(format!("the handler responded with {status}"))),
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
        sync::mpsc,
    };
    use url::Url;

    use super::*;

    /// A server that responds by path, and returns the requests it got.
    async fn server() -> (String, mpsc::UnboundedReceiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (sender, received) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::new();
                while !request.windows(4).any(|it| it == b"\r\n\r\n") {
                    let _ = stream.read_buf(&mut request).await;
                }
                let text = String::from_utf8_lossy_owned(request);
                let path = text.split(' ').nth(1).unwrap_or_default().to_owned();
                let response = match path.trim_start_matches('/').split_once('/') {
                    Some((status, rest)) => format!("{status} Moved\r\nLocation: /{rest}"),
                    None if path == "/nowhere" => "302 Found".to_owned(),
                    None if path == "/round" => "302 Found\r\nLocation: /round".to_owned(),
                    None => "200 OK".to_owned(),
                };
                let _ = sender.send(text);
                let _ = stream.write_all(format!("HTTP/1.1 {response}\r\nContent-Length: 0\r\n\r\n").as_bytes()).await;
            }
        });
        (address, received)
    }

    fn handler(url: String) -> HttpHandler {
        HttpHandler {
            url: Url::parse(&url).unwrap(),
            method: "POST".to_owned(),
            headers: BTreeMap::from([("Host".to_owned(), vec!["other".to_owned()])]),
            timeout: Duration::from_secs(30),
            skip_verify: false,
            output_size: 100,
        }
    }

    fn change() -> WatchUpdate {
        WatchUpdate { index: 7, json: "[1]".to_owned() }
    }

    #[tokio::test]
    async fn credentials_of_the_url_are_sent_and_not_shown() {
        let (address, mut received) = server().await;
        send(&handler(format!("http://me:p%40ss@{address}/a?b")), &change()).await.unwrap();
        let request = received.recv().await.unwrap();
        assert!(request.starts_with("POST /a?b HTTP/1.1\r\n"), "{request}");
        let fields: Vec<&str> = request.split("\r\n").collect();
        assert!(fields.contains(&format!("Host: {address}").as_str()), "{request}");
        assert!(fields.contains(&"Authorization: Basic bWU6cEBzcw=="), "{request}");
        assert!(fields.contains(&"X-Consul-Index: 7") && fields.contains(&"Content-Length: 4"), "{request}");
        let error = send(&handler(format!("http://me:secret@{address}/nowhere")), &change()).await.unwrap_err();
        assert_eq!(error.to_string(), format!("http://{address}: 302 response missing Location header"));
    }

    #[tokio::test]
    async fn a_long_response_is_read_to_its_end() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let handler = handler(format!("http://{}/", listener.local_addr().unwrap()));
        let serve = async {
            let (mut stream, _) = listener.accept().await?;
            let mut request = Vec::new();
            while !request.ends_with(b"[1]\n") && stream.read_buf(&mut request).await? > 0 {}
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: 60000\r\n\r\n{}", "x".repeat(60_000));
            stream.write_all(response.as_bytes()).await?;
            // A socket that is closed with unread data resets its connection.
            stream.read_buf(&mut request).await
        };
        let change = change();
        let (text, served) = tokio::join!(send(&handler, &change), serve);
        assert_eq!((text.unwrap().len(), served.unwrap()), (handler.output_size, 0));
    }

    #[tokio::test]
    async fn redirects_are_followed() {
        let (address, mut received) = server().await;
        for (path, last) in [("302/end", "GET /end"), ("307/end", "POST /end"), ("308/303/end", "GET /end")] {
            send(&handler(format!("http://{address}/{path}")), &change()).await.unwrap();
            let mut requests = Vec::new();
            while let Ok(request) = received.try_recv() {
                requests.push(request);
            }
            assert_eq!(requests.len(), path.split('/').count(), "{path}");
            assert!(requests.last().unwrap().starts_with(&format!("{last} HTTP/1.1\r\n")), "{requests:?}");
        }
        let error = send(&handler(format!("http://{address}/round")), &change()).await.unwrap_err();
        assert!(error.to_string().ends_with("stopped after 10 redirects"), "{error}");
    }
}
