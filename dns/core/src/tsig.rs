//! TSIG (RFC 8945): verifies signed requests and signs their responses.
//!
//! ```text
//!   signed request ─► TsigKeys::check ─► request, TsigSigner ─► … response ─► TsigSigner::sign ─► signed response
//! ```
//!
//! `responder` answers requests with an unknown key, so they do not get here. Pure: the time is an argument.

use std::{fmt, str::FromStr};

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use usher_invariant::DebugUnwrap as _;

use crate::wire::{
    HEADER, count_additional_record,
    name::encoded_name,
    read_u16,
    tsig::{TsigRecord, error},
};

/// The supported algorithms, by the first label of their names.
const ALGORITHMS: [(&str, hmac::Algorithm); 3] =
    [("hmac-sha256", hmac::HMAC_SHA256), ("hmac-sha384", hmac::HMAC_SHA384), ("hmac-sha512", hmac::HMAC_SHA512)];
/// Minimum length of a secret in bytes: half of the smallest digest.
const SECRET_MIN: usize = 16;

/// A key that cannot be used. Errors do not show its text, which is a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TsigKeyError {
    #[error("its name is not a DNS name")]
    Name,
    /// The algorithm, before the colon, is unknown.
    #[error("its algorithm is none of hmac-sha256, hmac-sha384 and hmac-sha512")]
    Algorithm,
    /// The secret is invalid or too short.
    #[error("its secret is not base64 of 16 bytes or more; openssl rand -base64 32 makes one")]
    Secret,
}

/// A shared secret and its algorithm.
#[derive(Clone)]
pub struct TsigSecret {
    algorithm: &'static str,
    key: hmac::Key,
}

impl fmt::Debug for TsigSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.algorithm)
    }
}

impl FromStr for TsigSecret {
    type Err = TsigKeyError;

    /// `hmac-sha512:SECRET`, or only the secret for `hmac-sha256`. The secret is in base64.
    fn from_str(text: &str) -> Result<Self, TsigKeyError> {
        let (algorithm, secret) = text.trim().split_once(':').unwrap_or(("hmac-sha256", text.trim()));
        let found = ALGORITHMS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(algorithm.trim_end_matches('.')));
        let (name, algorithm) = found.ok_or(TsigKeyError::Algorithm)?;
        let secret = STANDARD.decode(secret).ok().filter(|secret| secret.len() >= SECRET_MIN);
        Ok(Self { algorithm: name, key: hmac::Key::new(algorithm, &secret.ok_or(TsigKeyError::Secret)?) })
    }
}

/// All keys, by name.
#[derive(Clone, Debug, Default)]
pub struct TsigKeys(Vec<TsigKey>);

#[derive(Clone, Debug)]
struct TsigKey {
    /// Lower case, without a trailing dot.
    name: String,
    /// The labels of the name.
    wire: Vec<u8>,
    /// The labels of the algorithm.
    algorithm: Vec<u8>,
    secret: TsigSecret,
}

impl TsigKeys {
    /// Adds a key.
    pub fn add(&mut self, name: &str, secret: &str) -> Result<(), TsigKeyError> {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let secret: TsigSecret = secret.parse()?;
        let wire = encoded_name(&name).map_err(|_| TsigKeyError::Name)?;
        let algorithm = encoded_name(secret.algorithm).map_err(|_| TsigKeyError::Algorithm)?;
        self.0.push(TsigKey { name, wire, algorithm, secret });
        Ok(())
    }

    /// Whether there is a key with this name, in lower case.
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|key| key.name == name)
    }

    /// Whether the request's key is known.
    pub fn has_key_of(&self, tsig: &TsigRecord) -> bool {
        self.of(tsig).is_some()
    }

    fn of(&self, tsig: &TsigRecord) -> Option<&TsigKey> {
        let is_match = |key: &&TsigKey| {
            // Length bytes are at most 63, so the comparison leaves them as they are.
            key.wire.eq_ignore_ascii_case(tsig.key()) && key.algorithm.eq_ignore_ascii_case(tsig.algorithm())
        };
        self.0.iter().find(is_match)
    }

    /// Removes the signature from a request and verifies it. The signer reports whether it is valid
    /// ([`TsigSigner::verification_error`]). `None` if the key is unknown. `now` is in seconds since 1970.
    pub fn check(&self, packet: &[u8], tsig: &TsigRecord, now: u64) -> Option<SignedRequest> {
        let key = self.of(tsig)?;
        let mut signed = tsig.unsigned(packet, true);
        tsig.write_request_variables(packet, &mut signed);
        let mac = tsig.mac(packet);
        let (time, fudge) = tsig.time();
        let error = match hmac::verify(&key.secret.key, &signed, mac) {
            Err(_) => error::BADSIG,
            Ok(()) if now.abs_diff(time) > fudge => error::BADTIME,
            Ok(()) => error::NONE,
        };
        let signer = TsigSigner {
            tsig: tsig.clone(),
            key: key.secret.key.clone(),
            mac: mac.to_vec(),
            is_continued: false,
            error,
        };
        Some(SignedRequest { packet: tsig.unsigned(packet, false), key_name: key.name.clone(), signer })
    }
}

