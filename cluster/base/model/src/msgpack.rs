//! The MessagePack encoding for storage and RPC: structures with field names, enums with variant names. Pure.
//!
//! `rmp_serde` encodes values. Its decoder accepts any value at any position, and compiling that for some 280 types
//! takes a twelfth of the program's compile time. [`decode`] accepts only the values that the type calls for.

use std::{fmt, io};

use rmp::Marker;
use serde::{
    Deserialize, Serialize,
    de::{self, DeserializeSeed, Deserializer, Visitor},
    forward_to_deserialize_any,
};

/// The bytes are not a valid value, or a value cannot be encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl de::Error for Error {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self(text.to_string())
    }
}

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
    T::deserialize(&mut MsgpackReader { rest: bytes })
}

/// The next element: a single value, or the length of a list or map.
#[derive(Debug)]
enum MsgpackToken<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    List(u32),
    Map(u32),
}

/// Decodes from a byte slice.
struct MsgpackReader<'de> {
    rest: &'de [u8],
}

impl<'de> MsgpackReader<'de> {
    fn take(&mut self, length: u32) -> Result<&'de [u8], Error> {
        let split = usize::try_from(length).ok().and_then(|length| self.rest.split_at_checked(length));
        let (taken, rest) = split.ok_or_else(unexpected_end)?;
        self.rest = rest;
        Ok(taken)
    }

    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or_else(unexpected_end)?;
        self.rest = rest;
        Ok(*taken)
    }

    fn text(&mut self, length: u32) -> Result<MsgpackToken<'de>, Error> {
        str::from_utf8(self.take(length)?).map(MsgpackToken::Text).map_err(|error| Error(error.to_string()))
    }

    fn next(&mut self) -> Result<MsgpackToken<'de>, Error> {
        let [first] = self.take_array()?;
        Ok(match Marker::from_u8(first) {
            Marker::Null => MsgpackToken::Nil,
            Marker::True => MsgpackToken::Bool(true),
            Marker::False => MsgpackToken::Bool(false),
            Marker::FixPos(number) => MsgpackToken::Unsigned(number.into()),
            Marker::U8 => MsgpackToken::Unsigned(u8::from_be_bytes(self.take_array()?).into()),
            Marker::U16 => MsgpackToken::Unsigned(u16::from_be_bytes(self.take_array()?).into()),
            Marker::U32 => MsgpackToken::Unsigned(u32::from_be_bytes(self.take_array()?).into()),
            Marker::U64 => MsgpackToken::Unsigned(u64::from_be_bytes(self.take_array()?)),
            Marker::FixNeg(number) => MsgpackToken::Signed(number.into()),
            Marker::I8 => MsgpackToken::Signed(i8::from_be_bytes(self.take_array()?).into()),
            Marker::I16 => MsgpackToken::Signed(i16::from_be_bytes(self.take_array()?).into()),
            Marker::I32 => MsgpackToken::Signed(i32::from_be_bytes(self.take_array()?).into()),
            Marker::I64 => MsgpackToken::Signed(i64::from_be_bytes(self.take_array()?)),
            Marker::F32 => MsgpackToken::Float(f32::from_be_bytes(self.take_array()?).into()),
            Marker::F64 => MsgpackToken::Float(f64::from_be_bytes(self.take_array()?)),
            Marker::FixStr(length) => self.text(length.into())?,
            Marker::Str8 => self.take_array().map(u8::from_be_bytes).and_then(|length| self.text(length.into()))?,
            Marker::Str16 => self.take_array().map(u16::from_be_bytes).and_then(|length| self.text(length.into()))?,
            Marker::Str32 => self.take_array().map(u32::from_be_bytes).and_then(|length| self.text(length))?,
            Marker::Bin8 => self
                .take_array()
                .map(u8::from_be_bytes)
                .and_then(|length| self.take(length.into()))
                .map(MsgpackToken::Bytes)?,
            Marker::Bin16 => self
                .take_array()
                .map(u16::from_be_bytes)
                .and_then(|length| self.take(length.into()))
                .map(MsgpackToken::Bytes)?,
            Marker::Bin32 => self
                .take_array()
                .map(u32::from_be_bytes)
                .and_then(|length| self.take(length))
                .map(MsgpackToken::Bytes)?,
            Marker::FixArray(length) => MsgpackToken::List(length.into()),
            Marker::Array16 => MsgpackToken::List(u16::from_be_bytes(self.take_array()?).into()),
            Marker::Array32 => MsgpackToken::List(u32::from_be_bytes(self.take_array()?)),
            Marker::FixMap(length) => MsgpackToken::Map(length.into()),
            Marker::Map16 => MsgpackToken::Map(u16::from_be_bytes(self.take_array()?).into()),
            Marker::Map32 => MsgpackToken::Map(u32::from_be_bytes(self.take_array()?)),
            other => return Err(Error(format!("unexpected type {other:?}"))),
        })
    }

    fn string(&mut self) -> Result<&'de str, Error> {
        match self.next()? {
            MsgpackToken::Text(value) => Ok(value),
            found => Err(unexpected("text", &found)),
        }
    }

    fn list(&mut self) -> Result<ItemReader<'_, 'de>, Error> {
        match self.next()? {
            MsgpackToken::List(left) => Ok(ItemReader { reader: self, left }),
            found => Err(unexpected("a list", &found)),
        }
    }

    fn map(&mut self) -> Result<ItemReader<'_, 'de>, Error> {
        match self.next()? {
            MsgpackToken::Map(left) => Ok(ItemReader { reader: self, left }),
            found => Err(unexpected("a map", &found)),
        }
    }

    /// Skips a value with everything in it, without recursion.
    fn skip(&mut self) -> Result<(), Error> {
        let mut left = 1_u64;
        while left > 0 {
            left -= 1;
            match self.next()? {
                MsgpackToken::List(length) => left += u64::from(length),
                MsgpackToken::Map(length) => left += 2 * u64::from(length),
                _ => {}
            }
        }
        Ok(())
    }
}

