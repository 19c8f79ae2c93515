//! Fetches a document with the HTTP client of checks: over the environment's proxy, and with redirects.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use usher_model::check::CheckSpec;

use super::{HttpProbe, ProbeOptions, TimeLimit, tls};

/// Fetches the document at `url` within `timeout`. `authorities` are the trusted CA certificates in PEM; empty for the
/// system's. The error names the URL and the reason, also for a status other than 2xx and for more than `max_bytes`.
pub fn fetch<'a>(
    url: &'a str,
    authorities: &'a str,
    max_bytes: usize,
    timeout: Duration,
) -> BoxFuture<'a, Result<Vec<u8>, String>> {
    Box::pin(async move {
        let fields = [("User-Agent", "Usher"), ("Accept", "application/json")];
        let header: BTreeMap<_, _> =
            fields.into_iter().map(|(name, value)| (name.to_owned(), vec![value.to_owned()])).collect();
        let spec = CheckSpec { http: url.to_owned(), header, ..CheckSpec::default() };
        let mut client = HttpProbe::parse(&spec, &ProbeOptions::default()).map_err(|error| error.to_string())?;
        client.output_max = max_bytes + 1;
        client.tls = tls::TlsClient::trusting(authorities, tls::Alpn::Http1);
        let limit = TimeLimit { deadline: Instant::now() + timeout, timeout };
        let (status, reason, body) = client.request(limit).await.map_err(|outcome| outcome.output)?;
        if !status.is_success() {
            return Err(format!("{url}: {} {reason}", status.as_str()));
        }
        if body.len() > max_bytes {
            return Err(format!("{url}: the document is larger than {max_bytes} bytes"));
        }
        Ok(body)
    })
}
