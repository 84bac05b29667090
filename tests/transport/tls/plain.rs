//! Members of which only one uses TLS.

use raftring::proto::handshake::Refusal;
use raftring::{Cores, CoresConfig, DialError, Event, TlsError};
use raftring_testkit::wait_until;

use crate::common::Member;
use crate::common::tls::secure;

/// Starts a member that dials, and one that listens.
fn start(listens_with_tls: bool) -> (Cores, Member, Member) {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    let [one, two] = [1, 2].map(|id| {
        Member::start(id, &cores, address, |config| {
            secure(config);
            config.listen_tls = listens_with_tls;
        })
    });
    let scheme = if listens_with_tls { "http" } else { "https" };
    let url = format!("{scheme}://{}", two.transport().local_addr().expect("it listens"));
    one.transport().add_peer(2, [url]).expect("a valid peer");
    (cores, one, two)
}

#[test]
fn a_plain_client_is_told_that_the_port_needs_tls() {
    let (_cores, one, two) = start(true);
    wait_until("the server reports the plain client", || {
        two.application.saw(|event| matches!(event, Event::TlsFailed { error: TlsError::PlainText, .. }))
    });
    wait_until("the client reports the answer", || {
        one.application
            .saw(|event| matches!(event, Event::DialFailed { error: DialError::Tls(TlsError::Required), .. }))
    });
}

#[test]
fn a_client_with_tls_is_told_that_the_port_is_plain() {
    let (_cores, one, two) = start(false);
    wait_until("the server reports the client", || {
        two.application.saw(|event| match event {
            Event::RequestRefused { refusal: Refusal::BadHead(error), .. } => {
                error.to_string().contains("TLS")
            }
            _ => false,
        })
    });
    wait_until("the client reports the server", || {
        one.application.saw(|event| {
            matches!(event, Event::DialFailed { error: DialError::Tls(TlsError::PlainText), .. })
        })
    });
}
