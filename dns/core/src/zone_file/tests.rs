//! Tests origins, owners, TTLs, included files and errors. A test of the built binary compares the records with those that
//! BIND reads from the same files.

use std::{collections::HashMap, fmt::Write as _, path::Path};

use proptest::{collection::vec, proptest, sample::select};

use super::{IncludeFiles, Zone};
use crate::wire::{name::encoded_name, rtype};

/// Included files by path.
struct Files(HashMap<&'static str, &'static str>);

impl IncludeFiles for Files {
    fn read(&mut self, path: &Path) -> std::io::Result<String> {
        let text = path.to_str().and_then(|path| self.0.get(path));
        text.map(|text| (*text).to_owned()).ok_or_else(|| std::io::Error::other("no such file"))
    }
}

fn read(text: &str) -> Result<(Zone, Vec<String>), String> {
    let mut files = Files(HashMap::from([
        ("/zones/a/common", "www A 10.0.0.9\n A 10.0.0.10\n$ORIGIN deep\nwww A 10.0.0.11"),
        ("/zones/a/nested", "$INCLUDE ../b/inner"),
        ("/zones/a/../b/inner", "inner A 10.0.0.12"),
        ("/zones/a/wrong", "\n\nx A y"),
        ("/zones/a/loop", "$INCLUDE loop"),
    ]));
    let origin = encoded_name("corp.example").unwrap();
    let line = |problem: super::ZoneFileProblem| {
        format!("{}:{}: {}", problem.path.display(), problem.line, problem.text).replacen("/zones/a/zone:", "", 1)
    };
    let (zone, warnings) = Zone::read(Path::new("/zones/a/zone"), text, &origin, &mut files).map_err(line)?;
    Ok((zone, warnings.into_iter().map(line).collect()))
}