fn unexpected_end() -> Error {
    Error("it ends too early".to_owned())
}

fn unexpected(expected: &str, found: &MsgpackToken<'_>) -> Error {
    Error(format!("expected {expected}, got {found:?}"))
}

impl<'de> Deserializer<'de> for &mut MsgpackReader<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    /// Single values only: types ask for lists and maps by other methods.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.next()? {
            MsgpackToken::Nil => visitor.visit_unit(),
            MsgpackToken::Bool(value) => visitor.visit_bool(value),
            MsgpackToken::Unsigned(value) => visitor.visit_u64(value),
            MsgpackToken::Signed(value) => visitor.visit_i64(value),
            MsgpackToken::Float(value) => visitor.visit_f64(value),
            MsgpackToken::Text(value) => visitor.visit_borrowed_str(value),
            found => Err(unexpected("a single value", &found)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.string()?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.next()? {
            MsgpackToken::Bytes(value) => visitor.visit_borrowed_bytes(value),
            found => Err(unexpected("bytes", &found)),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.rest.split_first() {
            Some((first, rest)) if *first == Marker::Null.to_u8() => {
                self.rest = rest;
                visitor.visit_none()
            }
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        match self.next()? {
            MsgpackToken::List(0) => visitor.visit_unit(),
            found => Err(unexpected("an empty list", &found)),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut items = self.list()?;
        let value = visitor.visit_seq(&mut items)?;
        items.expect_end()?;
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut items = self.map()?;
        let value = visitor.visit_map(&mut items)?;
        items.expect_end()?;
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    /// A variant without content is encoded as its name, any other as a map from its name to its content.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let has_content = self.rest.first() == Some(&Marker::FixMap(1).to_u8());
        if has_content {
            self.next()?;
        }
        visitor.visit_enum(VariantReader { reader: self, has_content })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.skip()?;
        visitor.visit_unit()
    }

    forward_to_deserialize_any! { bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char unit }
}

/// Reads the items of a list or map.
struct ItemReader<'a, 'de> {
    reader: &'a mut MsgpackReader<'de>,
    left: u32,
}

impl ItemReader<'_, '_> {
    fn next(&mut self) -> bool {
        let left = self.left.checked_sub(1);
        self.left = left.unwrap_or_default();
        left.is_some()
    }

    /// Items that the type has no fields for make the value invalid.
    fn expect_end(self) -> Result<(), Error> {
        if self.left == 0 { Ok(()) } else { Err(Error(format!("{} more than expected", self.left))) }
    }
}

impl<'de> de::SeqAccess<'de> for &mut ItemReader<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.next() { seed.deserialize(&mut *self.reader).map(Some) } else { Ok(None) }
    }

    /// Collections allocate by this, so it does not believe in more items than there are bytes.
    fn size_hint(&self) -> Option<usize> {
        usize::try_from(self.left).ok().map(|left| left.min(self.reader.rest.len()))
    }
}

