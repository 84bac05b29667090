//! serde's data model in CBOR (RFC 8949).
//!
//! | value | CBOR |
//! |---|---|
//! | struct | a map with the names of the fields |
//! | enum | the name of a unit variant, or else a map from the variant's name to its content |
//! | `None`, `()` | null |
//! | `Some(x)` | `x`, after the tag [`SOME`] if it begins with null or with that tag |
//! | `Vec<u8>` | a byte string, after the tag [`BYTE_ARRAY`] |
//! | `u128`, `i128` | an integer, or a bignum if it needs more than 64 bits |
//!
//! `minicbor` reads and writes the items. The mapping from serde is ours, because the ready-made ones for CBOR and MessagePack
//! read `Some(None)` and `Some(Value::Null)` as `None`, and drop unknown fields.
//!
//! Types get their human-readable form. serde asks for that form when it reads a flattened struct or a tagged enum, so an
//! `IpAddr` in its compact form could not be read there.

mod outline;
mod reader;
mod writer;

use minicbor::data::Tag;
use serde::{Serialize, de::DeserializeOwned};

use super::{EncodingError, shortened};
use outline::Outline;
use reader::Reader;
use writer::Writer;

/// The limit on nested collections, structs, enums and options, so that no peer can overflow the stack.
pub(super) const DEPTH_MAX: usize = 256;

/// The levels that a write leaves to the entry and to the state that will contain it.
const AROUND_WRITE: usize = 64;

/// Tells `Some(None)` from `None`.
const SOME: Tag = Tag::new(122);

/// An array of `u8` (RFC 8746).
const BYTE_ARRAY: Tag = Tag::new(64);

/// How many values enclose the current one.
#[derive(Default)]
struct Depth(usize);

impl Depth {
    #[inline]
    fn enter(&mut self) -> Result<(), EncodingError> {
        self.0 += 1;
        if self.0 > DEPTH_MAX { Err(EncodingError::TooDeep) } else { Ok(()) }
    }

    #[inline]
    fn leave(&mut self, levels: usize) {
        self.0 -= levels;
    }
}

pub(super) fn push(bytes: &mut Vec<u8>, value: &impl Serialize) -> Result<(), EncodingError> {
    value.serialize(&mut Writer::new(bytes, Depth::default()))
}

/// The size of a write. Fails if it is too deep to be put into an entry.
pub(crate) fn size_of_write(write: &impl Serialize) -> Result<usize, EncodingError> {
    let mut bytes = Vec::new();
    write.serialize(&mut Writer::new(&mut bytes, Depth(AROUND_WRITE)))?;
    Ok(bytes.len())
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, EncodingError> {
    let mut bytes = Vec::new();
    push(&mut bytes, value)?;
    Ok(bytes)
}

/// Reads the next value, and refuses it if the type has dropped a field that is not null.
///
/// serde drops unknown fields, and in a flattened struct or a tagged enum it does so out of the reader's sight. So wherever that
/// may have happened, the value is encoded again and its fields are compared with the input.
pub(super) fn take<T: Serialize + DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, EncodingError> {
    let mut reader = Reader::new(bytes);
    let value = T::deserialize(&mut reader)?;
    let (input, rest) = bytes.split_at(reader.position());
    if reader.may_have_dropped {
        let kept = encode(&value)?;
        if kept != input
            && let Some(name) = Outline::of(input)?.dropped_field(&Outline::of(&kept)?, &reader.ignored)
        {
            return Err(EncodingError::UnknownField(shortened(name)));
        }
    }
    *bytes = rest;
    Ok(value)
}

/// Compares two values by their encoding, regardless of the order in which hash maps and hash sets list their elements.
pub(super) fn are_same<T: Serialize>(one: &T, other: &T) -> Result<bool, EncodingError> {
    let (one, other) = (encode(one)?, encode(other)?);
    Ok(one == other || Outline::of(&one)?.digest == Outline::of(&other)?.digest)
}
