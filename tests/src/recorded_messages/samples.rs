//! Makes values of any type from its `Deserialize`: together they have every variant of every enum in it, once with all
//! fields set and once with all fields empty.

use std::{any::type_name, collections::BTreeSet};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer as _, MapAccess,
    SeqAccess, VariantAccess, Visitor, value::Error,
};

/// Values that are tried, of which those with a new variant are kept.
const TRIES: usize = 20_000;
/// Nesting of enums at which a value of a recursive type is given up.
const MAX_DEPTH: usize = 8;

/// An enum and one of its variants.
type VariantName = (&'static str, &'static str);

/// Stands for the value itself, which need not have an enum.
const ROOT: VariantName = ("", "");

/// Values with all variants and fields of a type, but for the variants in `except`.
///
/// # Panics
/// If a variant cannot be made, because a field of it validates its content.
pub fn samples<T: DeserializeOwned>(except: &[&str]) -> Vec<T> {
    let mut sampler = Sampler {
        rng: StdRng::seed_from_u64(0),
        is_full: true,
        field: "text",
        depth: 0,
        number: 0,
        chosen: Vec::new(),
        beginning: Vec::new(),
        known: BTreeSet::new(),
    };
    let (mut values, mut covered, mut kept) = (Vec::new(), BTreeSet::new(), vec![vec![ROOT]]);
    for attempt in 0..TRIES {
        (sampler.is_full, sampler.depth, sampler.chosen) = (attempt % 2 == 0, 0, vec![ROOT]);
        // Each value begins like one that was kept: by chance alone deep variants are too rare.
        let model = &kept[sampler.rng.random_range(0..kept.len())];
        sampler.beginning = model[..sampler.rng.random_range(0..=model.len())].to_vec();
        let Ok(value) = T::deserialize(&mut sampler) else { continue };
        let before = covered.len();
        covered.extend(sampler.chosen.iter().map(|variant| (*variant, sampler.is_full)));
        if covered.len() > before {
            values.push(value);
            kept.push(sampler.chosen.clone());
        }
    }
    sampler.known.insert(ROOT);
    sampler.known.retain(|variant| !covered.contains(&(*variant, true)) && !except.contains(&variant.1));
    assert!(sampler.known.is_empty(), "no sample of {} has {:?}", type_name::<T>(), sampler.known);
    values
}

struct Sampler {
    rng: StdRng,
    /// Whether fields get other values than their defaults.
    is_full: bool,
    /// Name of the current field, which is also its text.
    field: &'static str,
    depth: usize,
    /// The last number, so that neighbours differ.
    number: u8,
    chosen: Vec<VariantName>,
    beginning: Vec<VariantName>,
    /// Variants of all enums that were met.
    known: BTreeSet<VariantName>,
}

impl Sampler {
    fn number(&mut self) -> u8 {
        self.number = self.number % 100 + 1;
        if self.is_full { self.number } else { 0 }
    }

    fn items(&mut self, left: usize) -> SampleItems<'_> {
        SampleItems { sampler: self, left, fields: &[] }
    }

    fn fields(&mut self, fields: &'static [&'static str]) -> SampleItems<'_> {
        SampleItems { sampler: self, left: fields.len(), fields }
    }
}

/// Implements methods of `Deserializer` that take only a visitor.
macro_rules! sample {
    ($($($method:ident)|+ => |$this:ident, $visitor:ident| $body:expr;)+) => {$($(
        fn $method<V: Visitor<'de>>(self, $visitor: V) -> Result<V::Value, Error> {
            let $this = self;
            $body
        }
    )+)+};
}

impl<'de> Deserializer<'de> for &mut Sampler {
    type Error = Error;

    sample! {
        deserialize_bool => |this, visitor| visitor.visit_bool(this.is_full);
        deserialize_u8 | deserialize_u16 | deserialize_u32 | deserialize_u64 | deserialize_i8 | deserialize_i16
            | deserialize_i32 | deserialize_i64 => |this, visitor| visitor.visit_u8(this.number());
        deserialize_f32 | deserialize_f64 => |this, visitor| visitor.visit_f64(f64::from(this.number()) / 4.0);
        deserialize_any | deserialize_char | deserialize_str | deserialize_string | deserialize_identifier
            => |this, visitor| visitor.visit_str(if this.is_full { this.field } else { "" });
        // The length of a UUID.
        deserialize_bytes => |this, visitor| visitor.visit_bytes(&[this.number(); 16]);
        deserialize_byte_buf => |this, visitor| visitor.visit_bytes(if this.is_full { b"\xff\x00bytes" } else { b"" });
        deserialize_option
            => |this, visitor| if this.is_full { visitor.visit_some(this) } else { visitor.visit_none() };
        deserialize_unit | deserialize_ignored_any => |_this, visitor| visitor.visit_unit();
        deserialize_seq => |this, visitor| visitor.visit_seq(this.items(this.is_full.into()));
        deserialize_map => |this, visitor| visitor.visit_map(this.items(this.is_full.into()));
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.items(length))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.items(length))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.fields(fields))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = type_name::<V::Value>();
        self.known.extend(variants.iter().map(|variant| (name, *variant)));
        if self.depth == MAX_DEPTH {
            return Err(Error::custom("too deep"));
        }
        let given = self.beginning.get(self.chosen.len()).filter(|given| given.0 == name);
        self.field = given.map_or_else(|| variants[self.rng.random_range(0..variants.len())], |given| given.1);
        self.chosen.push((name, self.field));
        self.depth += 1;
        let value = visitor.visit_enum(&mut *self);
        self.depth -= 1;
        value
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> EnumAccess<'de> for &mut Sampler {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(self.field.into_deserializer())?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Sampler {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.items(length))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.fields(fields))
    }
}

/// The items of a list or map, or the fields of a struct.
struct SampleItems<'a> {
    sampler: &'a mut Sampler,
    left: usize,
    /// Names of the fields that are left; empty for lists and maps.
    fields: &'static [&'static str],
}

impl<'de> SeqAccess<'de> for SampleItems<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        match self.fields.split_off_first() {
            Some(field) => {
                self.sampler.field = field;
                seed.deserialize(field.into_deserializer()).map(Some)
            }
            None => seed.deserialize(&mut *self.sampler).map(Some),
        }
    }
}

impl<'de> MapAccess<'de> for SampleItems<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.sampler)
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    enum Outer {
        Plain,
        Named { name: String, inner: Option<Box<Outer>> },
    }

    #[test]
    fn every_variant_is_there_with_full_and_with_empty_fields() {
        let values = samples::<Outer>(&[]);
        assert!(values.contains(&Outer::Plain), "{values:?}");
        assert!(values.contains(&Outer::Named { name: String::new(), inner: None }), "{values:?}");
        let is_full = |value: &Outer| matches!(value, Outer::Named { name, inner: Some(_) } if name == "name");
        assert!(values.iter().any(is_full), "{values:?}");
    }
}
