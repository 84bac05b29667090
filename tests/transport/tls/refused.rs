//! A member with a wrong certificate is refused until its files are replaced.

use raftring::{Cores, CoresConfig, DialError, Event, TlsError};
use raftring_testkit::{PATIENCE, wait_until};

use super::wrong;
use crate::common::tls::{Authority, Files, secure_with};
use crate::common::{Application, Member};

/// Goal: both sides report why, in both directions, and connect after `reload_tls`.
///
/// Method: the first member has the wrong certificate, and the second checks it as server and as client.
#[test]
fn wrong_certificates_are_refused_until_they_are_replaced() {
    let authority = Authority::new();
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    for wrong in wrong::certificates(&authority, "127.0.0.1") {
        let files = [(); 2].map(|()| Files::new(&authority, &["127.0.0.1"]));
        files[0].install(&wrong.files);
        let [one, two] = [(1, &files[0]), (2, &files[1])].map(|(id, files)| {
            Member::start(id, &cores, address, |config| {
                let mut tls = files.settings();
                tls.allowed_cn = vec!["member".to_owned()];
                secure_with(config, &tls);
            })
        });
        one.add(&two);
        two.add(&one);
        let is_reason =
            |error: &TlsError| matches!(error, TlsError::Certificate(why) if why.contains(wrong.reason));
        let is_refusal = |error: &TlsError| matches!(error, TlsError::Refused(_));
        wait_until("the second member refuses the certificate of the server", || {
            saw_dial(&two.application, is_reason) && saw_client(&one.application, is_refusal)
        });
        wait_until("the second member refuses the certificate of the client", || {
            saw_client(&two.application, is_reason) && saw_dial(&one.application, is_refusal)
        });
        for member in [&one, &two] {
            assert!(
                !member.application.saw(|event| matches!(event, Event::StreamUp { .. })),
                "{}",
                wrong.reason
            );
        }

        files[0].install(&authority.certify(&["127.0.0.1"]));
        one.transport().reload_tls().expect("the files are valid");
        wait_until("all streams are up", || {
            [&one, &two].into_iter().all(|member| {
                let events = member.application.events.lock().expect("no panic");
                events.iter().filter(|event| matches!(event, Event::StreamUp { .. })).count() == 4
            })
        });
        for member in [one, two] {
            assert!(member.transport().stop().wait(PATIENCE), "it stops in time");
        }
    }
}

/// True if a member that this one has dialled was refused, or has refused it.
fn saw_dial(application: &Application, is: impl Fn(&TlsError) -> bool) -> bool {
    application
        .saw(|event| matches!(event, Event::DialFailed { error: DialError::Tls(error), .. } if is(error)))
}

/// True if a member that has dialled this one was refused, or has refused it.
fn saw_client(application: &Application, is: impl Fn(&TlsError) -> bool) -> bool {
    application.saw(|event| matches!(event, Event::TlsFailed { error, .. } if is(error)))
}
