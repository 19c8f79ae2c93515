//! Domain names of a zone file: text to wire format, and names relative to a zone. Pure.

use hickory_proto::rr::Name;
use usher_invariant::DebugUnwrap as _;

use crate::wire::{MAX_LABEL, MAX_NAME};

/// Appends the labels of a name without the root label. A name without a final dot is relative to `origin`.
pub(super) fn encode(text: &[u8], origin: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
    match text {
        b"@" => {
            out.extend_from_slice(origin);
            return Ok(());
        }
        b"." => return Ok(()),
        b"" => return Err("a name is empty: write `@` for the origin, or `.` for the root".into()),
        _ if !text.is_ascii() => return encode(&to_ascii(text)?, origin, out),
        _ => {}
    }
    let start = out.len();
    let mut label = start;
    out.push(0);
    let mut rest = text;
    while let [byte, after @ ..] = rest {
        rest = after;
        match byte {
            b'.' => {
                end_label(text, label, out)?;
                if rest.is_empty() {
                    return check_length(text, start, out);
                }
                label = out.len();
                out.push(0);
            }
            b'\\' => {
                let (byte, after) = unescape(rest)?;
                out.push(byte);
                rest = after;
            }
            _ => out.push(*byte),
        }
    }
    end_label(text, label, out)?;
    out.extend_from_slice(origin);
    check_length(text, start, out)
}

/// Writes the length of the label that begins at `label`.
fn end_label(text: &[u8], label: usize, out: &mut [u8]) -> Result<(), String> {
    let name = String::from_utf8_lossy(text);
    let len = match out.len() - label - 1 {
        0 => return Err(format!("{name:?} has an empty label: two dots follow each other, or one begins the name")),
        len if len > MAX_LABEL => {
            return Err(format!("{name:?} has a label of {len} bytes, but the maximum is {MAX_LABEL}"));
        }
        len => u8::try_from(len).debug_unwrap(),
    };
    if let Some(byte) = out.get_mut(label) {
        *byte = len;
    }
    Ok(())
}

fn check_length(text: &[u8], start: usize, out: &[u8]) -> Result<(), String> {
    let len = out.len() - start + 1;
    if len <= MAX_NAME {
        return Ok(());
    }
    Err(format!("{:?} has {len} bytes with its origin, but the maximum is {MAX_NAME}", String::from_utf8_lossy(text)))
}

/// The ASCII form of an internationalised name (RFC 5891), which is what clients ask for.
fn to_ascii(text: &[u8]) -> Result<Vec<u8>, String> {
    let name = String::from_utf8_lossy(text);
    let ascii = Name::from_utf8(&name).map_err(|error| format!("{name:?} is not a name: {error}"))?;
    let ascii = ascii.to_ascii().into_bytes();
    // A name that still is not ASCII would come here again.
    if ascii.is_ascii() { Ok(ascii) } else { Err(format!("{name:?} is not a name")) }
}

/// The byte that follows a backslash, `.` or `046`, and the text behind it (RFC 1035 section 5.1).
pub(super) fn unescape(after: &[u8]) -> Result<(u8, &[u8]), String> {
    match after {
        [hundreds @ b'0'..=b'9', tens @ b'0'..=b'9', ones @ b'0'..=b'9', rest @ ..] => {
            let digit = |byte: &u8| u16::from(byte - b'0');
            let value = digit(hundreds) * 100 + digit(tens) * 10 + digit(ones);
            let byte = u8::try_from(value).map_err(|_| format!("\\{value} is not a byte: the maximum is 255"))?;
            Ok((byte, rest))
        }
        [b'0'..=b'9', ..] => Err("a backslash before a digit needs three of them, such as \\009".into()),
        [byte, rest @ ..] => Ok((*byte, rest)),
        [] => Err("a backslash ends the line: write `\\\\` for a backslash, and parentheses to continue a line".into()),
    }
}

/// The labels of `name` below `origin`, from left to right. `None` if the name is not at or below it.
pub(crate) fn labels_below<'n>(name: &'n [u8], origin: &[u8]) -> Option<Vec<&'n [u8]>> {
    let mut labels = Vec::new();
    let mut rest = name;
    while rest.len() > origin.len() {
        let [len, after @ ..] = rest else { return None };
        let (label, next) = after.split_at_checked(usize::from(*len))?;
        labels.push(label);
        rest = next;
    }
    // Length bytes are at most 63, so the comparison leaves them as they are.
    rest.eq_ignore_ascii_case(origin).then_some(labels)
}
