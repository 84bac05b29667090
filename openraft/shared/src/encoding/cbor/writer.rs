//! Writes serde's data model as CBOR.

use std::any::type_name;
use std::convert::Infallible;
use std::fmt::Display;

use minicbor::data::Type;
use minicbor::{Decoder, Encoder};
use serde::ser::{self, Serialize, SerializeSeq, Serializer};

use super::{BYTE_ARRAY, Depth, SOME};
use crate::encoding::EncodingError;

type Written = Result<(), EncodingError>;

impl ser::Error for EncodingError {
    fn custom<T: Display>(reason: T) -> Self {
        Self::invalid(reason)
    }
}

pub(super) struct Writer<'a> {
    encoder: Encoder<Output<'a>>,
    depth: Depth,
    /// Each `u8` is a byte of a byte string.
    is_in_bytes: bool,
}

/// `minicbor`'s own implementation for `Vec` is not inlined, which triples the cost of a small struct.
struct Output<'a>(&'a mut Vec<u8>);

impl minicbor::encode::Write for Output<'_> {
    type Error = Infallible;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// An array or a map whose elements are being written.
pub(super) struct Open<'a, 'b> {
    writer: &'b mut Writer<'a>,
    /// The levels of depth that end with it.
    levels: usize,
    /// Its length was not known, so a marker ends it.
    is_indefinite: bool,
}

/// What `minicbor` returns for each item.
type Encoded<T> = Result<T, minicbor::encode::Error<Infallible>>;

#[inline]
fn written<T>(result: Encoded<T>) -> Written {
    result.map(drop).map_err(EncodingError::invalid)
}

impl<'a> Writer<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a mut Vec<u8>, depth: Depth) -> Self {
        Self { encoder: Encoder::new(Output(bytes)), depth, is_in_bytes: false }
    }

    #[inline]
    fn nested(&mut self, value: &(impl Serialize + ?Sized)) -> Written {
        self.depth.enter()?;
        value.serialize(&mut *self)?;
        self.depth.leave(1);
        Ok(())
    }

    #[inline]
    fn open(&mut self, len: Option<usize>) -> Result<Open<'a, '_>, EncodingError> {
        self.depth.enter()?;
        Ok(Open { writer: self, levels: 1, is_indefinite: len.is_none() })
    }

    /// Writes what precedes the content of a variant.
    #[inline]
    fn variant(&mut self, name: &str) -> Written {
        written(self.encoder.map(1))?;
        written(self.encoder.str(name))
    }

    fn byte_array(&mut self, len: usize, mut bytes: impl Iterator<Item: Serialize>) -> Written {
        written(self.encoder.tag(BYTE_ARRAY))?;
        written(self.encoder.bytes_len(len as u64))?;
        self.encoder.writer_mut().0.reserve(len);
        self.is_in_bytes = true;
        bytes.try_for_each(|byte| byte.serialize(&mut *self))?;
        self.is_in_bytes = false;
        Ok(())
    }
}

/// Implements the methods for values that are a single item.
macro_rules! scalars {
    ($($method:ident($type:ty) => $item:ident,)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Written {
            written(self.encoder.$item(value))
        }
    )*};
}

impl<'a, 'b> Serializer for &'b mut Writer<'a> {
    type Ok = ();
    type Error = EncodingError;
    type SerializeSeq = Open<'a, 'b>;
    type SerializeTuple = Open<'a, 'b>;
    type SerializeTupleStruct = Open<'a, 'b>;
    type SerializeTupleVariant = Open<'a, 'b>;
    type SerializeMap = Open<'a, 'b>;
    type SerializeStruct = Open<'a, 'b>;
    type SerializeStructVariant = Open<'a, 'b>;

    scalars! {
        serialize_bool(bool) => bool,
        serialize_i8(i8) => i8,
        serialize_i16(i16) => i16,
        serialize_i32(i32) => i32,
        serialize_i64(i64) => i64,
        serialize_i128(i128) => i128,
        serialize_u16(u16) => u16,
        serialize_u32(u32) => u32,
        serialize_u64(u64) => u64,
        serialize_u128(u128) => u128,
        serialize_f32(f32) => f32,
        serialize_f64(f64) => f64,
        serialize_str(&str) => str,
        serialize_bytes(&[u8]) => bytes,
    }

