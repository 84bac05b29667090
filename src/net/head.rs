//! Reads the heads of HTTP messages.

use std::io;

use super::conn::Conn;
use crate::buf::BLOCK_BYTES;
use crate::proto::http::head::{HeadError, HeadSearch};

#[derive(Debug)]
pub(crate) enum NoHead {
    Bad(HeadError),
    /// The connection was closed before the first byte, as idle connections are.
    Closed,
    /// The connection failed within the head, or a deadline shut it down.
    Broken(io::Error),
}

impl Conn {
    /// Appends the next received bytes to `received`; 0 bytes mean EOF.
    pub(crate) async fn read_more(&mut self, received: &mut Vec<u8>) -> io::Result<usize> {
        let mut block = self.pool().take(BLOCK_BYTES[0]);
        let range = 0..block.len();
        let count = self.read(&mut block, range).await?;
        received.extend_from_slice(&block[..count]);
        Ok(count)
    }

    /// Takes a head from the front of `received`, and reads until it is complete.
    pub(crate) async fn read_head(
        &mut self,
        received: &mut Vec<u8>,
        mut search: HeadSearch,
    ) -> Result<Vec<u8>, NoHead> {
        loop {
            if let Some(head) = search.find(received).map_err(NoHead::Bad)? {
                let rest = received[head.bytes().len()..].to_vec();
                received.truncate(received.len() - rest.len());
                return Ok(std::mem::replace(received, rest));
            }
            match self.read_more(received).await {
                Ok(0) if received.is_empty() => return Err(NoHead::Closed),
                Ok(0) => return Err(NoHead::Broken(io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {}
                Err(error) => return Err(NoHead::Broken(error)),
            }
        }
    }
}
