//! Certificates are replaced while members exchange messages.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::{CertifiedMember, Event, GetError, GetOptions, Tls, TlsError, VerifyMember, get};
use raftring_testkit::{PATIENCE, wait_until};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::load::{Over, assert_arrived, lost_streams, send_until};
use crate::common::tls::{Authority, Files, secure_with};
use crate::common::{Member, Pair};

/// The number of times that both members get a new certificate.
const ROTATIONS: usize = 10;

/// Every fifth of them is signed by a new authority.
const ROTATIONS_AN_AUTHORITY: usize = 5;

#[test]
fn rotations_by_reload_tls_lose_no_message() {
    rotate(None);
}

#[test]
#[ignore = "long"]
fn rotations_by_watch_interval_lose_no_message() {
    rotate(Some(Duration::from_millis(50)));
}

/// Goal: streams stay up during rotations and lose nothing, and new connections use the new certificates.
///
/// Method: for a new authority, members trust both, then get new certificates, then trust the new one alone. After each
/// rotation a client looks at the certificate that each member presents.
fn rotate(watch_interval: Option<Duration>) {
    let mut authority = Authority::named("authority 0");
    let files = [(); 2].map(|()| Files::new(&authority, &["127.0.0.1"]));
    let pair = Pair::start_with(|config| {
        let mut tls = files[config.id.0 as usize - 1].settings();
        tls.watch_interval = watch_interval;
        secure_with(config, &tls);
    });
    let members = [&pair.one, &pair.two];
    let apply = |change: &dyn Fn(&Files)| {
        let before = members.map(reloads);
        files.iter().for_each(change);
        for (member, before) in members.into_iter().zip(before) {
            match watch_interval {
                None => member.transport().reload_tls().expect("valid files"),
                Some(_) => wait_until("the files are read again", || reloads(member) > before),
            }
        }
    };
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let over = Over(&is_over);
        let sent = scope.spawn(|| send_until(&is_over, &pair.one, &pair.two));
        for rotation in 1..=ROTATIONS {
            let old = (rotation % ROTATIONS_AN_AUTHORITY == 0).then(|| {
                let new = Authority::named(&format!("authority {rotation}"));
                apply(&|files| files.trust(&[&authority, &new]));
                std::mem::replace(&mut authority, new)
            });
            apply(&|files| files.install(&authority.certify(&["127.0.0.1"])));
            if let Some(old) = old {
                apply(&|files| files.trust(&[&authority]));
                assert_refused(&pair, &old, &authority);
            }
            for (member, files) in members.into_iter().zip(&files) {
                let installed = CertificateDer::from_pem_file(files.certificate()).expect("a certificate");
                assert_eq!(presented(&pair, member, &files.settings()), installed.to_vec());
            }
        }
        drop(over);
        assert_arrived(sent.join().expect("no panic"), &pair.one, &pair.two);
    });
    for member in members {
        assert_eq!(lost_streams(member, 1) + lost_streams(member, 2), 0);
        assert!(!member.application.saw(|event| matches!(event, Event::Dropped { .. })));
    }
}

/// How often the files of a member were read again because they had changed.
fn reloads(member: &Member) -> usize {
    let events = member.application.events.lock().expect("no panic");
    events.iter().filter(|event| matches!(event, Event::TlsReloaded { error: None })).count()
}

#[derive(Debug, Default)]
struct Seen(Mutex<Vec<u8>>);

impl VerifyMember for Seen {
    fn verify(&self, member: &CertifiedMember<'_>) -> Result<(), String> {
        *self.0.lock().expect("no panic") = member.certificate.expect("a certificate").to_vec();
        Ok(())
    }
}

/// The certificate that a member presents to a new client.
fn presented(pair: &Pair, member: &Member, tls: &Tls) -> Vec<u8> {
    let (mut options, seen) = (GetOptions::within(PATIENCE), Arc::new(Seen::default()));
    let mut tls = tls.clone();
    tls.verifier = Some(Arc::clone(&seen) as Arc<dyn VerifyMember>);
    options.tls = Some(tls);
    get(&pair.cores, &options, &member.url(), "/version").expect("a response");
    std::mem::take(&mut seen.0.lock().expect("no panic"))
}

/// Asserts that a certificate of the old authority is refused.
fn assert_refused(pair: &Pair, old: &Authority, new: &Authority) {
    let files = Files::new(old, &["127.0.0.1"]);
    files.trust(&[new]);
    let mut options = GetOptions::within(PATIENCE);
    options.tls = Some(files.settings());
    let refused = get(&pair.cores, &options, &pair.two.url(), "/version");
    assert!(matches!(refused, Err(GetError::Tls(TlsError::Refused(_)))), "{refused:?}");
}
