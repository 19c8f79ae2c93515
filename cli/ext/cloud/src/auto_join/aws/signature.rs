//! Signatures of requests to AWS (Signature Version 4). Pure.

use aws_lc_rs::{digest, hmac};
use http::Method;
use jiff::Timestamp;
use serde::Deserialize;
use usher_syntax::hex;

/// An access key. That of a role has a session token.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AccessKey {
    pub(super) access_key_id: String,
    pub(super) secret_access_key: String,
    /// Metadata servers call it `Token`, programs `SessionToken`.
    #[serde(alias = "Token")]
    pub(super) session_token: Option<String>,
}

/// The parts of a request that its signature covers.
pub(super) struct SignedRequest<'a> {
    pub(super) method: &'a Method,
    pub(super) host: &'a str,
    pub(super) path: &'a str,
    /// Escaped parameters in ascending order, without the question mark.
    pub(super) query: &'a str,
    /// Names are in lower case.
    pub(super) headers: &'a [(&'static str, &'a str)],
    pub(super) body: &'a str,
    pub(super) region: &'a str,
    pub(super) service: &'a str,
}

impl SignedRequest<'_> {
    /// The headers that the request must have.
    pub(super) fn headers(&self, key: &AccessKey, now: Timestamp) -> Vec<(&'static str, String)> {
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let date = now.strftime("%Y%m%d").to_string();
        let mut headers = vec![("host", self.host.to_owned()), ("x-amz-date", time.clone())];
        let session_token = key.session_token.clone().filter(|token| !token.is_empty());
        headers.extend(session_token.map(|token| ("x-amz-security-token", token)));
        headers.extend(self.headers.iter().map(|(name, value)| (*name, (*value).to_owned())));
        headers.sort();
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let request = format!("{}\n{}\n{}\n{lines}\n{names}\n{}", self.method, self.path, self.query, hash(self.body));

        let scope = format!("{date}/{}/{}/aws4_request", self.region, self.service);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&request));
        let secret = format!("AWS4{}", key.secret_access_key).into_bytes();
        let parts = [date.as_str(), self.region, self.service, "aws4_request", &text];
        let signature = parts.into_iter().fold(secret, |key, part| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        });
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}",
            key.access_key_id,
            hex(&signature)
        );
        headers.push(("authorization", authorization));
        headers
    }
}

fn hash(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two cases of AWS's own test suite for this signature, and the first with a session token.
    #[test]
    fn requests_are_signed() {
        let request = SignedRequest {
            method: &Method::GET,
            headers: &[],
            body: "",
            host: "example.amazonaws.com",
            path: "/",
            query: "",
            region: "us-east-1",
            service: "service",
        };
        let credentials = AccessKey {
            access_key_id: "AKIDEXAMPLE".to_owned(),
            secret_access_key: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: None,
        };
        let now: Timestamp = "2015-08-30T12:36:00Z".parse().unwrap();
        let authorization = |credentials: &AccessKey| request.headers(credentials, now).pop().unwrap().1;
        assert_eq!(
            authorization(&credentials),
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
             SignedHeaders=host;x-amz-date, \
             Signature=5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"
        );
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let form = SignedRequest { method: &Method::POST, headers: &headers, body: "Param1=value1", ..request };
        assert!(form.headers(&credentials, now).pop().unwrap().1.ends_with(
            "SignedHeaders=content-type;host;x-amz-date, \
             Signature=ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a"
        ));
        let credentials = AccessKey { session_token: Some("token".to_owned()), ..credentials };
        assert!(authorization(&credentials).contains("SignedHeaders=host;x-amz-date;x-amz-security-token,"));
    }
}