    #[inline]
    fn serialize_u8(self, value: u8) -> Written {
        if self.is_in_bytes {
            self.encoder.writer_mut().0.push(value);
            return Ok(());
        }
        written(self.encoder.u8(value))
    }

    fn serialize_char(self, value: char) -> Written {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    #[inline]
    fn serialize_none(self) -> Written {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        let start = self.encoder.writer().0.len();
        self.nested(value)?;
        let mut content = Decoder::new(&self.encoder.writer().0[start..]);
        let is_ambiguous = match content.datatype()? {
            Type::Null => true,
            Type::Tag => content.tag()? == SOME,
            _ => false,
        };
        if is_ambiguous {
            // The content is a null after any number of these tags, so one more tag goes before the null.
            self.encoder.writer_mut().0.pop();
            written(self.encoder.tag(SOME))?;
            written(self.encoder.null())?;
        }
        Ok(())
    }

    #[inline]
    fn serialize_unit(self) -> Written {
        written(self.encoder.null())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Written {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Written {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Written {
        self.nested(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Written {
        self.variant(variant)?;
        self.nested(value)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Open<'a, 'b>, EncodingError> {
        match len {
            Some(len) => written(self.encoder.array(len as u64))?,
            None => written(self.encoder.begin_array())?,
        }
        self.open(len)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Written {
        let mut elements = elements.into_iter();
        let (least, most) = elements.size_hint();
        let len = most.filter(|most| *most == least);
        // As an array, most bytes would take two. `TypeId` is not available for a borrowed type.
        if let Some(len) = len
            && type_name::<I::Item>() == type_name::<&u8>()
        {
            return self.byte_array(len, elements);
        }
        let mut array = self.serialize_seq(len)?;
        elements.try_for_each(|element| array.serialize_element(&element))?;
        array.close()
    }

    #[inline]
    fn serialize_tuple(self, len: usize) -> Result<Open<'a, 'b>, EncodingError> {
        self.serialize_seq(Some(len))
    }

    #[inline]
    fn serialize_tuple_struct(self, _: &'static str, len: usize) -> Result<Open<'a, 'b>, EncodingError> {
        self.serialize_seq(Some(len))
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Open<'a, 'b>, EncodingError> {
        self.variant(variant)?;
        self.depth.enter()?;
        Ok(Open { levels: 2, ..self.serialize_seq(Some(len))? })
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Open<'a, 'b>, EncodingError> {
        match len {
            Some(len) => written(self.encoder.map(len as u64))?,
            None => written(self.encoder.begin_map())?,
        }
        self.open(len)
    }

    #[inline]
    fn serialize_struct(self, _: &'static str, len: usize) -> Result<Open<'a, 'b>, EncodingError> {
        self.serialize_map(Some(len))
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Open<'a, 'b>, EncodingError> {
        self.variant(variant)?;
        self.depth.enter()?;
        Ok(Open { levels: 2, ..self.serialize_map(Some(len))? })
    }
}

impl Open<'_, '_> {
    #[inline]
    fn close(self) -> Written {
        self.writer.depth.leave(self.levels);
        if self.is_indefinite { written(self.writer.encoder.end()) } else { Ok(()) }
    }
}

/// Implements one of serde's traits for the elements of a collection. Each method writes its key, if it has one, and its value.
macro_rules! elements {
    ($trait:ident: $($method:ident($($key:ident)?)),*) => {
        impl ser::$trait for Open<'_, '_> {
            type Ok = ();
            type Error = EncodingError;

            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Written {
                    $(self.writer.serialize_str($key)?;)?
                    value.serialize(&mut *self.writer)
                }
            )*

            #[inline]
            fn end(self) -> Written {
                self.close()
            }
        }
    };
}

elements!(SerializeSeq: serialize_element());
elements!(SerializeTuple: serialize_element());
elements!(SerializeTupleStruct: serialize_field());
elements!(SerializeTupleVariant: serialize_field());
elements!(SerializeMap: serialize_key(), serialize_value());
elements!(SerializeStruct: serialize_field(name));
elements!(SerializeStructVariant: serialize_field(name));
