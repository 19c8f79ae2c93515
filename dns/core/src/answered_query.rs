//! A query and its answer in words, read from the response. For the query log and `usher dns tail`. Pure.

use std::time::SystemTime;

use hickory_proto::{
    op::Message,
    rr::{Record, rdata::opt::EdnsOption},
};
use usher_model::api::{AnsweredQueryView, TailFilter, format_time};

use crate::{
    client::DnsClient,
    record_types::TypeName,
    wire::{HEADER, flag, name::display_name, rcode, read_u16, skip_name},
};

/// The option code of Extended DNS Errors (RFC 8914).
const EXTENDED_ERROR: u16 = 15;
/// Mask of the response code in the header's flags.
const HEADER_RCODE: u16 = 15;

/// A response to a standard query, with its question.
pub struct AnsweredQuery<'r> {
    reply: &'r [u8],
    flags: u16,
    /// The labels of the name.
    qname: &'r [u8],
    qtype: u16,
}

impl<'r> AnsweredQuery<'r> {
    /// `None` for a response without a question, and for that to an update.
    pub fn read(reply: &'r [u8]) -> Option<Self> {
        let flags = read_u16(reply, 2).filter(|flags| flags & flag::OPCODE == 0)?;
        read_u16(reply, 4).filter(|questions| *questions > 0)?;
        let end = skip_name(reply, HEADER)?;
        Some(Self { reply, flags, qname: reply.get(HEADER..end - 1)?, qtype: read_u16(reply, end)? })
    }

    pub fn matches(&self, filter: &TailFilter) -> bool {
        (!filter.only_failed || self.flags & HEADER_RCODE != 0)
            && (filter.name.is_empty() || display_name(self.qname).to_ascii_lowercase().contains(&filter.name))
    }

    /// Describes it. Records that cannot be parsed are left out.
    pub fn describe(&self, client: &DnsClient, at: SystemTime) -> AnsweredQueryView {
        let message = Message::from_vec(self.reply).ok();
        let code = message.as_ref().map_or(self.flags & HEADER_RCODE, |it| it.metadata.response_code.into());
        let answers = message.iter().flat_map(|message| &message.answers);
        AnsweredQueryView {
            time: format_time(at),
            client: client.address.map_or_default(|address| address.to_string()),
            transport: client.transport.as_str().to_owned(),
            name: display_name(self.qname),
            qtype: TypeName(self.qtype).to_string(),
            code: code_name(code),
            answers: answers.map(|record| self.describe_record(record)).collect(),
            reason: message.as_ref().and_then(extended_error).unwrap_or_default(),
            truncated: self.flags & flag::TC != 0,
            hidden: false,
        }
    }

    /// The data of a record, after its type if that is not the query's.
    fn describe_record(&self, record: &Record) -> String {
        match u16::from(record.record_type()) {
            rtype if rtype == self.qtype => record.data.to_string(),
            rtype => format!("{} {}", TypeName(rtype), record.data),
        }
    }
}

fn extended_error(message: &Message) -> Option<String> {
    let mut options = message.edns.iter().flat_map(|edns| edns.options().as_ref());
    options.find_map(|(_, option)| match option {
        EdnsOption::Unknown(EXTENDED_ERROR, data) => Some(String::from_utf8_lossy(data.get(2..)?).into_owned()),
        _ => None,
    })
}

/// The mnemonic of a response code (RFC 6895 section 2.3).
fn code_name(code: u16) -> String {
    let name = match u8::try_from(code) {
        Ok(rcode::NOERROR) => "NOERROR",
        Ok(rcode::FORMERR) => "FORMERR",
        Ok(rcode::SERVFAIL) => "SERVFAIL",
        Ok(rcode::NXDOMAIN) => "NXDOMAIN",
        Ok(rcode::NOTIMP) => "NOTIMP",
        Ok(rcode::REFUSED) => "REFUSED",
        Ok(rcode::NOTAUTH) => "NOTAUTH",
        Ok(rcode::BADVERS) => "BADVERS",
        Ok(rcode::BADCOOKIE) => "BADCOOKIE",
        _ => return format!("RCODE{code}"),
    };
    name.to_owned()
}