/// TTL and data of the records of a name, which is relative to the zone.
fn records(text: &str, name: &str, rtype: u16) -> String {
    let (zone, _) = read(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    let labels: Vec<&[u8]> = name.split('.').filter(|label| !label.is_empty()).map(str::as_bytes).collect();
    let mut lines = String::new();
    for record in zone.records_of(&labels, rtype) {
        let data = match (rtype, zone.rdata(record)) {
            (rtype::A, [a, b, c, d]) => format!("{a}.{b}.{c}.{d}"),
            (_, data) => String::from_utf8_lossy(data).escape_default().to_string(),
        };
        write!(lines, "{} {data}, ", record.ttl).unwrap();
    }
    lines.trim_end_matches(", ").to_owned()
}

#[test]
fn owners_and_origins() {
    for (text, name, expected) in [
        ("www A 10.0.0.1\n A 10.0.0.2\n\n ; comment\n\tA 10.0.0.3", "www", "60 10.0.0.1, 60 10.0.0.2, 60 10.0.0.3"),
        ("@ A 10.0.0.1", "", "60 10.0.0.1"),
        ("CORP.example. A 10.0.0.1", "", "60 10.0.0.1"),
        ("$ORIGIN dev\nwww A 10.0.0.1", "www.dev", "60 10.0.0.1"),
        ("$ORIGIN dev\n$ORIGIN eu\n@ A 10.0.0.1", "eu.dev", "60 10.0.0.1"),
        ("$ORIGIN example.\nwww.corp A 10.0.0.1", "www", "60 10.0.0.1"),
        ("$ORIGIN .\nwww.corp.example A 10.0.0.1", "www", "60 10.0.0.1"),
        ("b\\195\\188cher A 10.0.0.1", "b\u{fc}cher", "60 10.0.0.1"),
        ("bücher A 10.0.0.1", "xn--bcher-kva", "60 10.0.0.1"),
        ("( www\nA (\n10.0.0.1 ) )", "www", "60 10.0.0.1"),
        ("\"www\" A 10.0.0.1", "www", "60 10.0.0.1"),
        ("$INCLUDE common", "www", "60 10.0.0.9, 60 10.0.0.10"),
        ("$INCLUDE common", "www.deep", "60 10.0.0.11"),
        ("$INCLUDE \"common\" dev ; comment", "www.deep.dev", "60 10.0.0.11"),
        ("x A 10.0.0.1\n$INCLUDE common dev\n A 10.0.0.2\ny A 10.0.0.3", "x", "60 10.0.0.1, 60 10.0.0.2"),
        ("x A 10.0.0.1\n$INCLUDE common dev\n A 10.0.0.2\ny A 10.0.0.3", "y", "60 10.0.0.3"),
        ("$INCLUDE nested", "inner", "60 10.0.0.12"),
    ] {
        assert_eq!(records(text, name, rtype::A), expected, "{text}");
    }
}

#[test]
fn ttls() {
    const SOA: &str = "IN SOA ns1 hostmaster 1 2 3 4 500";
    for (text, expected) in [
        ("x 1h A 10.0.0.1", "3600 10.0.0.1"),
        ("x IN 1w2d3h4m5s A 10.0.0.1", "788645 10.0.0.1"),
        ("x 5 IN A 10.0.0.1", "5 10.0.0.1"),
        ("x 4294967295 A 10.0.0.1", "0 10.0.0.1"),
        ("x [AGE:3641250] 5 A 10.0.0.1", "5 10.0.0.1"),
        ("$TTL 1d\nx A 10.0.0.1", "86400 10.0.0.1"),
        ("$TTL 1d\ny 5 A 10.0.0.1\nx A 10.0.0.1", "86400 10.0.0.1"),
        ("y 5 A 10.0.0.1\nx A 10.0.0.1", "5 10.0.0.1"),
        (&format!("@ {SOA}\nx A 10.0.0.1"), "500 10.0.0.1"),
        (&format!("@ {SOA}\ny 5 A 10.0.0.1\nx A 10.0.0.1"), "500 10.0.0.1"),
        (&format!("@ 77 {SOA}\nx A 10.0.0.1"), "77 10.0.0.1"),
        ("x 9 A 10.0.0.1\nx 8 A 10.0.0.2\nx 7 A 10.0.0.2", "7 10.0.0.1, 7 10.0.0.2"),
    ] {
        assert_eq!(records(text, "x", rtype::A), expected, "{text}");
    }
}

#[test]
fn generated_records() {
    for (text, name, rtype, expected) in [
        ("$GENERATE 1-3 h$ 5 IN A 10.0.0.$", "h3", rtype::A, "5 10.0.0.3"),
        ("$GENERATE 1-3/2 h${1,3} A 10.0.0.${-1}", "h004", rtype::A, "60 10.0.0.2"),
        ("$GENERATE 255-255 ${0,0,X}-${0,4,x}-${0,0,o} A 10.0.0.1", "FF-00ff-377", rtype::A, "60 10.0.0.1"),
        ("$GENERATE 18-18 ${0,7,n}.ip6 A 10.0.0.1", "2.1.0.0.ip6", rtype::A, "60 10.0.0.1"),
        ("$GENERATE 1-1 t$ TXT \"a$ $$ \\$ \\\"b c\\\"\"", "t1", 16, "60 \\u{2}a1\\u{1}$\\u{1}$\\u{3}b c"),
        // BIND takes a single value; several are clear, too.
        ("$GENERATE 1-1 t$ TXT \"a $\" b", "t1", 16, "60 \\u{3}a 1\\u{1}b"),
    ] {
        assert_eq!(records(text, name, rtype), expected, "{text}");
    }
}

#[test]
fn errors_say_where_and_what_to_do() {
    for (text, expected) in [
        ("a A 10.0.0.1\nb A 10.0.0.999", "2: A: \"10.0.0.999\" is not an IPv4 address such as 192.0.2.1"),
        ("@ SOA a b (\n 1 2 3\n 4 x )", "3: SOA: \"x\" is not a duration such as 3600 or 1h30m"),
        ("www IN A", "1: A: an IPv4 address such as 192.0.2.1 is missing"),
        ("www", "1: the record type is missing"),
        ("a A 10.0.0.1 10.0.0.2", "1: A: \"10.0.0.2\" is one value too many"),
        ("a FOO x", "1: \"FOO\" is not a record type: other types are written as `TYPE65280 \\# LENGTH HEX`"),
        ("a CH TXT x", "1: \"CH\" is a class that is not served"),
        ("a TYPE65280 x", "1: TYPE65280: write its data as `TYPE65280 \\# LENGTH HEX`"),
        ("a A \\# 3 010203", "1: A: these bytes are not valid data of this type"),
        ("a A \\# 3 0102", "1: A: the data has 2 bytes, and 3 were announced"),
        ("a DNAME \\# 0", "1: DNAME: these bytes lack a complete domain name"),
        ("a MX \\# 4 0000c000", "1: MX: these bytes lack a complete domain name without compression"),
        ("a RP \\# 3 000161", "1: RP: these bytes lack a complete domain name"),
        ("a TYPE250 \\# 0", "1: \"TYPE250\" is not a record type"),
        (" A 10.0.0.1", "1: the record has no name"),
        ("a TXT", "1: TXT: a string is missing"),
        ("a TXT \"b\nc\"", "1: a string has no closing quote"),
        ("a TXT (b\nc", "1: `(` is not closed"),
        ("a TXT b)", "1: `)` has no `(` before it"),
        ("a TXT b\\", "1: TXT: a backslash ends the line"),
        ("a TXT \\256", "1: TXT: \\256 is not a byte"),
        ("a HTTPS 1 . alpn=", "1: HTTPS: alpn: its value is missing"),
        ("a SVCB 1 . ipv4hint=", "1: SVCB: ipv4hint: its value is missing"),
        ("a SVCB 1 . mandatory=port alpn=h2", "1: SVCB: mandatory names port, which the record does not have"),
        ("a SVCB 1 . port=1 port=2", "1: SVCB: the parameter port is repeated"),
        ("a..b A 10.0.0.1", "1: \"a..b\" has an empty label"),
        ("a CNAME b\na A 10.0.0.1", "2: A: the name also has a CNAME record"),
        ("@ SOA a b 1 2 3 4 5\n@ SOA a b 2 2 3 4 5", "2: SOA: a zone has a single SOA record"),
        ("$TTL x", "1: $TTL: \"x\" is not a duration"),
        ("$FOO x", "1: $FOO: there is no such directive"),
        ("$ORIGIN a b", "1: $ORIGIN: \"b\" is one value too many"),
        ("$GENERATE 3-1 a A 10.0.0.$", "1: $GENERATE: \"3-1\" is not a range"),
        ("$GENERATE 1-300 a A 10.0.0.$", "1: $GENERATE: it generates `a  A  10.0.0.256`: A: \"10.0.0.256\" is not"),
        ("$GENERATE 1-3 a${1 A 10.0.0.$", "1: $GENERATE: `${` has no `}`"),
        ("$INCLUDE missing", "1: $INCLUDE: /zones/a/missing: no such file"),
        ("$INCLUDE wrong", "/zones/a/wrong:3: A: \"y\" is not"),
        ("$INCLUDE loop", "/zones/a/loop:1: $INCLUDE: /zones/a/loop includes itself"),
    ] {
        let error = read(text).err().unwrap_or_default();
        assert!(error.starts_with(expected), "{text:?}: {error}");
    }
    let long = format!("a TXT {}", "x".repeat(256));
    assert!(read(&long).unwrap_err().starts_with("1: TXT: a string has 256 bytes, but the maximum is 255"));
    let label = format!("{} A 10.0.0.1", "x".repeat(64));
    assert!(read(&label).unwrap_err().ends_with("has a label of 64 bytes, but the maximum is 63"));
    let name = format!("{} A 10.0.0.1", ["x"; 124].join("."));
    assert!(read(&name).unwrap_err().ends_with("has 262 bytes with its origin, but the maximum is 255"));
}

#[test]
fn too_much_is_refused_quickly() {
    // Records of other zones take no room, but time.
    let long = format!("$GENERATE 1-4000000 a. TXT {}", "b".repeat(200));
    for text in ["$GENERATE 1-2 a. A 10.0.0.1\n$GENERATE 1-3999999 a. A 10.0.0.1", &long] {
        assert!(read(text).unwrap_err().contains("a zone generates at most 4000000 lines and 512 MiB"), "{text}");
    }
    let error = read("$GENERATE 0-2147483647 h$ A 10.0.0.1").unwrap_err();
    assert!(error.contains("a zone has at most 4000000 records"), "{error}");
    let error = read(&format!("a TXT ( {})", "b ".repeat(100_001))).unwrap_err();
    assert!(error.contains("a record has at most 100000 words"), "{error}");
    let error = read(&format!("a TXT ( {})", "b ".repeat(40_000))).unwrap_err();
    assert!(error.contains("the record has 80000 bytes, but the maximum is 65535"), "{error}");
    let error = read(&"$INCLUDE common\n".repeat(1001)).unwrap_err();
    assert!(error.contains("a zone includes at most 1000 files"), "{error}");
}

#[test]
fn records_that_do_not_count_are_warned_of() {
    for (text, expected) in [
        ("other.example. A 10.0.0.1\n A x", "1: other.example. is not in the zone: its records are ignored"),
        ("a CNAME b\na CNAME c", "1: a later record of the name replaces this one"),
        ("@ 0 WINS LOCAL L2 C900 ( 10.0.0.1 )", "1: WINS is only supported by Windows: the record is ignored"),
    ] {
        assert_eq!(read(text).unwrap().1, [expected], "{text}");
    }
    assert_eq!(read(&"other.example. A 10.0.0.1\n".repeat(100)).unwrap().1.len(), 10);
    assert_eq!(read("a CNAME b\na CNAME B\na RRSIG A 8 2 60 20300101000000 0 1 . AA==").unwrap().1, [""; 0]);
}

/// Lines of real files, of which [`any_text_is_read_or_refused`] makes others.
const LINES: &str = include_str!("../../../../testdata/zones/corp.example.zone");

proptest! {
    #[test]
    fn any_text_is_read_or_refused(
        changes in vec((0..LINES.len(), select(b"\"\\()$;@. \n0-{}/=,#\xff".as_slice())), 1..20),
        start in 0..LINES.len(),
    ) {
        let mut text = LINES.as_bytes().to_vec();
        for (at, byte) in changes {
            text[at] = byte;
        }
        // An error ends the reading, so each line is read by itself, too.
        let text = String::from_utf8_lossy(&text[start..]).into_owned();
        let _ = read(&text);
        for line in text.lines().take(20) {
            let _ = read(line);
        }
    }
}
