//! Canonical bytes of any value of the state, and their hash.
//!
//! Replicas with different builds compare hashes, so the hashed bytes must not depend on the compiler, the word size or
//! the version of an encoder. Every number is little-endian and of full width, every sequence and string is preceded by
//! its length (64 bits), every enum variant by its position (32 bits). The fields are visited by the type's own
//! `Serialize`, so a new field cannot be forgotten.
//!
//! Decision: the hash does not use the bytes of `codec`, because it must survive a change of the codec. Cost: this
//! serializer.

use serde::ser::{self, Serialize};

/// Detects accidental divergence, not manipulation.
pub(crate) fn hash_of<T: Serialize + ?Sized>(value: &T) -> u128 {
    let mut out = Canonical(Vec::with_capacity(256));
    // Neither a derived `Serialize` nor writing to memory can fail.
    let _ = value.serialize(&mut out);
    xxhash_rust::xxh3::xxh3_128(&out.0)
}

struct Canonical(Vec<u8>);

impl Canonical {
    fn put(&mut self, bytes: &[u8]) -> Result<(), Never> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn put_length(&mut self, length: usize) -> Result<(), Never> {
        self.put(&(length as u64).to_le_bytes())
    }

    fn put_variant(&mut self, variant: u32) -> Result<(), Never> {
        self.put(&variant.to_le_bytes())
    }
}

/// serde requires an error type. No code here creates one.
type Never = serde::de::value::Error;

impl ser::Serializer for &mut Canonical {
    type Ok = ();
    type Error = Never;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_bool(self, v: bool) -> Result<(), Never> {
        self.put(&[u8::from(v)])
    }
    fn serialize_i8(self, v: i8) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_i16(self, v: i16) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_i32(self, v: i32) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_i64(self, v: i64) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_i128(self, v: i128) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_u8(self, v: u8) -> Result<(), Never> {
        self.put(&[v])
    }
    fn serialize_u16(self, v: u16) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_u32(self, v: u32) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_u64(self, v: u64) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_u128(self, v: u128) -> Result<(), Never> {
        self.put(&v.to_le_bytes())
    }
    fn serialize_f32(self, v: f32) -> Result<(), Never> {
        self.put(&v.to_bits().to_le_bytes())
    }
    fn serialize_f64(self, v: f64) -> Result<(), Never> {
        self.put(&v.to_bits().to_le_bytes())
    }
    fn serialize_char(self, v: char) -> Result<(), Never> {
        self.put(&u32::from(v).to_le_bytes())
    }
    fn serialize_str(self, v: &str) -> Result<(), Never> {
        self.serialize_bytes(v.as_bytes())
    }
    fn serialize_bytes(self, v: &[u8]) -> Result<(), Never> {
        self.put_length(v.len())?;
        self.put(v)
    }
    fn serialize_none(self) -> Result<(), Never> {
        self.put(&[0])
    }
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Never> {
        self.put(&[1])?;
        value.serialize(self)
    }
    fn serialize_unit(self) -> Result<(), Never> {
        Ok(())
    }
    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Never> {
        Ok(())
    }
    fn serialize_unit_variant(self, _: &'static str, variant: u32, _: &'static str) -> Result<(), Never> {
        self.put_variant(variant)
    }
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), Never> {
        value.serialize(self)
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        variant: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Never> {
        self.put_variant(variant)?;
        value.serialize(self)
    }
    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Never> {
        // serde allows a sequence of unknown length, but the collections of the state all know theirs.
        self.put_length(length.unwrap_or(usize::MAX))?;
        Ok(self)
    }
    fn serialize_tuple(self, _: usize) -> Result<Self, Never> {
        Ok(self)
    }
    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Never> {
        Ok(self)
    }
    fn serialize_tuple_variant(self, _: &'static str, variant: u32, _: &'static str, _: usize) -> Result<Self, Never> {
        self.put_variant(variant)?;
        Ok(self)
    }
    fn serialize_map(self, length: Option<usize>) -> Result<Self, Never> {
        self.serialize_seq(length)
    }
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Never> {
        Ok(self)
    }
    fn serialize_struct_variant(self, _: &'static str, variant: u32, _: &'static str, _: usize) -> Result<Self, Never> {
        self.put_variant(variant)?;
        Ok(self)
    }
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Implements serde's traits for compound values, which are encoded as their parts in order. A type in parentheses is
/// that of the field's name, which the method ignores.
macro_rules! compound {
    ($($kind:ident: $($method:ident($($name:ty)?)),+;)*) => {$(
        impl ser::$kind for &mut Canonical {
            type Ok = ();
            type Error = Never;
            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Never> {
                value.serialize(&mut **self)
            })+
            fn end(self) -> Result<(), Never> {
                Ok(())
            }
        }
    )*};
}

compound! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(&'static str);
    SerializeStructVariant: serialize_field(&'static str);
}

#[cfg(test)]
mod tests {
    use super::hash_of;

    /// The hashed bytes are a format, because replicas with different builds compare hashes.
    #[test]
    fn canonical_bytes_are_fixed() {
        let value = (7_u16, Some("ab"), Option::<u8>::None, vec![1_u32, 2]);
        let by_hand = [
            &7_u16.to_le_bytes()[..],
            &[1],
            &2_u64.to_le_bytes()[..],
            b"ab",
            &[0],
            &2_u64.to_le_bytes()[..],
            &1_u32.to_le_bytes()[..],
            &2_u32.to_le_bytes()[..],
        ]
        .concat();
        assert_eq!(hash_of(&value), xxhash_rust::xxh3::xxh3_128(&by_hand));
    }
}
