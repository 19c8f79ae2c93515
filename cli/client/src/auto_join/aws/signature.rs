//! Signatures of requests to AWS (Signature Version 4). Pure.

use std::fmt::Write as _;

use aws_lc_rs::{digest, hmac};
use http::{HeaderName, header::AUTHORIZATION};
use jiff::Timestamp;

use super::credentials::Credentials;

/// A GET request without a body.
pub(super) struct SignedRequest<'a> {
    pub(super) host: &'a str,
    pub(super) path: &'a str,
    /// Escaped parameters in ascending order, without the question mark.
    pub(super) query: &'a str,
    pub(super) region: &'a str,
    pub(super) service: &'a str,
}

impl SignedRequest<'_> {
    /// The headers that the request must have.
    pub(super) fn headers(&self, credentials: &Credentials, now: Timestamp) -> Vec<(HeaderName, String)> {
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let date = now.strftime("%Y%m%d").to_string();
        let mut headers = vec![("host", self.host.to_owned()), ("x-amz-date", time.clone())];
        if !credentials.session_token.is_empty() {
            headers.push(("x-amz-security-token", credentials.session_token.clone()));
        }
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let request = format!("GET\n{}\n{}\n{lines}\n{names}\n{}", self.path, self.query, hash(""));

        let scope = format!("{date}/{}/{}/aws4_request", self.region, self.service);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&request));
        let secret = format!("AWS4{}", credentials.secret_access_key).into_bytes();
        let parts = [date.as_str(), self.region, self.service, "aws4_request", &text];
        let signature = parts.into_iter().fold(secret, |key, part| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        });
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}",
            credentials.access_key_id,
            hex(&signature)
        );
        let mut headers: Vec<_> =
            headers.into_iter().map(|(name, value)| (HeaderName::from_static(name), value)).collect();
        headers.push((AUTHORIZATION, authorization));
        headers
    }
}

fn hash(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a String cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first case of AWS's own test suite for this signature, and the same with a session token.
    #[test]
    fn requests_are_signed() {
        let request = SignedRequest {
            host: "example.amazonaws.com",
            path: "/",
            query: "",
            region: "us-east-1",
            service: "service",
        };
        let credentials = Credentials {
            access_key_id: "AKIDEXAMPLE".to_owned(),
            secret_access_key: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: String::new(),
        };
        let now: Timestamp = "2015-08-30T12:36:00Z".parse().unwrap();
        let authorization = |credentials: &Credentials| request.headers(credentials, now).pop().unwrap().1;
        assert_eq!(
            authorization(&credentials),
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
             SignedHeaders=host;x-amz-date, \
             Signature=5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"
        );
        let credentials = Credentials { session_token: "token".to_owned(), ..credentials };
        assert!(authorization(&credentials).contains("SignedHeaders=host;x-amz-date;x-amz-security-token,"));
    }
}
