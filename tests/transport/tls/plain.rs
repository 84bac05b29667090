//! Members of which only one uses TLS.

use raftring::proto::handshake::Refusal;
use raftring::{Config, Cores, CoresConfig, DialError, Event, GetOptions, Listen, Tls, TlsError, get};
use raftring_testkit::{PATIENCE, wait_until};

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
            config.allow_plaintext = true;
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

#[test]
fn certificates_alone_protect_the_port() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let member = Member::start(1, &cores, "127.0.0.1:0".parse().expect("an address"), |config| {
        secure(config);
        config.listen_tls = false;
        config.listen_urls.clear();
        config.allow_plaintext = false;
    });
    let url = format!("http://{}", member.transport().local_addr().expect("it listens"));
    let reply = get(&cores, &GetOptions::within(PATIENCE), &url, "/raft/probing").expect("a response");
    assert!(reply.status == 400 && reply.body.ends_with(b"HTTPS server.\n"), "{reply:?}");
}

#[test]
fn certificates_that_keep_no_stranger_out_are_refused() {
    let is_valid = |change: fn(&mut Tls)| {
        let mut config = Config::new(1, 2);
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        change(config.tls.insert(Tls::without_authority("certificate", "key")));
        config.validate().is_ok()
    };
    assert!(!is_valid(|_| ()));
    assert!(!is_valid(|tls| tls.client_cert_auth = true));
    assert!(is_valid(|tls| (tls.client_cert_auth, tls.allowed_cn) = (true, vec!["member".to_owned()])));
    assert!(is_valid(|tls| tls.trusted_ca_file = Some("authority".into())));
}
