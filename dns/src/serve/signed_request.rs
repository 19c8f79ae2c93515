//! Requests with a TSIG signature: verified before they are handled, and their responses signed.

use hickory_proto::ProtoError;
use hickory_server::server::Request;
use usher_dns_core::{
    client::{DnsClient, TsigCredential},
    tsig::{SignedRequest, TsigSigner},
    whole_request,
    wire::request::DnsRequest,
};
use usher_platform::clock::unix_seconds;

use super::server_state::DnsServerState;

/// A request whose signature, if it has one, is removed and verified.
pub(super) struct VerifiedRequest {
    /// The request without its TSIG record.
    pub(super) packet: Vec<u8>,
    /// Its header, question and EDNS, as those of any query.
    pub(super) head: DnsRequest,
    /// The client, with the key that it signs with.
    pub(super) client: DnsClient,
    /// Signs the response; `None` for an unsigned request, and for one with an unknown key.
    pub(super) signer: Option<TsigSigner>,
}

impl VerifiedRequest {
    pub(super) fn new(state: &DnsServerState, packet: &[u8], client: &DnsClient) -> Self {
        let snapshot = state.snapshot();
        let config = snapshot.context().config;
        let mut head = DnsRequest::default();
        head.read(packet, config.policy.compat);
        let signed = head.tsig.as_deref().and_then(|tsig| config.tsig_keys.check(packet, tsig, unix_seconds()));
        match signed {
            Some(SignedRequest { packet, key_name: key, signer }) => {
                let client = client.with_key(TsigCredential { key, signature_len: signer.signature_len() });
                Self { packet, head, client, signer: Some(signer) }
            }
            None => Self { packet: packet.to_vec(), head, client: client.clone(), signer: None },
        }
    }

    pub(super) fn is_signed(&self) -> bool {
        self.head.tsig.is_some()
    }

    /// Parses all its records. If that fails, the request has only its question, beside the error. `None` without a question.
    pub(super) fn parse(&self) -> Option<(Request, Option<ProtoError>)> {
        match whole_request::parse(self.packet.clone(), &self.client) {
            Ok(request) => Some((request, None)),
            Err(error) => Some((whole_request::parse_question(&self.packet, &self.client).ok()?, Some(error))),
        }
    }

    /// Why the signature is invalid.
    pub(super) fn verification_error(&self) -> Option<&'static str> {
        self.signer.as_ref()?.verification_error()
    }

    /// Signs the response if the request was signed.
    pub(super) fn sign(&self, reply: &mut Vec<u8>) {
        if let Some(signer) = &self.signer {
            signer.sign(reply, unix_seconds());
        }
    }
}
