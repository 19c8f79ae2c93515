//! TXT records that clients have registered by updates: for certificates (ACME's DNS-01), and by DHCP servers and
//! controllers that mark their names with them.
//!
//! All are on one virtual node, as checks: the id is the name without domain and datacenter, the output has the RDATA
//! of each record in base64, separated by blanks. So they are part of the catalog, of snapshots, and of subscriptions.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use usher_catalog::{NodeEntry, virtual_node::VirtualNode};
use usher_model::Check;

use crate::{answer_config::AnswerConfig, wire::qname::QName};

/// The node that has the records.
pub(crate) const TEXTS_NODE: &str = VirtualNode::DNS_TXT.name();
/// The id of the zone apex.
const APEX: &str = "@";
/// May follow the name of a datacenter.
const DC: &[u8] = b"dc";

/// The id of the records at a name: its labels before the datacenter and the domain, in lower case. `None` outside our
/// domains, and for names that need escapes.
pub(crate) fn text_id<'q>(name: &'q QName, config: &AnswerConfig) -> Option<&'q str> {
    let mut end = config.match_domain(name)?.labels_before;
    let datacenter = config.policy.datacenter.as_bytes();
    if end >= 2 && name.label(end - 1) == DC && name.label(end - 2).eq_ignore_ascii_case(datacenter) {
        end -= 2;
    } else if end >= 1 && name.label(end - 1).eq_ignore_ascii_case(datacenter) {
        end -= 1;
    }
    match end {
        0 => Some(APEX),
        _ => str::from_utf8(name.span(0, end)).ok().filter(|_| !name.has_escapes()),
    }
}

/// The name of an id below a domain, or below its datacenter.
pub(crate) fn name_of_id(id: &str) -> &str {
    if id == APEX { "" } else { id }
}

/// Whether records are registered below the name with this id. It then exists (RFC 8020).
pub(crate) fn has_texts_below(texts: &NodeEntry, id: &str) -> bool {
    texts.checks.iter().any(|other| other.id.strip_suffix(id).is_some_and(|before| before.ends_with('.')))
}

/// Calls `take` with the RDATA of each record, appended to `buffer`.
pub(crate) fn decode_texts(check: &Check, buffer: &mut Vec<u8>, mut take: impl FnMut(usize, usize)) {
    for encoded in check.output.split_ascii_whitespace() {
        let start = buffer.len();
        if STANDARD.decode_vec(encoded, buffer).is_ok() {
            take(start, buffer.len());
        }
    }
}

/// The output of the check with these records.
pub(crate) fn encode_texts(texts: &[Vec<u8>]) -> String {
    texts.iter().map(|text| STANDARD.encode(text)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{policy::DnsPolicy, wire::name::encoded_name};

    #[test]
    fn all_forms_of_a_name_have_one_id() {
        let config = AnswerConfig::new(DnsPolicy { alt_domain: "corp.test".into(), ..DnsPolicy::default() }).unwrap();
        let id = |text: &str| {
            let mut name = QName::default();
            name.set(&encoded_name(text).unwrap()).unwrap();
            text_id(&name, &config).map(str::to_owned)
        };
        let web = Some("_acme-challenge.web.service".to_owned());
        for domain in ["consul", "dc1.consul", "dc1.dc.consul", "Corp.test"] {
            assert_eq!(id(&format!("_acme-challenge.Web.service.{domain}")), web, "{domain}");
        }
        assert_eq!((id("consul"), id("example.com")), (Some("@".to_owned()), None));
        assert_eq!(id("web.service.dc2.consul"), Some("web.service.dc2".to_owned()));
    }
}
