//! A reload closes the connections of a secret that it removes, and of a certificate that it revokes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use raftring::{Event, Message, Tls};
use raftring_testkit::{PATIENCE, wait_until};

use super::load::lost_streams;
use super::secret::{NEW, OLD, secret_file};
use crate::common::tls::{Authority, Files, secure_with};
use crate::common::{Pair, app};

/// Member 1 never reloads, like a program that has stolen its files. `withdraw` changes `file`, which member 2 reads.
fn assert_is_shut_out(settings: &[Tls; 2], file: &Path, withdraw: impl Fn()) {
    let before = fs::read(file).expect("it exists");
    for links in [true, false] {
        fs::write(file, &before).expect("it is ours");
        let pair = Pair::start_with(|config| {
            secure_with(config, &settings[config.id.0 as usize - 1]);
            config.links = links;
            config.post_fallback = false;
        });
        let (thief, member) = (&pair.one, &pair.two);
        member.transport().reload_tls().expect("valid files");
        assert_eq!(thief.transport().send([app(1, 1)]).accepted, 1);
        assert!(member.application.next(PATIENCE).is_some());
        assert_eq!(lost_streams(member, 1), 0, "a reload that withdraws nothing closes nothing");

        withdraw();
        member.transport().reload_tls().expect("valid files");
        let _ = thief.transport().send([app(2, 1)]);
        let _ = member.transport().send([Message { from: Some(2), to: Some(1), ..app(1, 1) }]);
        wait_until("all four streams are closed", || lost_streams(member, 1) >= 4);
        wait_until("a new dial is refused", || {
            member.application.saw(|event| matches!(event, Event::TlsFailed { .. }))
        });
        for end in [thief, member] {
            assert!(end.application.next(Duration::ZERO).is_none(), "a message has passed");
        }
    }
}

#[test]
fn the_connections_of_a_removed_secret_are_closed() {
    let file = secret_file("withdrawal", &format!("{NEW}\n{OLD}"));
    let settings = [Tls::from_secret(format!("{OLD}\n{NEW}")), Tls::from_secret_file(&file)];
    assert_is_shut_out(&settings, &file, || fs::write(&file, NEW).expect("it is ours"));
}

#[test]
fn the_connections_of_a_revoked_certificate_are_closed() {
    let authority = Authority::new();
    let files = [1_u64, 2].map(|serial| {
        let files = Files::new(&authority, &["127.0.0.1"]);
        files.install(&authority.certify_with(&["127.0.0.1"], |it| it.serial_number = Some(serial.into())));
        files
    });
    let revoke = |file: &Path, serial| fs::write(file, authority.revoke(serial)).expect("it is ours");
    let list = files[1].key().with_file_name("revoked.pem");
    revoke(&list, 99);
    let mut settings = files.each_ref().map(Files::settings);
    settings[1].crl_file = Some(list.clone());
    assert_is_shut_out(&settings, &list, || revoke(&list, 1));
}
