//! The first and the last frame of each direction.

use super::{END, GREETING_BYTES_MAX, HEAD_BYTES, HELLO, frame_front, frame_head, integers, size_at};
use crate::proto::codec::DecodeError;

/// The first frame that each member sends on a link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Hello {
    /// A random number that the sender's transport chose at startup.
    pub start: u64,
    /// How many links of this kind the sender has had with this receiver since startup.
    pub links: u64,
    /// The extensions that the sender supports.
    pub features: u64,
}

/// The first frame of the other member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Greeting {
    /// The member agrees to the link.
    Hello(Hello),
    /// The member closes the link, with this reason.
    End(String),
}

const HELLO_BYTES: usize = size_of::<Hello>();

impl Hello {
    /// Appends the frame to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let integers = [self.start, self.links, self.features];
        out.extend(frame_front::<{ HEAD_BYTES + HELLO_BYTES }>(HELLO, HELLO_BYTES, &integers));
    }
}

/// Appends an `end` frame with the first 256 bytes of `reason` to `out`.
pub(crate) fn write_end(out: &mut Vec<u8>, reason: &str) {
    let len = reason.floor_char_boundary(GREETING_BYTES_MAX);
    out.extend(frame_head(END, 0, len));
    out.extend(&reason.as_bytes()[..len]);
}

/// The first frame of a connection and its size, when all of it has arrived.
///
/// # Errors
/// If the frame is neither a hello nor an `end`, or has an invalid size.
pub fn parse_greeting(front: &[u8]) -> Result<Option<(Greeting, usize)>, DecodeError> {
    let (Some(size), Some(&kind)) = (size_at(front), front.get(4)) else { return Ok(None) };
    let sizes = match kind {
        HELLO => HELLO_BYTES..=GREETING_BYTES_MAX,
        END => 0..=GREETING_BYTES_MAX,
        _ => return Err(DecodeError::InvalidLinkFrame(kind)),
    };
    if !sizes.contains(&size) {
        return Err(DecodeError::InvalidLinkFrame(kind));
    }
    let Some(body) = front.get(HEAD_BYTES..HEAD_BYTES + size) else { return Ok(None) };
    let greeting = if kind == HELLO {
        let [start, links, features] = integers(body);
        Greeting::Hello(Hello { start, links, features })
    } else {
        Greeting::End(String::from_utf8_lossy(body).into_owned())
    };
    Ok(Some((greeting, HEAD_BYTES + size)))
}
