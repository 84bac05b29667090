//! TLS: certificates and their checks, the handshake, and the record layer in two halves.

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
mod self_signed;
#[cfg(test)]
mod tests;
mod verifier;
mod vocabulary;

pub(crate) use credentials::Credentials;
pub(crate) use handshake::{accept, connect, deny};
pub(crate) use open::Opener;
pub(crate) use seal::Sealer;

/// The keys of a connection after its handshake, one half for each direction.
pub(crate) struct Halves {
    pub(crate) sealer: Sealer,
    pub(crate) opener: Box<Opener>,
}
