//! The texts of an explanation for people: for `usher dns explain` and the UI. The API keeps its own words, which
//! programs may compare.

/// Response codes as the API words them, with the names that `dig` shows.
const RESPONSE_CODES: [(&str, &str); 6] = [
    ("No Error", "NOERROR"),
    ("Non-Existent Domain", "NXDOMAIN"),
    ("Server Failure", "SERVFAIL"),
    ("Query Refused", "REFUSED"),
    ("Not Implemented", "NOTIMP"),
    ("Form Error", "FORMERR"),
];
/// Flags of a reply (RFC 1035 section 4.1.1).
const REPLY_FLAGS: [(&str, &str); 3] = [("aa", "authoritative"), ("tc", "truncated"), ("ra", "recursion available")];

/// A step in plainer words.
pub fn plain_step(step: &str) -> String {
    match (step.strip_suffix(" may be answered"), step.strip_suffix(" of it")) {
        (Some(share), _) => format!("DNS may return {share}"),
        (_, Some(count)) => format!("{count} of this service"),
        _ => step.to_owned(),
    }
}

/// A reason with the name of its code (RFC 8914). The code 0 is "other", and says nothing.
pub fn plain_reason(reason: &str) -> String {
    match reason.rsplit_once(" (code ") {
        Some((words, "0)")) => words.to_owned(),
        Some((words, code)) => format!("{words} (Extended DNS Error {code}"),
        None => reason.to_owned(),
    }
}

/// The first line of a reply, such as `No Error aa`, as `NOERROR (authoritative)`.
pub fn plain_head(head: &str) -> String {
    let known = RESPONSE_CODES.iter().find_map(|(words, name)| Some((name, head.strip_prefix(words)?)));
    let Some((name, flags)) = known else { return head.to_owned() };
    let set = REPLY_FLAGS.iter().filter(|(flag, _)| flags.split(' ').any(|set| set == *flag));
    let set: Vec<&str> = set.map(|(_, meaning)| *meaning).collect();
    if set.is_empty() { (*name).to_owned() } else { format!("{name} ({})", set.join(", ")) }
}
