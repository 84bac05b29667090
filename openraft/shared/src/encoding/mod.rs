//! The encodings of values.
//!
//! Values that contain the application's types have a [`Format`]. Votes, log ids and our own structures are always in postcard,
//! which is smaller and faster: see [`fixed`].

mod cbor;
pub(crate) mod fixed;
#[cfg(test)]
mod tests;

use std::fmt;

pub(crate) use cbor::size_of_write;
use serde::{Serialize, de::DeserializeOwned};

/// The limit on the text of an error, which may quote a peer's bytes.
const TEXT_BYTES_MAX: usize = 256;

/// The encoding of the application's types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// It has the names of fields and variants.
    Cbor,
    /// The format of raftring up to 0.10.0. It has no names.
    Postcard,
}

/// Why a value cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum EncodingError {
    /// Decoding would drop this field.
    #[error("the type has no field `{0}`: run a program that has the field")]
    UnknownField(Box<str>),
    /// Decoding would fail, or take another variant for this one.
    #[error("the type has no variant `{0}`: run a program that has the variant")]
    UnknownVariant(Box<str>),
    /// Bytes follow the value.
    #[error("bytes are left after the value: it was written with other types")]
    Leftover,
    /// The value is nested too deeply.
    #[error("the value is nested too deeply: give it fewer levels")]
    TooDeep,
    /// postcard would lose or change a part of the value.
    #[error("a member with raftring 0.10.0 or earlier would misread the value: upgrade all members first")]
    NotPostcard,
    /// The type or the format has reported this.
    #[error("{0}")]
    Invalid(Box<str>),
}

impl EncodingError {
    #[cold]
    fn invalid(reason: impl fmt::Display) -> Self {
        Self::Invalid(shortened(&reason.to_string()))
    }
}

fn shortened(text: &str) -> Box<str> {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into()
}

impl Format {
    /// Appends a value. postcard refuses a value that it would not read back the same.
    pub(crate) fn push<T: Serialize + DeserializeOwned>(
        self,
        bytes: &mut Vec<u8>,
        value: &T,
    ) -> Result<(), EncodingError> {
        match self {
            Self::Cbor => cbor::push(bytes, value),
            Self::Postcard => {
                let start = bytes.len();
                let read_back = fixed::push(bytes, value).and_then(|()| fixed::decode(&bytes[start..]));
                let read_back: T = read_back.map_err(|_| EncodingError::NotPostcard)?;
                cbor::are_same(value, &read_back)?.ok_or(EncodingError::NotPostcard)
            }
        }
    }

    /// Encodes a value, as [`Format::push`] does.
    pub(crate) fn encode<T: Serialize + DeserializeOwned>(self, value: &T) -> Result<Vec<u8>, EncodingError> {
        let mut bytes = Vec::new();
        self.push(&mut bytes, value)?;
        Ok(bytes)
    }

    /// Reads the next value, and leaves what follows it.
    pub(crate) fn take<T: Serialize + DeserializeOwned>(self, bytes: &mut &[u8]) -> Result<T, EncodingError> {
        match self {
            Self::Cbor => cbor::take(bytes),
            Self::Postcard => fixed::take(bytes),
        }
    }

    /// Reads a value that fills these bytes.
    pub(crate) fn decode<T: Serialize + DeserializeOwned>(
        self,
        mut bytes: &[u8],
    ) -> Result<T, EncodingError> {
        let value = self.take(&mut bytes)?;
        bytes.is_empty().ok_or(EncodingError::Leftover)?;
        Ok(value)
    }

    /// Converts a value from this format to another one.
    pub(crate) fn convert<T: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
        to: Self,
    ) -> Result<Vec<u8>, EncodingError> {
        to.encode(&self.decode::<T>(bytes)?)
    }
}
