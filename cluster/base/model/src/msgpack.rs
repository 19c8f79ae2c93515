//! The MessagePack encoding for storage and RPC: structures with field names, enums with variant names. Pure.

use std::io;

use serde::{Deserialize, Serialize};

/// Levels of lists and maps in a value. Decoding recurses, so a deeper one is refused before it exhausts the stack.
const MAX_DEPTH: usize = 64;

/// The bytes are not a valid value, or a value cannot be encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// Appends the encoded value to `into`.
pub fn encode<T: Serialize + ?Sized>(into: &mut impl io::Write, value: &T) -> Result<(), Error> {
    rmp_serde::encode::write_named(into, value).map_err(|error| Error(error.to_string()))
}

/// Size of an encoded value, in bytes.
pub fn encoded_length<T: Serialize>(value: &T) -> usize {
    struct ByteCounter(usize);
    impl io::Write for ByteCounter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut count = ByteCounter(0);
    // A value that cannot be encoded exceeds every limit.
    encode(&mut count, value).map_or(usize::MAX, |()| count.0)
}

/// Decodes the value at the start of `bytes`.
pub fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    decoder.set_max_depth(MAX_DEPTH);
    T::deserialize(&mut decoder).map_err(|error| Error(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, net::IpAddr};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum SampleEnum {
        Plain,
        One(i32),
        Two(u8, String),
        Named { left: Option<i8>, right: Vec<SampleEnum> },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct SampleUnit;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct SampleStruct {
        numbers: (u64, i64, u32, i16, f32, f64),
        yes: bool,
        character: char,
        nothing: (),
        unit: SampleUnit,
        kinds: Vec<SampleEnum>,
        addresses: BTreeMap<IpAddr, Option<uuid::Uuid>>,
        #[serde(with = "crate::binary")]
        bytes: Vec<u8>,
        #[serde(default)]
        later: u8,
    }

    fn sample(length: usize) -> SampleStruct {
        let named = SampleEnum::Named { left: Some(-128), right: vec![SampleEnum::Plain, SampleEnum::One(-40_000)] };
        SampleStruct {
            numbers: (u64::MAX, i64::MIN, 70_000, -300, 0.1, 0.2),
            yes: true,
            character: 'ü',
            nothing: (),
            unit: SampleUnit,
            kinds: [SampleEnum::Plain, SampleEnum::Two(200, "x".repeat(length)), named].into_iter().collect(),
            addresses: [("::1", None), ("10.0.0.1", Some(uuid::Uuid::from_u128(7)))]
                .map(|(address, id)| (address.parse().unwrap(), id))
                .into(),
            bytes: vec![7; length],
            later: 1,
        }
    }

    fn encoded<T: Serialize>(value: &T) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(&mut bytes, value).unwrap();
        assert_eq!(bytes.len(), encoded_length(value));
        bytes
    }

    #[test]
    fn encoded_values_are_decoded() {
        for length in [0, 31, 32, 255, 256, 65_535, 65_536] {
            let value = sample(length);
            let bytes = encoded(&value);
            assert_eq!(decode::<SampleStruct>(&bytes).unwrap(), value);
        }
        for length in [15_u32, 16, 65_535, 65_536] {
            let list: Vec<u32> = (0..length).collect();
            let map: BTreeMap<u32, i32> = (0..length).map(|at| (at, -1)).collect();
            assert_eq!(decode::<(Vec<u32>, BTreeMap<u32, i32>)>(&encoded(&(&list, &map))).unwrap(), (list, map));
        }
    }

    /// Versions differ in the fields they know.
    #[test]
    fn fields_may_be_missing_and_unknown() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct OtherVersion {
            yes: bool,
            #[serde(default)]
            new: u8,
        }
        assert_eq!(decode::<OtherVersion>(&encoded(&sample(3))).unwrap(), OtherVersion { yes: true, new: 0 });
    }

    #[test]
    fn values_of_other_types_are_refused() {
        let unknown = decode::<SampleEnum>(&encoded(&"Tomorrow")).unwrap_err();
        assert!(unknown.to_string().contains("unknown variant `Tomorrow`"), "{unknown}");
        assert!(decode::<SampleEnum>(&encoded(&"One")).is_err(), "a variant without its content");
        assert!(decode::<(u8, u8)>(&encoded(&(1, 2, 3))).is_err());
        assert!(decode::<Vec<u8>>(&[0xdd, 255, 255, 255, 255]).is_err(), "a list that is said to be long");
    }

    #[test]
    fn truncated_input_is_refused() {
        let bytes = encoded(&sample(40));
        for end in 0..bytes.len() {
            assert!(decode::<SampleStruct>(&bytes[..end]).is_err(), "cut at {end}");
        }
    }

    #[test]
    fn deep_nesting_is_refused() {
        let nested = |depth| [vec![0x91; depth], vec![0]].concat();
        assert!(decode::<serde::de::IgnoredAny>(&nested(MAX_DEPTH - 1)).is_ok());
        assert!(decode::<serde::de::IgnoredAny>(&nested(MAX_DEPTH)).is_err());
    }
}
