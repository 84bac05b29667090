//! The data of a machine's snapshot, in the file and on the wire.
//!
//! ```text
//!   | MAGIC | 8 bytes for the type | the last entry and the membership in CBOR | the state in CBOR |
//! ```
//!
//! raftring 0.10.0 and earlier have an [`Applied`] in postcard instead.

use std::any::TypeId;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::encode_readable;
use crate::downgrade::{self, HEADER_BYTES};
use crate::encoding::{EncodingError, Format};

/// A snapshot in postcard begins with 0 or 1, so each release tells the formats apart, or refuses this one.
const MAGIC: &[u8; 8] = b"raftring";

/// The applied state of a member, with one openraft version's types for a log id and a membership.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Applied<L, M, T> {
    /// The last applied entry.
    pub last: Option<L>,
    /// The last membership.
    pub membership: M,
    /// The state of the application.
    pub state: T,
}

/// A durable snapshot.
#[derive(Debug)]
pub struct Snapshot<L, M> {
    /// The last entry in the snapshot.
    pub last: Option<L>,
    /// The last membership in the snapshot.
    pub membership: M,
    /// An encoded [`Applied`].
    pub data: Vec<u8>,
}

pub(super) fn is_postcard(data: &[u8]) -> bool {
    !data.starts_with(MAGIC)
}

fn after_header(data: &[u8]) -> Result<&[u8], EncodingError> {
    data.get(HEADER_BYTES..).ok_or_else(|| EncodingError::Invalid("the snapshot is cut short".into()))
}

impl<L, M, T> Applied<L, M, T>
where
    L: Serialize + DeserializeOwned + 'static,
    M: Serialize + DeserializeOwned + 'static,
    T: Serialize + DeserializeOwned + 'static,
{
    /// The bytes for the type mean something only in this process.
    fn header() -> [u8; HEADER_BYTES] {
        let of_type = BuildHasherDefault::<DefaultHasher>::new().hash_one(TypeId::of::<Self>());
        let mut header = [0; HEADER_BYTES];
        header[..MAGIC.len()].copy_from_slice(MAGIC);
        header[MAGIC.len()..].copy_from_slice(&of_type.to_le_bytes());
        header
    }

    /// Lets the network send these snapshots to members that read only postcard.
    pub(super) fn register_downgrade() {
        downgrade::register(Self::header(), |content| {
            Format::Postcard.encode(&Self::decode_content(content)?)
        });
    }

    pub(super) fn encode(self) -> Result<Vec<u8>, EncodingError> {
        let mut data = Self::header().to_vec();
        encode_readable(&mut data, (self.last, self.membership))?;
        encode_readable(&mut data, self.state)?;
        Ok(data)
    }

    /// Reads either format.
    pub(super) fn decode(data: &[u8]) -> Result<Self, EncodingError> {
        if is_postcard(data) {
            Format::Postcard.decode(data)
        } else {
            Self::decode_content(after_header(data)?)
        }
    }

    fn decode_content(mut content: &[u8]) -> Result<Self, EncodingError> {
        let (last, membership) = Format::Cbor.take(&mut content)?;
        Ok(Self { last, membership, state: Format::Cbor.decode(content)? })
    }

    /// Prepares data in CBOR for openraft, without decoding the state. Another process may have written its header.
    pub(super) fn snapshot(mut data: Vec<u8>) -> Result<Snapshot<L, M>, EncodingError> {
        let (last, membership) = Format::Cbor.take(&mut after_header(&data)?)?;
        data[..HEADER_BYTES].copy_from_slice(&Self::header());
        Ok(Snapshot { last, membership, data })
    }
}