impl<'de> de::MapAccess<'de> for &mut ItemReader<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        de::SeqAccess::size_hint(self)
    }
}

/// Reads the variant of an enum, then its content.
struct VariantReader<'a, 'de> {
    reader: &'a mut MsgpackReader<'de>,
    has_content: bool,
}

impl<'a, 'de> VariantReader<'a, 'de> {
    fn content(self) -> Result<&'a mut MsgpackReader<'de>, Error> {
        if self.has_content { Ok(self.reader) } else { Err(Error("a variant has no content".to_owned())) }
    }
}

impl<'de> de::EnumAccess<'de> for VariantReader<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for VariantReader<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        match self.has_content.then(|| self.reader.next()).transpose()? {
            None | Some(MsgpackToken::Nil) => Ok(()),
            Some(found) => Err(unexpected("nothing", &found)),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_map(visitor)
    }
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
            assert_eq!(rmp_serde::from_slice::<SampleStruct>(&bytes).unwrap(), value);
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
        let error_text = |result: Result<SampleEnum, Error>| result.unwrap_err().to_string();
        assert!(error_text(decode(&encoded(&("Tomorrow",)))).contains("expected text, got List(1)"));
        assert!(error_text(decode(&encoded(&"Tomorrow"))).contains("unknown variant `Tomorrow`"));
        assert!(error_text(decode(&encoded(&"One"))).contains("no content"));
        assert!(error_text(decode(&encoded(&BTreeMap::from([("Plain", 1)])))).contains("expected nothing, got "));
        assert!(decode::<(u8, u8)>(&encoded(&(1, 2, 3))).unwrap_err().to_string().contains("1 more than expected"));
        assert!(decode::<Vec<u8>>(&[0xdd, 255, 255, 255, 255]).is_err(), "a list that is said to be long");
        assert!(decode::<SampleUnit>(&[0xc1]).is_err());
    }

    /// Damaged input gives an error or the same value as `rmp_serde` decodes.
    #[test]
    fn damaged_input_does_no_harm() {
        let bytes = encoded(&sample(40));
        for at in 0..bytes.len() {
            assert!(decode::<SampleStruct>(&bytes[..at]).is_err(), "cut at {at}");
            for value in [0, 0x81, 0x90, 0xc0, 0xc1, 0xdb, 0xdd, 0xdf, 0xff] {
                let mut bytes = bytes.clone();
                bytes[at] = value;
                let ours = decode::<SampleStruct>(&bytes);
                if let Ok(ours) = ours {
                    let theirs = rmp_serde::from_slice::<SampleStruct>(&bytes).unwrap();
                    // Compared as text, because NaN does not equal itself.
                    assert_eq!(format!("{ours:?}"), format!("{theirs:?}"), "{value} at {at}");
                }
            }
        }
    }
}
