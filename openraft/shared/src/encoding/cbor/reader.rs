//! Reads serde's data model from CBOR.

use std::collections::BTreeSet;
use std::fmt::Display;

use minicbor::Decoder;
use minicbor::data::{IanaTag, Type};
use serde::de::value::{BorrowedStrDeserializer, SeqDeserializer};
use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::{BYTE_ARRAY, Depth, SOME};
use crate::encoding::EncodingError;

type Read<T> = Result<T, EncodingError>;

impl de::Error for EncodingError {
    fn custom<T: Display>(reason: T) -> Self {
        Self::invalid(reason)
    }
}

impl From<minicbor::decode::Error> for EncodingError {
    fn from(error: minicbor::decode::Error) -> Self {
        Self::invalid(error)
    }
}

pub(super) struct Reader<'de> {
    decoder: Decoder<'de>,
    depth: Depth,
    /// The name of the last field of a struct.
    field: &'de str,
    /// The fields that their structs have ignored.
    pub(super) ignored: BTreeSet<&'de str>,
    /// The type has ignored an item, or has taken one without saying what it expects.
    pub(super) may_have_dropped: bool,
}

/// The number of elements that are left in an array or a map. It is `None` if a marker ends them, and that is still ahead.
pub(super) struct Remaining(Option<u64>);

impl Remaining {
    #[inline]
    pub(super) fn new(len: Option<u64>) -> Self {
        Self(len)
    }

    /// Whether another element follows.
    #[inline]
    pub(super) fn advance(&mut self, decoder: &mut Decoder<'_>) -> Read<bool> {
        match &mut self.0 {
            Some(0) => return Ok(false),
            Some(left) => *left -= 1,
            None if decoder.datatype()? == Type::Break => {
                decoder.set_position(decoder.position() + 1);
                self.0 = Some(0);
                return Ok(false);
            }
            None => {}
        }
        Ok(true)
    }
}

/// The elements of an array or a map.
struct Elements<'a, 'de> {
    reader: &'a mut Reader<'de>,
    remaining: Remaining,
}

/// The fields of a struct. Their keys must be names, because serde would take a number for the position of a field.
struct Fields<'a, 'b, 'de>(&'b mut Elements<'a, 'de>);

impl<'de> Reader<'de> {
    #[inline]
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        Self {
            decoder: Decoder::new(bytes),
            depth: Depth::default(),
            field: "",
            ignored: BTreeSet::new(),
            may_have_dropped: false,
        }
    }

    /// The number of bytes that were read.
    #[inline]
    pub(super) fn position(&self) -> usize {
        self.decoder.position()
    }

    #[inline]
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Read<T>) -> Read<T> {
        self.depth.enter()?;
        let value = read(self);
        self.depth.leave(1);
        value
    }

    /// Reads the elements of an array or a map, and refuses any that `read` leaves.
    #[inline]
    fn elements<T>(
        &mut self,
        len: Option<u64>,
        read: impl FnOnce(&mut Elements<'_, 'de>) -> Read<T>,
    ) -> Read<T> {
        self.nested(|reader| {
            let mut elements = Elements { reader, remaining: Remaining::new(len) };
            let value = read(&mut elements)?;
            if elements.advance()? { Err(EncodingError::Leftover) } else { Ok(value) }
        })
    }

    /// Passes the next item to the visitor, whatever its type.
    fn item<V: Visitor<'de>>(&mut self, visitor: V) -> Read<V::Value> {
        let decoder = &mut self.decoder;
        match decoder.datatype()? {
            Type::Null => {
                decoder.null()?;
                visitor.visit_unit()
            }
            Type::Bool => visitor.visit_bool(decoder.bool()?),
            Type::U8 | Type::U16 | Type::U32 | Type::U64 => visitor.visit_u64(decoder.u64()?),
            Type::I8 | Type::I16 | Type::I32 | Type::I64 => visitor.visit_i64(decoder.i64()?),
            Type::Int => visitor.visit_i128(decoder.i128()?),
            Type::F32 => visitor.visit_f32(decoder.f32()?),
            Type::F64 => visitor.visit_f64(decoder.f64()?),
            Type::String => visitor.visit_borrowed_str(decoder.str()?),
            Type::Bytes => visitor.visit_borrowed_bytes(decoder.bytes()?),
            Type::Array | Type::ArrayIndef => {
                let len = decoder.array()?;
                self.elements(len, |elements| visitor.visit_seq(elements))
            }
            Type::Map | Type::MapIndef => self.deserialize_map(visitor),
            Type::Tag => self.tagged(visitor),
            other => Err(EncodingError::invalid(format_args!("unexpected {other}"))),
        }
    }

    fn tagged<V: Visitor<'de>>(&mut self, visitor: V) -> Read<V::Value> {
        match self.decoder.clone().tag()? {
            SOME => self.deserialize_option(visitor),
            BYTE_ARRAY => {
                self.decoder.tag()?;
                SeqDeserializer::new(self.decoder.bytes()?.iter().copied()).deserialize_any(visitor)
            }
            tag if tag == IanaTag::PosBignum => visitor.visit_u128(self.decoder.u128()?),
            tag if tag == IanaTag::NegBignum => visitor.visit_i128(self.decoder.i128()?),
            tag => Err(EncodingError::invalid(format_args!("unexpected tag {tag}"))),
        }
    }
}

