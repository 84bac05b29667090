//! With TLS only a process with a certificate joins, and certificates are rotated while the members run.

use std::assert_matches;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use raftring_member::raftring::{Cores, CoresConfig, Event, GetOptions, Tls, get};
use raftring_member::{Config, Error, Failure, Member, Refusal};
use raftring_testkit::{PATIENCE, eventually};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

use crate::cluster::{Log, Site, Words, together, words};

/// Times are in seconds since 1970.
const YEAR_2100: u64 = 4_102_444_800;

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new(expiry: u64) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "raft authority");
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expiry);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("an authority"))
    }

    /// Writes a certificate for this site, and its key.
    fn issue(&self, site: &Site, tls: &Tls, expiry: u64) {
        let mut params =
            CertificateParams::new([site.host.clone(), "127.0.0.1".to_owned()]).expect("addresses");
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expiry);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("a certificate");
        fs::write(&tls.cert_file, certificate.pem()).expect("a file");
        fs::write(&tls.key_file, key.serialize_pem()).expect("a file");
    }

    /// The settings that `member/docs/guide.md` prints, with new files.
    fn settings(&self, site: &Site, name: &str) -> Tls {
        let [certificate, key, authority] =
            ["pem", "key", "ca"].map(|kind| site.root.path().join(format!("{name}.{kind}")));
        let tls = Tls::new(certificate, key, authority);
        self.issue(site, &tls, YEAR_2100);
        trust(&tls, &[self]);
        tls
    }
}

fn trust(tls: &Tls, authorities: &[&Authority]) {
    let text: String = authorities.iter().map(|authority| authority.0.pem()).collect();
    fs::write(tls.trusted_ca_file.as_ref().expect("it is set"), text).expect("a file");
}

fn url(site: &Site, at: usize) -> String {
    site.url(at).replace("http", "https")
}

/// Opens one of `count` members, without an observer.
fn open(site: &Site, at: usize, count: usize, tls: &Tls) -> (Member<Words>, Log) {
    let mut config = Config::new("words", url(site, at), (0..count).map(|at| url(site, at)));
    (config.tls, config.timeout) = (Some(tls.clone()), PATIENCE);
    let log = Log::of(&mut config);
    (site.try_open(at, config).expect("a member"), log)
}

fn expiry(member: &Member<Words>, file: &str) -> Option<u64> {
    let (text, label) = (member.transport().metrics_text(), format!("File=\"{file}\"}} "));
    let mut lines = text.lines().filter(|line| line.starts_with("raftring_tls_expiry_timestamp_seconds{"));
    lines.find_map(|line| line.split_once(&label)?.1.parse().ok())
}

/// A member that joins asks for this path.
fn responds(cores: &Cores, url: &str, tls: Option<&Tls>) -> bool {
    let mut options = GetOptions::within(PATIENCE);
    options.tls = tls.cloned();
    get(cores, &options, url, "/member").is_ok_and(|reply| reply.status == 200)
}

#[test]
#[ignore = "long"]
fn members_with_certificates_form_a_cluster_that_others_cannot_ask() {
    let (site, cores) = (Site::new(2), Cores::start(&CoresConfig::unpinned(1)).expect("cores"));
    let (tls, (failed, failures)) = (Authority::new(YEAR_2100).settings(&site, "ours"), channel());
    let [(one, log), (two, _)] = together(|at| {
        let (mut config, failed) =
            (Config::new("words", url(&site, at), [url(&site, 0), url(&site, 1)]), failed.clone());
        (config.tls, config.cores, config.timeout) = (Some(tls.clone()), Some(cores.clone()), PATIENCE);
        config.observer = Arc::new(move |event: &Event| {
            if matches!(event, Event::TlsFailed { .. }) {
                let _ = failed.send(());
            }
        });
        let log = Log::of(&mut config);
        (site.try_open(at, config).expect("a member"), log)
    });
    assert_eq!(two.write("secret").wait(), Ok(1));
    assert_eq!(words(&one), ["secret"]);

    let mut foreign = Authority::new(YEAR_2100).settings(&site, "theirs");
    foreign.trusted_ca_file = tls.trusted_ca_file.clone();
    assert!(responds(&cores, &url(&site, 0), Some(&tls)));
    assert!(!responds(&cores, &url(&site, 0), Some(&foreign)) && !responds(&cores, &site.url(0), None));
    failures.recv_timeout(PATIENCE).expect("the observer gets the transport's events");
    assert!(!log.has("is active") && !log.has("TLS"), "the observer replaces the log lines");
}

