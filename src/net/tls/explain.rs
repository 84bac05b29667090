//! Translates rustls errors into messages for operators.

use rustls::{AlertDescription, Error, InvalidMessage, PeerIncompatible};

use super::secret;
use super::verifier::take_reason;
use super::vocabulary::Vocabulary;
use crate::tls::TlsError;

/// Must be called on the thread where rustls returned the error, before that thread handles another
/// connection.
pub(crate) fn explain(error: Error, vocabulary: Vocabulary) -> TlsError {
    match error {
        Error::InvalidCertificate(error) => {
            TlsError::Certificate(take_reason(&error).unwrap_or_else(|| error.to_string()))
        }
        Error::NoCertificatesPresented => {
            TlsError::Certificate("it has none, and one is required".to_owned())
        }
        Error::AlertReceived(alert) => explain_alert(alert, vocabulary),
        // No record starts like that, but a response of an HTTP server does.
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => TlsError::PlainText,
        Error::PeerIncompatible(reason) => TlsError::Protocol(explain_incompatible(&reason, vocabulary)),
        error => TlsError::Protocol(error.to_string()),
    }
}

/// Explains an error in encrypting or decrypting a record, which no setting can cure.
pub(super) fn explain_record(error: Error) -> TlsError {
    TlsError::Protocol(error.to_string())
}

/// Explains the alert with which the other member aborted.
fn explain_alert(alert: AlertDescription, vocabulary: Vocabulary) -> TlsError {
    use AlertDescription as Alert;
    let reason = match alert {
        Alert::CloseNotify | Alert::UserCanceled => {
            return TlsError::Closed("the other end closed it during the handshake".to_owned());
        }
        Alert::UnknownCA if vocabulary.has_secret => secret::NOT_ACCEPTED,
        Alert::UnknownCA => {
            let trusted = vocabulary.remote_name("trusted_ca_file");
            return TlsError::Refused(format!(
                "it does not trust the authority that signed it: see its {trusted}"
            ));
        }
        Alert::CertificateExpired => "it is expired or not valid yet, by the other member's clock",
        Alert::CertificateRevoked => "it is revoked",
        Alert::UnsupportedCertificate => {
            "it is not made for this use: its extended key usage needs both clientAuth and serverAuth"
        }
        Alert::AccessDenied => {
            "its names are not among those that the other member allows, or do not match this address or ID: its log says which"
        }
        Alert::CertificateRequired | Alert::NoCertificate => "it requires one and got none",
        // Go sends this alert for most problems.
        Alert::BadCertificate | Alert::CertificateUnknown => {
            "it does not say why: the certificate may have another host name, authority or use than it needs"
        }
        Alert::ProtocolVersion => return TlsError::Protocol(no_common_version(vocabulary)),
        Alert::HandshakeFailure | Alert::InsufficientSecurity => {
            let suites = vocabulary.name("cipher_suites");
            return TlsError::Protocol(format!(
                "the other end found no common cipher suite or signature: see {suites} and the type of the key"
            ));
        }
        alert => return TlsError::Protocol(format!("the other end reports an error: {alert:?}")),
    };
    TlsError::Refused(reason.to_owned())
}

fn no_common_version(vocabulary: Vocabulary) -> String {
    let setting = vocabulary.name("min_version");
    format!("the other end supports no version of TLS that {setting} allows; a shared secret needs TLS 1.3")
}

fn explain_incompatible(reason: &PeerIncompatible, vocabulary: Vocabulary) -> String {
    use PeerIncompatible as Reason;
    match reason {
        Reason::NoCipherSuitesInCommon => {
            format!("there is no common cipher suite: see {}", vocabulary.name("cipher_suites"))
        }
        Reason::NoSignatureSchemesInCommon | Reason::NoCertificateRequestSignatureSchemesInCommon => {
            "the other end does not support signatures of this member's key".to_owned()
        }
        Reason::ServerDoesNotSupportTls12Or13
        | Reason::ServerTlsVersionIsDisabledByOurConfig
        | Reason::SupportedVersionsExtensionRequired
        | Reason::Tls12NotOffered
        | Reason::Tls12NotOfferedOrEnabled => no_common_version(vocabulary),
        reason => format!("the other end lacks a feature: {reason:?}"),
    }
}
