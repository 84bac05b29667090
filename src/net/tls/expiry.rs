//! When this member's certificates stop working.

use rustls::pki_types::CertificateDer;

use super::certificate::Certificate;
use super::verifier::Verifier;

/// Returns the fields of `Tls` that name certificates, each with the end of their validity in seconds since 1970. `chains` are
/// the certificates that this member presents.
///
/// Of the trusted CAs only those count that have signed a chain: a bundle may keep expired CAs that no member needs.
pub(super) fn expiries(
    chains: &[(&'static str, &[CertificateDer<'_>])],
    verifier: &Verifier,
) -> Vec<(&'static str, u64)> {
    let end = |one: &Certificate<'_>| one.dates().1.as_secs();
    let authorities: Vec<_> = verifier.authorities.iter().filter_map(Certificate::parse).collect();
    let (mut found, mut authority_ends) = (Vec::new(), Vec::new());
    for (setting, chain) in chains {
        let chain: Vec<_> = chain.iter().filter_map(Certificate::parse).collect();
        found.extend(chain.iter().map(end).min().map(|end| (*setting, end)));
        let has_signed = |authority: &&Certificate<'_>| {
            chain.iter().any(|one| authority.is_issuer_of(one) && verifier.has_signed(authority, one))
        };
        // A CA that was renewed with the same key may be there twice, and either is enough.
        authority_ends.extend(authorities.iter().filter(has_signed).map(end).max());
    }
    found.extend(authority_ends.into_iter().min().map(|end| ("trusted_ca_file", end)));
    found
}
