//! Places on Earth: the text of LOC records (RFC 1876). Pure.

use std::str::from_utf8;

use super::{LineError, words::Words};

/// Zero degrees: 2^31 thousandths of a second of arc.
const EQUATOR: i64 = 1 << 31;
/// Altitudes count from 100 km below the reference spheroid, in centimetres.
const ALTITUDE_BASE: i64 = 10_000_000;
/// Defaults of size, horizontal and vertical precision, in centimetres.
const DEFAULT_PRECISION: [i64; 3] = [100, 1_000_000, 1_000];

/// Appends `52 22 23.000 N 4 53 32.000 E -2.00m 0.00m 10000m 10m`.
pub(super) fn encode(words: &mut Words<'_, '_>, out: &mut Vec<u8>) -> Result<(), LineError> {
    let latitude = angle(words, "latitude", 90, *b"NS")?;
    let longitude = angle(words, "longitude", 180, *b"EW")?;
    let altitude = metres(words, "the altitude")?;
    let altitude = u32::try_from(altitude + ALTITUDE_BASE);
    let altitude = altitude.map_err(|_| words.error("the altitude is between -100000m and 42849672.95m"))?;
    out.push(0);
    for default in DEFAULT_PRECISION {
        let precision = if words.is_empty() { default } else { metres(words, "a precision")? };
        let encoded = power_of_ten(precision);
        out.push(encoded.ok_or_else(|| words.error("a precision is between 0 and 90000000m"))?);
    }
    out.extend(latitude.to_be_bytes());
    out.extend(longitude.to_be_bytes());
    out.extend(altitude.to_be_bytes());
    Ok(())
}

/// Degrees, and if wanted minutes and seconds, up to a direction.
fn angle(words: &mut Words<'_, '_>, what: &str, degrees: i64, directions: [u8; 2]) -> Result<u32, LineError> {
    let [positive, negative] = directions;
    let direction = |text: &[u8]| match text {
        [letter] if letter.eq_ignore_ascii_case(&positive) => Some(1),
        [letter] if letter.eq_ignore_ascii_case(&negative) => Some(-1),
        _ => None,
    };
    let example = format!(
        "the {what} is degrees, minutes, seconds and {} or {}, such as 52 22 23.5 {}",
        char::from(positive),
        char::from(negative),
        char::from(positive),
    );
    let mut total = 0;
    // Thousandths of a second in each unit, and the maximum.
    for (unit, max) in [(3_600_000, degrees), (60_000, 59), (1_000, 59)] {
        let word = words.next(&example)?;
        if let Some(sign) = direction(word.text) {
            return finish(words, &example, total * sign, degrees);
        }
        let places = if unit == 1_000 { 3 } else { 0 };
        let value = decimal(word.text, places).filter(|value| (0..(max + 1) * 10_i64.pow(places)).contains(value));
        total += value.ok_or_else(|| words.error(&example))? * unit / 10_i64.pow(places);
    }
    let word = words.next(&example)?;
    let sign = direction(word.text).ok_or_else(|| words.error(&example))?;
    finish(words, &example, total * sign, degrees)
}

fn finish(words: &Words<'_, '_>, example: &str, angle: i64, degrees: i64) -> Result<u32, LineError> {
    let is_valid = angle.abs() <= degrees * 3_600_000;
    u32::try_from(EQUATOR + angle).ok().filter(|_| is_valid).ok_or_else(|| words.error(example))
}

/// A length in centimetres. The `m` behind it may be left out.
fn metres(words: &mut Words<'_, '_>, what: &str) -> Result<i64, LineError> {
    let word = words.next(what)?;
    let number = word.text.trim_suffix(b"m");
    decimal(number, 2).ok_or_else(|| words.error(format!("{what} is a length in metres, such as 10.50m")))
}

/// A decimal number times ten to the power of `places`, the most digits behind its point.
fn decimal(text: &[u8], places: u32) -> Option<i64> {
    let text = from_utf8(text).ok()?;
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let missing = places.checked_sub(u32::try_from(fraction.len()).ok()?)?;
    let is_number = !whole.is_empty()
        && whole.len() <= 10
        && (whole.bytes().chain(fraction.bytes())).all(|byte| byte.is_ascii_digit());
    let number: i64 = format!("{whole}{fraction}").parse().ok().filter(|_| is_number)?;
    Some(sign * number * 10_i64.pow(missing))
}

/// Centimetres as one digit and a power of ten (RFC 1876 section 2).
fn power_of_ten(mut centimetres: i64) -> Option<u8> {
    let mut exponent = 0;
    while centimetres > 9 {
        centimetres /= 10;
        exponent += 1;
    }
    u8::try_from(centimetres << 4 | exponent).ok().filter(|_| exponent < 10)
}