#[test]
#[ignore = "long"]
fn the_ca_is_rotated_in_the_steps_of_the_guide() {
    let (site, cores) = (Site::new(3), Cores::start(&CoresConfig::unpinned(1)).expect("cores"));
    let (old, new) = (Authority::new(YEAR_2100 + 1), Authority::new(YEAR_2100 + 2));
    let files = ["0", "1", "2"].map(|name| old.settings(&site, name));
    let clients = [old.settings(&site, "old"), new.settings(&site, "new")];
    clients.iter().for_each(|client| trust(client, &[&old, &new]));
    let admits = |at, client: usize| responds(&cores, &url(&site, at), Some(&clients[client]));
    let mut members = Vec::from(together::<_, 3>(|at| open(&site, at, 3, &files[at]).0));
    // Only new connections show whether the members still trust each other.
    let restart = |members: &mut Vec<Member<Words>>, at| {
        drop(members.remove(at));
        members.insert(at, open(&site, at, 3, &files[at]).0);
        assert_eq!(words(&members[at]).len(), at);
        assert_eq!(members[at].write("word").wait(), Ok(at + 1));
    };

    files.iter().for_each(|tls| trust(tls, &[&old, &new]));
    (0..3).for_each(|at| eventually(|| admits(at, 1)));
    assert_eq!(expiry(&members[1], "trusted_ca_file"), Some(YEAR_2100 + 1));
    restart(&mut members, 0);

    files.iter().for_each(|tls| new.issue(&site, tls, YEAR_2100));
    eventually(|| members.iter().all(|member| expiry(member, "trusted_ca_file") == Some(YEAR_2100 + 2)));
    restart(&mut members, 1);

    files.iter().for_each(|tls| trust(tls, &[&new]));
    (0..3).for_each(|at| eventually(|| !admits(at, 0)));
    restart(&mut members, 2);
}

#[test]
#[ignore = "long"]
fn an_expired_certificate_shows_in_a_gauge_and_in_the_logs_until_it_is_renewed() {
    let (site, authority) = (Site::new(2), Authority::new(YEAR_2100));
    let files = ["0", "1"].map(|name| authority.settings(&site, name));
    let [(one, first_log), (two, _)] = together(|at| open(&site, at, 2, &files[at]));
    assert_eq!(expiry(&one, "cert_file"), Some(YEAR_2100));

    let yesterday = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_secs() - 86_400;
    authority.issue(&site, &files[0], yesterday);
    eventually(|| expiry(&one, "cert_file") == Some(yesterday));
    assert_eq!(two.write("open connections go on").wait(), Ok(1));

    drop(two);
    let (two, second_log) = open(&site, 1, 2, &files[1]);
    for log in [first_log, second_log] {
        eventually(|| log.warnings().iter().any(|line| line.contains("expired")));
    }
    authority.issue(&site, &files[0], YEAR_2100);
    assert_eq!(two.write("without a restart").wait(), Ok(2));
}

#[test]
#[ignore = "long"]
fn a_rotation_that_is_interrupted_or_mistaken_keeps_the_old_files() {
    let (site, cores) = (Site::new(3), Cores::start(&CoresConfig::unpinned(1)).expect("cores"));
    let authority = Authority::new(YEAR_2100 + 9);
    let files = ["0", "1", "2"].map(|name| authority.settings(&site, name));
    let mut members = Vec::from(together::<_, 3>(|at| open(&site, at, 3, &files[at])));
    drop(members.pop());
    let (member, tls) = (&members[0].0, &files[0]);
    let [certificate, key] = [&tls.cert_file, &tls.key_file].map(|file| fs::read(file).expect("its bytes"));
    let of_other = fs::read(&files[1].cert_file).expect("its bytes");
    // An empty file, half of one, one without its new key, and the key in its place.
    for bytes in [&[][..], &certificate[..certificate.len() / 2], &of_other, &key] {
        fs::write(&tls.cert_file, bytes).expect("it is writable");
        assert!(member.transport().reload_tls().is_err());
        assert!(responds(&cores, &url(&site, 0), Some(&files[1])) && member.write("word").wait().is_ok());
    }
    // All members get new files at once, twice, and one of them while it is down.
    for next in [YEAR_2100 + 1, YEAR_2100 + 2] {
        files.iter().for_each(|tls| authority.issue(&site, tls, next));
        eventually(|| members.iter().all(|(member, _)| expiry(member, "cert_file") == Some(next)));
    }
    assert_eq!(words(&open(&site, 2, 3, &files[2]).0).len(), 4);
}