/// A signed request.
pub struct SignedRequest {
    /// The request without its TSIG record.
    pub packet: Vec<u8>,
    /// The name of the key, lower case.
    pub key_name: String,
    pub signer: TsigSigner,
}

/// Signs the response to a signed request.
pub struct TsigSigner {
    tsig: TsigRecord,
    key: hmac::Key,
    /// The MAC of the request, or of the previous message of the response.
    mac: Vec<u8>,
    /// Whether it has signed a first message of several.
    is_continued: bool,
    error: u16,
}

impl TsigSigner {
    /// Why the signature is invalid. The response is then NOTAUTH.
    pub fn verification_error(&self) -> Option<&'static str> {
        match self.error {
            error::NONE => None,
            error::BADTIME => Some("the time of the signature differs from this server's clock"),
            _ => Some("the signature is invalid, or the key is unknown"),
        }
    }

    /// Bytes that the TSIG record adds to a response.
    pub fn signature_len(&self) -> usize {
        let other = if self.error == error::BADTIME { TIME } else { 0 };
        self.tsig.encoded_len(self.key.algorithm().digest_algorithm().output_len()) + other
    }

    /// Signs the next message of a response with several (RFC 8945 5.3.1). The request's signature must be valid.
    pub fn sign_next(&mut self, reply: &mut Vec<u8>, now: u64) {
        let tsig = self.tsig.at_time(now).with_id(message_id(reply));
        let mut signed = self.signed_prefix(reply);
        if std::mem::replace(&mut self.is_continued, true) {
            tsig.write_timers(&mut signed);
        } else {
            tsig.write_reply_variables(error::NONE, &[], &mut signed);
        }
        self.mac = hmac::sign(&self.key, &signed).as_ref().to_vec();
        tsig.write(&self.mac, error::NONE, &[], reply);
        count_additional_record(reply);
    }

    /// The previous MAC with its length, and the message.
    fn signed_prefix(&self, reply: &[u8]) -> Vec<u8> {
        let length = u16::try_from(self.mac.len()).debug_unwrap();
        [&length.to_be_bytes()[..], &self.mac, reply].concat()
    }

    /// Signs the response. If the request's signature is invalid, the TSIG record has the error and no MAC (RFC 8945
    /// 5.3.2).
    pub fn sign(&self, reply: &mut Vec<u8>, now: u64) {
        if reply.len() < HEADER {
            return;
        }
        let server_time = now.to_be_bytes();
        // A BADTIME response has the time of this server's clock, and the time signed by the client, who matches the
        // response by it (RFC 8945 5.2.3).
        let tsig = self.tsig.with_id(message_id(reply));
        let (tsig, other) = match self.error {
            error::BADTIME => (tsig, server_time.get(8 - TIME..).debug_unwrap()),
            _ => (tsig.at_time(now), &[][..]),
        };
        let mac = match self.error {
            error::BADSIG => Vec::new(),
            _ => {
                let mut signed = self.signed_prefix(reply);
                tsig.write_reply_variables(self.error, other, &mut signed);
                hmac::sign(&self.key, &signed).as_ref().to_vec()
            }
        };
        tsig.write(&mac, self.error, other, reply);
        count_additional_record(reply);
    }
}

fn message_id(message: &[u8]) -> u16 {
    read_u16(message, 0).debug_unwrap()
}

