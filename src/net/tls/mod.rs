//! TLS: certificates and their checks, the handshake, and the record layer in two halves.
//!
//! rustls does only the handshake. The encoder owns the sending keys, so any sending thread can encrypt. Each byte is
//! copied once per direction, and encrypted in place.
//!
//! TLS 1.3 keys are updated before the cipher's limit. A TLS 1.2 connection is replaced after 2^24 records instead.
//!
//! PEM files may have surrounding whitespace, a byte order mark, any line endings, and UTF-16 encoding, even in a part
//! of the file.

mod address;
mod certificate;
mod credentials;
mod expiry;
mod explain;
mod files;
mod handshake;
mod keys;
mod open;
#[cfg(feature = "test-support")]
pub mod records;
mod refusal;
mod seal;
mod secret;
mod self_signed;
mod sessions;
#[cfg(test)]
mod tests;
mod verifier;
mod vocabulary;

pub(crate) use certificate::client_subject;
pub(crate) use credentials::Credentials;
pub(crate) use handshake::{accept, connect, deny};
pub(crate) use open::Opener;
pub(crate) use seal::Sealer;

/// The keys of a connection after its handshake, one half for each direction.
pub(crate) struct Halves {
    pub(crate) sealer: Sealer,
    pub(crate) opener: Box<Opener>,
}
