//! The bytes of an entry in an append.
//!
//! ```text
//!   with CBOR       | 0 | entry in CBOR |   or   | 1 | log id in postcard | write in CBOR |
//!   with postcard   | entry |
//! ```
//!
//! Most entries are writes in openraft's own `Entry`. They have the second form, because the names of openraft's fields would
//! take four times as many instructions as a small write.

use std::any::Any;

use serde::{Serialize, de::DeserializeOwned};

use crate::Version;
use crate::encoding::{EncodingError, Format, fixed};

pub(crate) fn push<V: Version>(
    format: Format,
    bytes: &mut Vec<u8>,
    entry: &V::Entry,
) -> Result<(), EncodingError> {
    if format == Format::Cbor {
        let write = (entry as &dyn Any).downcast_ref().and_then(V::write_of);
        bytes.push(write.is_some().into());
        if let Some(write) = write {
            fixed::push(bytes, &V::log_id(entry))?;
            return format.push(bytes, write);
        }
    }
    format.push(bytes, entry)
}

pub(crate) fn take<V: Version>(format: Format, bytes: &mut &[u8]) -> Result<V::Entry, EncodingError> {
    let is_write = format == Format::Cbor && fixed::take(bytes)?;
    if !is_write {
        return format.take(bytes);
    }
    let id = fixed::take(bytes)?;
    cast(V::entry_of(id, format.take(bytes)?))
}

/// Returns the value itself if both types are the same. They differ if only the leader uses openraft's own `Entry`.
fn cast<A: Serialize + DeserializeOwned + 'static, B: Serialize + DeserializeOwned + 'static>(
    value: A,
) -> Result<B, EncodingError> {
    let mut slot = Some(value);
    match (&mut slot as &mut dyn Any).downcast_mut().and_then(Option::take) {
        Some(same) => Ok(same),
        // `Some` adds nothing to the encoding of a struct.
        None => Format::Cbor.decode(&Format::Cbor.encode(&slot)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Tested;

    /// Peers have these bytes, so they must never change.
    #[test]
    fn a_write_has_no_names_around_it() {
        for (format, text, expected) in [
            (Format::Cbor, "a", &b"\x01\x02\x05\x61a"[..]),
            (Format::Cbor, "", b"\x00\x82\x82\x02\x05\x60"),
            (Format::Postcard, "a", b"\x02\x05\x01a"),
        ] {
            let (entry, mut bytes) = (((2, 5), text.to_owned()), Vec::new());
            push::<Tested>(format, &mut bytes, &entry).expect("it is valid");
            assert_eq!(bytes, expected);
            assert_eq!(take::<Tested>(format, &mut &*bytes).ok(), Some(entry));
        }
    }

    #[test]
    fn another_type_with_the_same_encoding_gets_the_entry() {
        assert_eq!(cast::<_, (u64, Box<str>)>((5_u8, "a".to_owned())).ok(), Some((5, "a".into())));
    }
}