/// Implements the methods for values that are always the same kind of item.
macro_rules! scalars {
    ($($method:ident => $visit:ident($item:ident),)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
            visitor.$visit(self.decoder.$item()?)
        }
    )*};
}

/// Implements the methods whose visitors check the kind of the item.
macro_rules! items {
    ($($method:ident($($unused:ty),*),)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Read<V::Value> {
            self.item(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = EncodingError;

    scalars! {
        deserialize_bool => visit_bool(bool),
        deserialize_i8 => visit_i8(i8),
        deserialize_i16 => visit_i16(i16),
        deserialize_i32 => visit_i32(i32),
        deserialize_i64 => visit_i64(i64),
        deserialize_i128 => visit_i128(i128),
        deserialize_u8 => visit_u8(u8),
        deserialize_u16 => visit_u16(u16),
        deserialize_u32 => visit_u32(u32),
        deserialize_u64 => visit_u64(u64),
        deserialize_u128 => visit_u128(u128),
        deserialize_f32 => visit_f32(f32),
        deserialize_f64 => visit_f64(f64),
        deserialize_char => visit_borrowed_str(str),
        deserialize_str => visit_borrowed_str(str),
        deserialize_string => visit_borrowed_str(str),
    }

    items! {
        deserialize_bytes(),
        deserialize_byte_buf(),
        deserialize_identifier(),
        deserialize_seq(),
        deserialize_tuple(usize),
        deserialize_tuple_struct(&'static str, usize),
        deserialize_unit(),
        deserialize_unit_struct(&'static str),
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.may_have_dropped = true;
        self.item(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.ignored.insert(self.field);
        self.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        match self.decoder.datatype()? {
            Type::Null => {
                self.decoder.null()?;
                return visitor.visit_none();
            }
            Type::Tag if self.decoder.clone().tag()? == SOME => _ = self.decoder.tag()?,
            _ => {}
        }
        self.nested(|reader| visitor.visit_some(reader))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Read<V::Value> {
        self.nested(|reader| visitor.visit_newtype_struct(reader))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        let len = self.decoder.map()?;
        self.elements(len, |elements| visitor.visit_map(elements))
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Read<V::Value> {
        let len = self.decoder.map()?;
        self.elements(len, |elements| visitor.visit_map(Fields(elements)))
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Read<V::Value> {
        if self.decoder.datatype()? == Type::String {
            self.check_variant(variants)?;
            return visitor.visit_enum(BorrowedStrDeserializer::new(self.decoder.str()?));
        }
        if self.decoder.map()? != Some(1) {
            return Err(EncodingError::invalid("expected a map with one variant"));
        }
        self.check_variant(variants)?;
        self.nested(|reader| visitor.visit_enum(reader))
    }
}

impl Reader<'_> {
    /// With `#[serde(other)]` the type would accept any name, and this member would store another write than its peers.
    fn check_variant(&self, variants: &[&str]) -> Read<()> {
        let name = self.decoder.clone().str()?;
        // A hand-written `Deserialize` may list no variants.
        let is_known = variants.is_empty() || variants.contains(&name);
        is_known.ok_or_else(|| EncodingError::UnknownVariant(super::shortened(name)))
    }
}

impl Elements<'_, '_> {
    #[inline]
    fn advance(&mut self) -> Read<bool> {
        self.remaining.advance(&mut self.reader.decoder)
    }

    /// Collections allocate for this many elements. Each element takes at least one byte, whatever length the input claims.
    fn len(&self) -> Option<usize> {
        let bytes = self.reader.decoder.input().len() - self.reader.position();
        usize::try_from(self.remaining.0?).ok().filter(|len| *len <= bytes)
    }
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = EncodingError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        self.advance()?.then(|| seed.deserialize(&mut *self.reader)).transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        self.len()
    }
}

impl<'de> MapAccess<'de> for Elements<'_, 'de> {
    type Error = EncodingError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<S::Value> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        self.len()
    }
}

impl<'de> MapAccess<'de> for Fields<'_, '_, 'de> {
    type Error = EncodingError;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        if !self.0.advance()? {
            return Ok(None);
        }
        let reader = &mut *self.0.reader;
        reader.field = reader.decoder.str()?;
        seed.deserialize(BorrowedStrDeserializer::new(reader.field)).map(Some)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<S::Value> {
        self.0.next_value_seed(seed)
    }
}

impl<'de> EnumAccess<'de> for &mut Reader<'de> {
    type Error = EncodingError;
    type Variant = Self;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Read<(S::Value, Self)> {
        let name = BorrowedStrDeserializer::<EncodingError>::new(self.decoder.str()?);
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Reader<'de> {
    type Error = EncodingError;

    /// serde writes a unit variant with a null where it flattens an enum.
    fn unit_variant(self) -> Read<()> {
        Ok(self.decoder.null()?)
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Read<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Read<V::Value> {
        self.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Read<V::Value> {
        self.deserialize_struct("", fields, visitor)
    }
}