#[test]
#[ignore = "long"]
fn a_move_to_https_is_complete_only_with_a_certificate_that_the_others_accept() {
    let (site, authority) = (Site::new(3), Authority::new(YEAR_2100));
    let [good, expired] = ["good", "expired"].map(|name| authority.settings(&site, name));
    authority.issue(&site, &expired, YEAR_2100 / 4);
    let config = |at, tls: &Tls| {
        let mut config = site.config(at);
        config.tls = Some(tls.clone());
        config.allow_plaintext = true;
        config
    };
    // A new cluster has one scheme.
    drop(together::<_, 3>(|at| site.open(at)));
    let [first, _second, third] = together(|at| site.try_open(at, config(at, &good)).expect("a member"));
    first.move_member(&site.url(2), &url(&site, 2)).wait().expect("a move");
    drop(third);
    let mut moved = config(2, &expired);
    moved.url = url(&site, 2);
    // The lists may be up to date, but the membership has plain URLs.
    let mut too_early = moved.clone();
    too_early.members = Vec::from_iter((0..3).map(|at| url(&site, at)));
    too_early.allow_plaintext = false;
    assert_matches!(site.try_open(2, too_early), Err(Failure::Config { setting: "members", .. }));
    let log = Log::of(&mut moved);
    let _third = site.try_open(2, moved).expect("a member");
    log.wait_for("no other member has reached this one");
    assert_eq!((first.status().can_lose_voter, first.status().moving.len()), (false, 1));
    authority.issue(&site, &expired, YEAR_2100);
    eventually(|| {
        Some(first.status()).is_some_and(|status| status.can_lose_voter && status.moving.is_empty())
    });
}

#[test]
#[ignore = "long"]
fn a_cluster_moves_from_http_to_https_and_no_write_fails() {
    let (site, cores) = (Site::new(3), Cores::start(&CoresConfig::unpinned(1)).expect("cores"));
    let tls = Authority::new(YEAR_2100).settings(&site, "ours");
    let mut members = Vec::from(together::<_, 3>(|at| site.open(at)));
    let refused = members[0].move_member(&site.url(0), &url(&site, 0)).wait();
    assert!(matches!(refused, Err(Error::Refused(Refusal::NoCertificate(_)))), "{refused:?}");
    let mut written = 0;
    for (moves, at) in [false, true].into_iter().flat_map(|moves| (0..3).map(move |at| (moves, at))) {
        eventually(|| members.iter().all(|member| member.status().can_lose_voter));
        let mut config = site.config(at);
        config.tls = Some(tls.clone());
        config.allow_plaintext = true;
        let (log, other) = (Log::of(&mut config), members[(at + 1) % 3].clone());
        if moves {
            config.url = url(&site, at);
            other.move_member(&site.url(at), &config.url).wait().expect("a move");
        }
        thread::scope(|scope| {
            let restart = scope.spawn(|| {
                members[at].stop().wait().expect("a stop");
                members[at] = site.try_open(at, config).expect("a member");
                words(&members[at]);
            });
            while !restart.is_finished() {
                written += 1;
                assert_eq!(other.write("word").wait(), Ok(written));
            }
        });
        assert_eq!(log.has("is not encrypted"), !moves);
    }
    eventually(|| members[0].status().voters == [0, 1, 2].map(|at| url(&site, at)));
    assert!((0..3).all(|at| !responds(&cores, &site.url(at), None) && words(&members[at]).len() == written));
}

#[test]
fn no_member_without_tls_opens_a_cluster_that_has_a_secret() {
    let site = Site::new(2);
    let config = |own: String| {
        let mut config = Config::new("words", own, [url(&site, 0), url(&site, 1)]);
        config.tls = Some(Tls::from_secret("0123456789abcdef".repeat(4)));
        config.timeout = PATIENCE;
        config
    };
    let [(first, log), _second] = together(|at| {
        let mut config = config(url(&site, at));
        let log = Log::of(&mut config);
        (site.try_open(at, config).expect("a member"), log)
    });
    let mut plain = config(site.url(2));
    assert_matches!(site.try_open(2, plain.clone()), Err(Failure::Config { setting: "url", .. }));

    // The joiner's own opt-out does not bind the cluster.
    plain.allow_plaintext = true;
    let joining = Member::start(site.root.path().join("plain"), plain, Words::default());
    log.wait_for("a member without TLS is not admitted");
    eventually(|| joining.watch().progress().to_string().contains("all members have TLS"));
    let moved = first.move_member(&url(&site, 1), &site.url(1)).wait();
    assert_matches!(moved, Err(Error::Refused(Refusal::Url(_))));
    assert_eq!((first.status().voters.len(), first.status().learners.len()), (2, 0));
}
