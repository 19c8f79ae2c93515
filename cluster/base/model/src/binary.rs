//! Serialises bytes as a MessagePack binary instead of a list of numbers: `#[serde(with = "crate::binary")]`.

use std::{fmt, marker::PhantomData};

use serde::{Deserializer, Serializer, de};

/// Serialises the bytes, with the signature that `serde(with)` needs.
pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Deserialises the bytes, with the signature that `serde(with)` needs.
pub fn deserialize<'de, D: Deserializer<'de>, T: From<Vec<u8>>>(deserializer: D) -> Result<T, D::Error> {
    struct BytesVisitor<T>(PhantomData<T>);
    impl<T: From<Vec<u8>>> de::Visitor<'_> for BytesVisitor<T> {
        type Value = T;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("bytes")
        }

        fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<T, E> {
            Ok(bytes.to_vec().into())
        }

        fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<T, E> {
            Ok(bytes.into())
        }
    }
    deserializer.deserialize_byte_buf(BytesVisitor(PhantomData))
}