/// Bytes of a time.
const TIME: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        policy::CompatMode,
        wire::request::{DnsRequest, RequestVerdict},
    };

    #[test]
    fn keys_are_parsed() {
        let secret = "MDEyMzQ1Njc4OWFiY2RlZg==";
        for text in [secret.to_owned(), format!("hmac-sha512:{secret}"), format!(" HMAC-SHA384.:{secret}\n")] {
            assert!(text.parse::<TsigSecret>().is_ok(), "{text}");
        }
        let error_of = |text: &str| text.parse::<TsigSecret>().map(|_| ()).unwrap_err();
        assert_eq!(error_of(&format!("hmac-md5:{secret}")), TsigKeyError::Algorithm);
        assert_eq!([error_of("hmac-sha256:c2hvcnQ="), error_of("no base64"), error_of("")], [TsigKeyError::Secret; 3]);
        assert_eq!(TsigKeys::default().add("a..b", secret), Err(TsigKeyError::Name));
        assert!(!format!("{:?}", secret.parse::<TsigSecret>().unwrap()).contains("MDEy"));
    }

    /// A query for the root's name servers, signed at time 1000 with a fudge of 300 seconds.
    fn signed(secret: &str) -> Vec<u8> {
        let mut packet = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\x01\0\0\x02\0\x01".to_vec();
        packet.extend_from_slice(b"\x01K\0\0\xfa\0\xff\0\0\0\0\0\x3d\x0bhmac-sha256\0\0\0\0\0\x03\xe8\x01\x2c\0\x20");
        let mac = packet.len();
        packet.extend_from_slice(&[0; 32]);
        packet.extend_from_slice(b"\x12\x34\0\0\0\0");
        let tsig = read(&packet);
        let mut bytes = tsig.unsigned(&packet, true);
        tsig.write_request_variables(&packet, &mut bytes);
        let mac_bytes = hmac::sign(&secret.parse::<TsigSecret>().unwrap().key, &bytes);
        packet[mac..mac + 32].copy_from_slice(mac_bytes.as_ref());
        packet
    }

    fn read(packet: &[u8]) -> TsigRecord {
        let mut request = DnsRequest::default();
        assert_eq!(request.read(packet, CompatMode::Rfc), RequestVerdict::Answer);
        *request.tsig.unwrap()
    }

    #[test]
    fn replies_name_the_id_that_they_are_signed_with() {
        let secret = "MDEyMzQ1Njc4OWFiY2RlZg==";
        let mut keys = TsigKeys::default();
        keys.add("k.", secret).unwrap();
        let mut packet = signed(secret);
        let mac = read(&packet).mac(&packet).to_vec();
        // A forwarder changes the id, as dnsdist does. The record still has that of the client.
        packet[..2].copy_from_slice(&[0xab, 0xcd]);
        let request = keys.check(&packet, &read(&packet), 1000).unwrap();
        assert_eq!(request.signer.verification_error(), None);
        let mut reply = request.packet.clone();
        request.signer.sign(&mut reply, 1000);
        // The client gets its own id back, and verifies the reply with the one in the record (RFC 8945 4.3.1).
        reply[..2].copy_from_slice(&[0x12, 0x34]);
        let tsig = read(&reply);
        let mut bytes = [&[0, 32], &mac[..], &tsig.unsigned(&reply, true)].concat();
        tsig.write_request_variables(&reply, &mut bytes);
        let key = &secret.parse::<TsigSecret>().unwrap().key;
        assert!(hmac::verify(key, &bytes, tsig.mac(&reply)).is_ok());
    }

    #[test]
    fn invalid_signatures_are_reported() {
        let [known, other] = ["MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="];
        let mut keys = TsigKeys::default();
        keys.add("k.", known).unwrap();
        let check = |secret: &str, now: u64| {
            let packet = signed(secret);
            keys.check(&packet, &read(&packet), now).unwrap()
        };
        let valid = check(known, 1300);
        assert_eq!((valid.signer.verification_error(), valid.packet.len(), valid.packet[11]), (None, 17, 0));
        assert!(check(other, 1000).signer.verification_error().unwrap().contains("the signature is invalid"));
        assert_eq!(check(known, 700).signer.verification_error(), None);
        assert!(check(known, 699).signer.verification_error().unwrap().contains("clock"));
        let late = check(known, 1301);
        assert!(late.signer.verification_error().unwrap().contains("clock"));

        // The response ends with the error, the length and this server's time, and has the announced length.
        let (mut reply, signer) = (late.packet.clone(), late.signer);
        signer.sign(&mut reply, 1301);
        assert_eq!(reply.len(), late.packet.len() + signer.signature_len());
        assert!(reply.ends_with(&[0, 18, 0, 6, 0, 0, 0, 0, 5, 21]), "{reply:?}");
        assert_eq!(read(&reply).time(), (1000, 300), "as it was signed");
    }
}
