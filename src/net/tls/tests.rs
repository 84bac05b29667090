#[path = "../../../tests/common/skip.rs"]
mod skip;

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustls::{ClientConnection, ConnectionCommon, ServerConnection, SideData};

use super::Credentials;
use super::explain::explain;
use super::files::Files;
use super::vocabulary::Vocabulary;
use crate::tls::{Tls, TlsError, TlsVersion};

/// A directory that is removed at the end of a test.
struct TempDir(PathBuf);

impl TempDir {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("raftring-tls-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(name);
        fs::create_dir_all(&path).expect("a directory");
        Self(path)
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) -> PathBuf {
        let file = self.0.join(name);
        fs::write(&file, text).expect("written");
        file
    }

    /// Runs a command in a shell, in the directory.
    fn run(&self, command: &str) {
        let done = Command::new("sh").args(["-ec", command]).current_dir(&self.0).output().expect("a shell");
        assert!(done.status.success(), "{command}: {}", String::from_utf8_lossy(&done.stderr));
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A certificate authority.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    fn new(name: &str) -> Self {
        Self::with(name, |_| {})
    }

    fn with(name: &str, edit: impl FnOnce(&mut CertificateParams)) -> Self {
        let (mut params, key) = (params(name, &[]), KeyPair::generate().expect("a key"));
        edit(&mut params);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// An authority below this one, marked as such unless `edit` changes that.
    fn authority(&self, name: &str, edit: impl FnOnce(&mut CertificateParams)) -> Self {
        let (mut params, key) = (params(name, &[]), KeyPair::generate().expect("a key"));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        edit(&mut params);
        let pem = params.signed_by(&key, &self.issuer).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// The settings of a member with a certificate for `localhost`.
    fn member(&self, dir: &TempDir, name: &str) -> Tls {
        self.member_with(dir, name, |_| {})
    }

    fn member_with(&self, dir: &TempDir, name: &str, edit: impl FnOnce(&mut CertificateParams)) -> Tls {
        let (mut params, key) =
            (params(name, &["localhost", "127.0.0.1"]), KeyPair::generate().expect("a key"));
        edit(&mut params);
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        Tls::new(
            dir.write(&format!("{name}.pem"), certificate.pem()),
            dir.write(&format!("{name}-key.pem"), key.serialize_pem()),
            dir.write(&format!("{name}-ca.pem"), &self.pem),
        )
    }
}

fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts).expect("valid names");
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn load(settings: &Tls) -> Credentials {
    Credentials::load(settings).unwrap_or_else(|error| panic!("{error}"))
}

/// The text of an error that contains all `parts`.
fn assert_error(settings: &Tls, parts: &[&str]) {
    let text = Credentials::load(settings).err().expect("an error").to_string();
    assert!(parts.iter().all(|part| text.contains(part)), "{text:?} lacks one of {parts:?}");
}

type Outcome = Result<(), TlsError>;

/// A handshake in memory: what the member that connects to `host` says, and what the other one says.
fn connect_to(host: &str, client: &Credentials, server: &Credentials) -> (Outcome, Outcome) {
    let name = client.server_name(host).expect("a name");
    let words =
        [client, server].map(|of| Vocabulary { has_secret: of.settings.has_secret(), ..Vocabulary::LIBRARY });
    let client = ClientConnection::new(client.client(), name).expect("a connection");
    shake_hands(client, ServerConnection::new(server.server()).expect("a connection"), words)
}

fn shake_hands(
    mut client: ClientConnection,
    mut server: ServerConnection,
    words: [Vocabulary; 2],
) -> (Outcome, Outcome) {
    let (mut of_client, mut of_server) = (Ok(()), Ok(()));
    while client.wants_write() || server.wants_write() {
        pass(&mut client, &mut server, &mut of_server, words[1]);
        pass(&mut server, &mut client, &mut of_client, words[0]);
    }
    assert!(of_client.is_err() || !client.is_handshaking());
    (of_client, of_server)
}

fn pass<A: SideData, B: SideData>(
    from: &mut ConnectionCommon<A>,
    to: &mut ConnectionCommon<B>,
    outcome: &mut Outcome,
    vocabulary: Vocabulary,
) {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).expect("written");
    }
    let mut bytes = bytes.as_slice();
    while !bytes.is_empty() && outcome.is_ok() {
        to.read_tls(&mut bytes.by_ref()).expect("read");
        *outcome = to.process_new_packets().map(drop).map_err(|error| explain(error, vocabulary));
    }
}

fn connect(client: &Tls, server: &Tls) -> (Outcome, Outcome) {
    connect_to("localhost", &load(client), &load(server))
}

fn assert_passes(client: &Tls, server: &Tls) {
    assert_eq!(connect(client, server), (Ok(()), Ok(())));
}

/// One side refuses the certificate for a reason with these parts, and tells the other one.
fn assert_refused((refusing, other): (Outcome, Outcome), parts: &[&str], told: &str) {
    let Err(TlsError::Certificate(reason)) = &refusing else { panic!("{refusing:?}") };
    assert!(parts.iter().all(|part| reason.contains(part)), "{reason:?} lacks one of {parts:?}");
    let Err(TlsError::Refused(reason)) = &other else { panic!("{other:?}") };
    assert!(reason.contains(told), "{reason:?} lacks {told:?}");
}

fn swap((client, server): (Outcome, Outcome)) -> (Outcome, Outcome) {
    (server, client)
}

#[test]
fn members_of_one_authority_connect() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let (mut a, mut b) = (authority.member(&dir, "a"), authority.member(&dir, "b"));
    assert_passes(&a, &b);
    a.min_version = TlsVersion::V1_3;
    assert_passes(&a, &b);
    a.min_version = TlsVersion::V1_2;
    a.cipher_suites = vec!["tls_ecdhe_ecdsa_with_chacha20_poly1305".to_owned()];
    assert_passes(&a, &b);
    b.min_version = TlsVersion::V1_3;
    let (client, server) = connect(&a, &b);
    assert!(
        matches!((&client, &server), (Err(TlsError::Protocol(_)), Err(TlsError::Protocol(_)))),
        "{client:?} {server:?}"
    );
}

#[test]
fn a_vocabulary_renames_settings_but_not_certificates() {
    let dir = TempDir::new();
    let mut client = Authority::new("ca").member(&dir, "a");
    client.vocabulary = |name| (name == "trusted_ca_file").then_some("--cacert");
    let server = Authority::new("`trusted_ca_file`").member(&dir, "b");
    let parts = ["signed by `CN=`trusted_ca_file``, which is not in --cacert", "the `cert_file` of the"];
    assert_refused(connect(&client, &server), &parts, "authority");
}

#[test]
fn names_are_checked() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let (a, b) = (authority.member(&dir, "a"), authority.member(&dir, "b"));
    let to = |host, client: &Tls| connect_to(host, &load(client), &load(&b));
    assert_eq!(to("127.0.0.1", &a), (Ok(()), Ok(())));
    assert_refused(to("other", &a), &["`CN=b`", "localhost, 127.0.0.1", "not for other"], "host name");
    let as_names = |params: &mut CertificateParams| {
        let names = ["127.0.0.1", "::1"].map(|name| rcgen::SanType::DnsName(name.try_into().expect("ASCII")));
        params.subject_alt_names = names.to_vec();
    };
    let misplaced = load(&authority.member_with(&dir, "misplaced", as_names));
    for host in ["127.0.0.1", "::1"] {
        let reason = format!("`CN=misplaced` has {host} as a host name: it has to be an IP address");
        assert_refused(connect_to(host, &load(&a), &misplaced), &[&reason], "host name");
    }
    let named = Tls { server_name: Some("localhost".to_owned()), ..a.clone() };
    assert_eq!(to("other", &named), (Ok(()), Ok(())));

    let of = |names: &[&str], member: &Tls| Tls {
        allowed_cn: names.iter().map(|&name| name.to_owned()).collect(),
        ..member.clone()
    };
    assert_passes(&of(&["x", "b"], &a), &of(&["a"], &b));
    assert_refused(connect(&of(&["x"], &a), &b), &["`CN=b`", "`allowed_cn`: x"], "not among those");
    assert_refused(
        swap(connect(&a, &of(&["x", "y"], &b))),
        &["`CN=a`", "allowed_cn`: x, y"],
        "not among those",
    );

    let host = |name: &str| Tls { allowed_hostname: vec![name.to_owned()], ..a.clone() };
    assert_passes(&b, &host("localhost"));
    assert_refused(swap(connect(&b, &host("other"))), &["`allowed_hostname`: other"], "not among those");
}

#[test]
fn wildcards_are_accepted_as_in_go() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let a = load(&authority.member(&dir, "a"));
    let edit = |params: &mut CertificateParams| {
        params.subject_alt_names = self::params("b", &["*.local", "*.svc.local"]).subject_alt_names;
    };
    let b = load(&authority.member_with(&dir, "b", edit));
    for host in ["node1.local", "NODE1.svc.LOCAL", "node1.local."] {
        assert_eq!(connect_to(host, &a, &b), (Ok(()), Ok(())), "{host}");
    }
    for host in ["local", "a.b.local", "a.b.svc.local", "xlocal"] {
        assert!(connect_to(host, &a, &b).0.is_err(), "{host}");
    }
}

#[test]
fn other_authorities_are_refused() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let (a, b) = (authority.member(&dir, "a"), Authority::new("other").member(&dir, "b"));
    assert_refused(
        connect(&a, &b),
        &["`CN=b`", "signed by `CN=other`", "trusted_ca_file"],
        "trust the authority",
    );
    let b = Authority::new("ca").member(&dir, "b");
    assert_refused(connect(&a, &b), &["`CN=ca`", "another key"], "trust the authority");
}

#[test]
fn a_trusted_member_is_no_authority() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let key = KeyPair::generate().expect("a key");
    let pem = params("a", &["localhost"]).self_signed(&key).expect("a certificate").pem();
    let [cert, key_file] = [("a.pem", pem.clone()), ("a-key.pem", key.serialize_pem())]
        .map(|(name, text)| dir.write(name, text));
    let b = authority.member(&dir, "b");
    let both = dir.write("both.pem", format!("{pem}{}", authority.pem));
    let (a, b) = (Tls::new(cert, key_file, &both), Tls { trusted_ca_file: Some(both), ..b });
    assert_passes(&a, &b);
    let forged = Authority { issuer: Issuer::new(params("a", &[]), key), pem }.member(&dir, "c");
    assert_refused(
        connect(&b, &forged),
        &["authority `CN=a` of `CN=c` is not marked", "CA:TRUE"],
        "trust the authority",
    );
}

#[test]
fn dates_are_checked() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let a = authority.member(&dir, "a");
    let expired = |params: &mut CertificateParams| params.not_after = rcgen::date_time_ymd(2020, 1, 2);
    let early = |params: &mut CertificateParams| params.not_before = rcgen::date_time_ymd(3020, 1, 2);
    let b = authority.member_with(&dir, "b", expired);
    assert_refused(connect(&a, &b), &["`CN=b` expired at 2020-01-02T00:00:00Z"], "expired");
    assert_refused(swap(connect(&b, &a)), &["`CN=b` expired at 2020-01-02T00:00:00Z"], "expired");
    let b = authority.member_with(&dir, "b", early);
    assert_refused(connect(&a, &b), &["`CN=b` is valid from 3020-01-02T00:00:00Z", "clock"], "not valid yet");
    let old = Authority::with("old", expired);
    let (a, b) = (old.member(&dir, "a"), old.member(&dir, "b"));
    assert_refused(
        connect(&a, &b),
        &["authority `CN=old` of `CN=b` expired at 2020-01-02T00:00:00Z"],
        "expired",
    );
}

#[test]
fn purposes_are_checked_as_in_go() {
    use ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let a = authority.member(&dir, "a");
    let b = |usages: Vec<_>| authority.member_with(&dir, "b", |params| params.extended_key_usages = usages);
    assert_passes(&b(vec![ServerAuth, ClientAuth]), &a);
    assert_passes(&b(vec![Any]), &a);
    assert_passes(&a, &b(vec![ServerAuth]));
    assert_refused(
        swap(connect(&b(vec![ServerAuth]), &a)),
        &["`CN=b`", "lacks clientAuth"],
        "not made for this use",
    );
    assert_refused(
        connect(&a, &b(vec![ClientAuth])),
        &["`CN=b`", "lacks serverAuth"],
        "not made for this use",
    );
}

/// root, one, two, member: in each case the certificate of `one` or `two` is wrong.
#[test]
fn the_certificate_at_fault_is_named_when_it_is_that_of_an_authority() {
    use ExtendedKeyUsagePurpose::ServerAuth;
    type Edit<'a> = &'a dyn Fn(&mut CertificateParams);
    let (dir, root) = (TempDir::new(), Authority::new("root"));
    let other = root.member(&dir, "other");
    let chain = |edit_one: Edit<'_>, edit_two: Edit<'_>| {
        let one = root.authority("one", edit_one);
        let two = one.authority("two", edit_two);
        let member = two.member(&dir, "member");
        let all = [fs::read_to_string(&member.cert_file).expect("PEM"), two.pem, one.pem].concat();
        Tls {
            cert_file: dir.write("chain.pem", all),
            trusted_ca_file: other.trusted_ca_file.clone(),
            ..member
        }
    };
    let fine: Edit<'_> = &|_| {};
    assert_passes(&chain(fine, fine), &other);
    let cases: [(Edit<'_>, Edit<'_>, &str, &str); 6] = [
        (&|one| one.extended_key_usages = vec![ServerAuth], fine, "one", "lacks clientAuth"),
        (fine, &|two| two.extended_key_usages = vec![ServerAuth], "two", "lacks clientAuth"),
        (&|one| one.is_ca = IsCa::ExplicitNoCa, fine, "one", "not marked as an authority (CA:TRUE)"),
        (fine, &|two| two.is_ca = IsCa::NoCa, "two", "not marked as an authority (CA:TRUE)"),
        (&|one| one.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), fine, "one", "`pathlen`"),
        (fine, &|two| two.not_after = rcgen::date_time_ymd(2020, 1, 2), "two", "expired at 2020-01-02"),
    ];
    for (edit_one, edit_two, at_fault, reason) in cases {
        let (client, server) = connect(&chain(edit_one, edit_two), &other);
        let Err(TlsError::Certificate(text)) = &server else {
            panic!("{at_fault} {reason}: {client:?} {server:?}")
        };
        let whose = format!("the authority `CN={at_fault}` of `CN=member` ");
        assert!(text.starts_with(&whose) && text.contains(reason), "{text}");
    }
}

#[test]
fn revoked_certificates_are_refused() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let number = |params: &mut CertificateParams| params.serial_number = Some(vec![0x81, 7].into());
    let (a, b) = (authority.member(&dir, "a"), authority.member_with(&dir, "b", number));
    let date = rcgen::date_time_ymd(2020, 1, 2);
    let list = rcgen::CertificateRevocationListParams {
        this_update: date,
        next_update: rcgen::date_time_ymd(2020, 2, 2),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![rcgen::RevokedCertParams {
            serial_number: vec![0x81, 7].into(),
            revocation_time: date,
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&authority.issuer).expect("a list");
    let (pem, der) = (list.pem().expect("PEM"), list.der().to_vec());
    for file in [dir.write("crl.pem", pem), dir.write("crl.der", der)] {
        let a = Tls { crl_file: Some(file), ..a.clone() };
        assert_refused(connect(&a, &b), &["`CN=b` is revoked"], "revoked");
        assert_refused(swap(connect(&b, &a)), &["`CN=b` is revoked"], "revoked");
        assert_passes(&a, &a);
    }
}

#[test]
fn insecure_members_accept_everyone() {
    let dir = TempDir::new();
    let (a, b) = (Authority::new("ca").member(&dir, "a"), Authority::new("other").member(&dir, "b"));
    let insecure = |member: &Tls| Tls { insecure: true, ..member.clone() };
    assert_passes(&insecure(&a), &insecure(&b));
    assert_refused(swap(connect(&insecure(&a), &b)), &["`CN=a`"], "trust the authority");
    assert_refused(connect(&a, &insecure(&b)), &["`CN=b`"], "trust the authority");
}

#[test]
fn a_reload_takes_all_files_or_none() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let (a, b) = (authority.member(&dir, "a"), authority.member(&dir, "b"));
    let (old, peer) = (load(&a), load(&b));
    assert!(!old.have_files_changed());

    let whole = fs::read_to_string(&a.key_file).expect("a key");
    dir.write("a-key.pem", &whole[..whole.len() / 2]);
    assert!(old.have_files_changed());
    let error = old.reload().expect_err("half a key").to_string();
    assert!(error.contains("a-key.pem") && error.contains("incomplete"), "{error}");
    assert!(old.have_files_changed(), "it is tried again");
    assert_eq!(connect_to("localhost", &old, &peer), (Ok(()), Ok(())));

    let other = Authority::new("new");
    let (_, b) = (other.member(&dir, "a"), other.member(&dir, "b"));
    assert!(connect_to("localhost", &old, &load(&b)).0.is_err());
    old.reload().expect("new files");
    assert!(!old.have_files_changed());
    assert_eq!(connect_to("localhost", &old, &load(&b)), (Ok(()), Ok(())));
}

/// `cat new-ca.pem >> ca.pem`, whatever the files begin and end with.
#[test]
fn appended_authorities_are_trusted() {
    let dir = TempDir::new();
    let [old, new] = ["old", "new"].map(Authority::new);
    let (a, b) = (old.member(&dir, "a"), new.member(&dir, "b"));
    let (whole, cut) = (old.pem.as_str(), old.pem.trim_end());
    for (first, between) in [(whole, ""), (cut, ""), (whole, "\u{feff}"), (cut, "\u{feff}"), (cut, "\r\n")] {
        let both = dir.write("both.pem", format!("{first}{between}{}", new.pem));
        let [a, b] = [&a, &b].map(|member| Tls { trusted_ca_file: Some(both.clone()), ..member.clone() });
        assert_passes(&a, &b);
        assert_passes(&b, &a);
    }
    let hidden = dir.write("hidden.pem", format!("{whole}# the new one{}", new.pem));
    let a = Tls { trusted_ca_file: Some(hidden), ..a };
    assert_error(&a, &["trusted_ca_file", "hidden.pem", "BEGIN or END"]);
}

/// Kubernetes replaces the symbolic link to a directory, through which the links to all files lead.
#[test]
fn a_replaced_link_is_a_change() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let member = authority.member(&dir, "a");
    dir.run("mkdir 1 && mv *.pem 1 && ln -s 1 ..data && for f in a a-key a-ca; do ln -s ..data/$f.pem $f.pem; done");
    let loaded = load(&member);
    assert!(!loaded.have_files_changed());
    dir.run("cp -r 1 2 && ln -s 2 ..new && mv -T ..new ..data");
    assert!(!loaded.have_files_changed(), "the contents are the same");
    let next = TempDir::new();
    authority.member(&next, "a");
    dir.run(&format!("ln -s {} ..new && mv -T ..new ..data", next.0.display()));
    assert!(loaded.have_files_changed());
    loaded.reload().expect("new files");
    assert!(!loaded.have_files_changed());
}

#[test]
fn names_come_from_urls() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let loaded = load(&authority.member(&dir, "a"));
    let name = |host| loaded.server_name(host).map(|name| name.to_str().into_owned());
    for (host, expected) in [
        ("node-1.example.com", "node-1.example.com"),
        ("node_1", "node_1"),
        ("10.0.0.1", "10.0.0.1"),
        ("::1", "::1"),
        ("fe80::1%eth0", "fe80::1"),
        ("localhost:2380", "localhost"),
        ("/run/raft.sock", "localhost"),
    ] {
        assert_eq!(name(host).as_deref(), Ok(expected));
    }
    let error = name("a b").expect_err("no name").to_string();
    assert!(error.contains("`a b`"), "{error}");
}

#[test]
fn unusable_files_are_explained() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let good = authority.member(&dir, "a");
    let other = authority.member(&dir, "b");
    let certificate = |file: &Path| Tls { cert_file: file.to_owned(), ..good.clone() };
    let key = |file: &Path| Tls { key_file: file.to_owned(), ..good.clone() };
    let text = fs::read_to_string(&good.cert_file).expect("a certificate");

    assert_error(&certificate(&dir.0.join("none")), &["cert_file", "none", "does not exist"]);
    assert_error(&certificate(&dir.0), &["directory"]);
    assert_error(&certificate(Path::new("")), &["cert_file", "not set"]);
    assert_error(&certificate(&dir.write("empty", "\n")), &["empty"]);
    assert_error(&certificate(&good.key_file), &["no certificate, but PRIVATE KEY", "swapped"]);
    assert_error(&key(&good.cert_file), &["no private key, but CERTIFICATE", "swapped"]);
    assert_error(&key(&other.key_file), &["b-key.pem", "another certificate"]);
    assert_error(&certificate(&dir.write("text", "hello")), &["no line starts with -----BEGIN"]);
    assert_error(&certificate(&dir.write("half", &text[..200])), &["incomplete"]);

    // YAML folds lines, and environment variables often have `\n` in place of line breaks.
    for line_break in ["", " ", "\\n"] {
        let joined = dir.write("joined", text.replace('\n', line_break));
        assert_error(&certificate(&joined), &["joined", "line breaks are missing"]);
    }
}

#[test]
fn files_are_read_however_they_were_saved_and_copied() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let member = authority.member(&dir, "a");
    let [text, key] =
        [&member.cert_file, &member.key_file].map(|file| fs::read_to_string(file).expect("PEM"));
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(bytes).collect()
    };
    type Variant<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let variants: [Variant<'_>; 9] = [
        &|text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        &|text| format!("Certificate:\n    Data:\n{text}").into(),
        &|text| text.replace('\n', "\t\n").into(),
        &|text| text.replace('\n', "\u{a0} \n").into(),
        &|text| text.replace('\n', "\n    ").into(),
        &|text| text.replace('\n', "\n\n").into(),
        &|text| utf16(text, u16::to_le_bytes),
        &|text| utf16(text, u16::to_be_bytes),
        &|text| utf16(&text.replace('\n', "\u{a0}\n"), u16::to_le_bytes),
    ];
    for (n, variant) in variants.iter().enumerate() {
        let [cert_file, key_file] =
            [("cert", &text), ("key", &key)].map(|(name, text)| dir.write(name, variant(text)));
        let copied = Tls { cert_file, key_file, ..member.clone() };
        assert!(Credentials::load(&copied).is_ok(), "variant {n}");
    }

    // `>>` of Windows PowerShell 5 appends UTF-16 to any file, without a byte order mark.
    let other = Authority::new("other").pem;
    for (n, first) in variants.iter().enumerate() {
        let appended = variants.iter().map(|variant| variant(&authority.pem));
        for second in appended.chain([utf16(&authority.pem, u16::to_le_bytes).split_off(2)]) {
            let trusted_ca_file = Some(dir.write("both", [first(&other), second].concat()));
            let files = Files::read(&Tls { trusted_ca_file, ..member.clone() }).expect("they exist");
            let found = files.get("trusted_ca_file").expect("it is set").certificates();
            assert_eq!(found.map(|found| found.len()), Ok(2), "after variant {n}");
        }
    }
}

#[test]
fn expiries_are_those_of_the_chain_and_of_the_ca_that_has_signed_it() {
    let until = |year| move |it: &mut CertificateParams| it.not_after = rcgen::date_time_ymd(year, 1, 1);
    let seconds = |year| rcgen::date_time_ymd(year, 1, 1).unix_timestamp() as u64;
    let (dir, root) = (TempDir::new(), Authority::with("ca", until(2090)));
    let intermediate = root.authority("intermediate", until(2070));
    let (mut settings, client) =
        (intermediate.member_with(&dir, "a", until(2080)), root.member_with(&dir, "b", until(2060)));
    dir.write("a.pem", fs::read_to_string(&settings.cert_file).expect("PEM") + &intermediate.pem);
    // CAs of the same name, as in a rotation.
    let [former, next] = [2001, 2099].map(|year| Authority::with("ca", until(year)).pem);
    dir.write("a-ca.pem", [former, root.pem, next].concat());
    (settings.client_cert_file, settings.client_key_file) = (Some(client.cert_file), Some(client.key_file));
    let expected = [("cert_file", 2070), ("client_cert_file", 2060), ("trusted_ca_file", 2090)];
    assert_eq!(load(&settings).expiries(), expected.map(|(setting, year)| (setting, seconds(year))));
}

#[test]
fn contradicting_settings_are_explained() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let good = authority.member(&dir, "a");
    let name = vec!["x".to_owned()];
    let with = |edit: &dyn Fn(&mut Tls)| {
        let mut settings = good.clone();
        edit(&mut settings);
        settings
    };
    assert_error(&with(&|tls| tls.client_cert_file = Some("x".into())), &["client_key_file", "set both"]);
    assert_error(&with(&|tls| tls.client_key_file = Some("x".into())), &["client_cert_file", "set both"]);
    let both = with(&|tls| (tls.allowed_cn, tls.allowed_hostname) = (name.clone(), name.clone()));
    assert_error(&both, &["allowed_cn", "not together with `allowed_hostname`"]);
    let unchecked = with(&|tls| (tls.allowed_cn, tls.trusted_ca_file) = (name.clone(), None));
    assert_error(&unchecked, &["allowed_cn", "set `trusted_ca_file`"]);
    assert_error(&with(&|tls| tls.allowed_hostname = vec!["a:1".into()]), &["allowed_hostname", "`a:1`"]);
    let suite = with(&|tls| tls.cipher_suites = vec!["TLS_RSA_WITH_RC4_128_SHA".into()]);
    assert_error(&suite, &["TLS_RSA_WITH_RC4_128_SHA", "TLS_AES_128_GCM_SHA256, TLS_"]);
    let old = with(&|tls| {
        tls.min_version = TlsVersion::V1_3;
        tls.cipher_suites = vec!["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".into()];
    });
    assert_error(&old, &["cipher_suites", "min_version"]);
}

#[test]
fn a_response_in_plain_http_is_recognised() {
    let (dir, authority) = (TempDir::new(), Authority::new("ca"));
    let loaded = load(&authority.member(&dir, "a"));
    let name = loaded.server_name("localhost").expect("a name");
    let mut client = ClientConnection::new(loaded.client(), name).expect("a connection");
    client.read_tls(&mut b"HTTP/1.1 400 Bad Request\r\n\r\n".as_slice()).expect("read");
    assert_eq!(
        client.process_new_packets().map(drop).map_err(|error| explain(error, Vocabulary::LIBRARY)),
        Err(TlsError::PlainText)
    );
}

/// Certificates as users make them.
mod openssl {
    use super::*;

    /// None if it is not installed.
    fn dir() -> Option<TempDir> {
        let is_installed = Command::new("openssl").arg("version").output().is_ok();
        if !is_installed {
            skip::skip(skip::Need::Openssl, "openssl is not installed");
        }
        is_installed.then(TempDir::new)
    }

    #[test]
    fn one_that_signs_itself_can_be_trusted() {
        let Some(dir) = dir() else { return };
        dir.run("openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=x -addext subjectAltName=DNS:localhost");
        let [cert, key] = ["cert", "key"].map(|name| dir.0.join(name));
        let member = Tls::new(&cert, &key, &cert);
        assert_passes(&member, &member);
        let foreign = Authority::new("ca").member(&dir, "a");
        assert_refused(connect(&foreign, &member), &["`CN=x` is self-signed"], "trust the authority");
    }

    /// Such a certificate is marked as that of an authority.
    #[test]
    fn one_of_another_can_be_trusted() {
        let Some(dir) = dir() else { return };
        dir.run(
            "for name in ca other; do openssl req -x509 -newkey rsa:2048 -nodes -keyout $name-key -out $name -subj /CN=ca; done
            openssl req -x509 -CA ca -CAkey ca-key -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=x -addext subjectAltName=DNS:localhost",
        );
        let member = |authority| Tls::new(dir.0.join("cert"), dir.0.join("key"), dir.0.join(authority));
        assert_passes(&member("ca"), &member("ca"));
        assert_refused(
            connect(&member("other"), &member("ca")),
            &["`CN=x` is signed by `CN=ca`"],
            "trust the authority",
        );
    }

    #[test]
    fn keys_in_other_formats_are_explained() {
        let Some(dir) = dir() else { return };
        let good = Authority::new("ca").member(&dir, "a");
        dir.run(
            "openssl pkey -in a-key.pem -outform der -out der
            openssl ec -in a-key.pem -out sec1
            openssl pkcs8 -topk8 -in a-key.pem -passout pass:x -out encrypted
            openssl ec -in a-key.pem -aes128 -passout pass:x -out old-encrypted
            openssl pkcs12 -export -inkey a-key.pem -in a.pem -passout pass:x -out p12
            openssl x509 -in a.pem -outform der -out cert-der
            openssl req -new -key a-key.pem -subj /CN=x -out request",
        );
        let key = |file: &str| Tls { key_file: dir.0.join(file), ..good.clone() };
        load(&key("sec1"));
        assert_error(&key("der"), &["DER", "openssl pkey -inform der"]);
        assert_error(&key("encrypted"), &["encrypted", "openssl pkey -in"]);
        assert_error(&key("old-encrypted"), &["encrypted", "openssl pkey -in"]);
        assert_error(&key("p12"), &["PKCS #12", "openssl pkcs12 -nodes"]);
        let certificate = |file: &str| Tls { cert_file: dir.0.join(file), ..good.clone() };
        assert_error(&certificate("cert-der"), &["DER", "openssl x509 -inform der"]);
        assert_error(&certificate("request"), &["request", "sign it"]);
    }

    /// etcd makes keys of this kind.
    #[test]
    fn p521_keys_need_aws_lc() {
        let Some(dir) = dir() else { return };
        dir.run(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -keyout key.pem -out cert.pem -subj /O=etcd",
        );
        let member = Tls::self_signed(&dir.0, ["localhost"]).expect("files that are there");
        if cfg!(feature = "tls") {
            assert_passes(&member, &member);
        } else {
            assert_error(&member, &["key.pem", "P-521 (with the feature `tls`)"]);
        }
    }
}

mod self_signed {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn files_are_made_once() {
        let dir = TempDir::new();
        let make = || Tls::self_signed(dir.0.join("new"), ["localhost", "10.0.0.1"]);
        let member = make().expect("files");
        assert_passes(&member, &member);
        let mode = fs::metadata(&member.key_file).expect("a key").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let before = fs::read(&member.cert_file).expect("a certificate");
        assert_eq!(make().expect("the same files").cert_file, member.cert_file);
        assert_eq!(fs::read(&member.cert_file).expect("a certificate"), before);
        fs::remove_file(&member.cert_file).expect("removed");
        let error = make().expect_err("a key alone").to_string();
        assert!(error.contains("cert.pem") && error.contains("missing"), "{error}");
    }
}

const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const OTHER_SECRET: &str = "fedcba9876543210fedcba9876543210fedcba9876543210fedcba9876543210";

#[test]
fn a_secret_needs_no_name_and_is_the_same_however_its_file_was_written() {
    let dir = TempDir::new();
    let utf16 = Vec::from_iter(format!("\u{feff}{SECRET}\r\n").encode_utf16().flat_map(u16::to_le_bytes));
    for contents in [format!("{SECRET}\n").into_bytes(), format!("\n {SECRET} \r\n\r\n").into_bytes(), utf16]
    {
        let (client, server) =
            (Tls::from_secret_file(dir.write("secret", contents)), Tls::from_secret(SECRET));
        for host in ["10.1.2.3", "no such host"] {
            assert_eq!(connect_to(host, &load(&client), &load(&server)), (Ok(()), Ok(())));
        }
        assert!(load(&client).expiries().is_empty());
    }
}

#[test]
fn a_wrong_secret_is_named_at_both_ends() {
    for client in [OTHER_SECRET.to_owned(), format!("{OTHER_SECRET}\n{SECRET}")] {
        let (of_client, of_server) = connect(&Tls::from_secret(client), &Tls::from_secret(SECRET));
        for error in [of_client, of_server].map(|outcome| outcome.expect_err("it is refused").to_string()) {
            assert!(error.contains("secret: all members and clients need the same one"), "{error}");
        }
    }
}

#[test]
fn the_certificate_of_a_secret_is_useless_without_its_key() {
    let (member, stranger) =
        (load(&Tls::from_secret(SECRET)), load(&Tls::from_secret(format!("{OTHER_SECRET}\n{SECRET}"))));
    let own = |of: &Credentials| of.client().client_auth_cert_resolver.resolve(&[], &[]).expect("it has one");
    let copied = rustls::sign::CertifiedKey::new(own(&member).cert.clone(), own(&stranger).key.clone());
    let mut config = rustls::ClientConfig::clone(&stranger.client());
    config.client_auth_cert_resolver = std::sync::Arc::new(rustls::sign::SingleCertAndKey::from(copied));
    let name = member.server_name("localhost").expect("a name");
    let client = ClientConnection::new(config.into(), name).expect("a connection");
    let server = ServerConnection::new(member.server()).expect("a connection");
    let (_, of_server) = shake_hands(client, server, [Vocabulary::LIBRARY; 2]);
    assert!(matches!(of_server, Err(TlsError::Certificate(_))), "{of_server:?}");
}

#[test]
fn any_text_but_64_hexadecimal_digits_is_refused_and_none_is_printed() {
    for (secret, problem) in [
        ("\n".to_owned(), "empty"),
        ("hunter2".to_owned(), "2 digits and 5 other characters"),
        (SECRET[..32].to_owned(), "32 digits"),
        (SECRET.repeat(2), "128 digits"),
        (format!("{}\n{}", &SECRET[..60], &SECRET[60..]), "first line has 60 digits"),
        (format!("{SECRET}\nhunter2"), "second line"),
        (format!("{SECRET}\n").repeat(3), "3 lines"),
        (format!("\"{SECRET}\""), "64 digits and 2 other characters"),
        (format!("# The secret of the production cluster.\n{SECRET}"), "first line"),
        ("${RAFTRING_CLUSTER_SECRET_FROM_THE_VAULT}".to_owned(), "64 hexadecimal digits"),
        ("CHANGE_ME_BEFORE_GOING_TO_PRODUCTION".to_owned(), "64 hexadecimal digits"),
        ("/run/secrets/Raftring/cluster-secret".to_owned(), "64 hexadecimal digits"),
        ("/q7Vn2+Xk0/Lw9sRb4TzYc1mHd8uEa5JfGp3oNi6WxA=".to_owned(), "64 hexadecimal digits"),
    ] {
        assert_error(&Tls::from_secret(secret), &["secret: ", problem, "openssl rand -hex 32"]);
    }
    assert_eq!(Tls::from_secret(SECRET.to_uppercase()).validate(), Ok(()));
    let mistaken = Tls::from_secret_file(format!("{SECRET}.key"));
    let error = mistaken.validate().expect_err("it is no file");
    assert!(!format!("{error} {error:?} {mistaken:?} {:?}", Tls::from_secret(SECRET)).contains("0123"));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/net/tls/secret.rs");
    assert_error(&Tls::from_secret_file(format!("{path}.d/not/mounted")), &["not/mounted"]);
    assert_error(
        &Tls { insecure: true, ..Tls::from_secret(SECRET) },
        &["insecure: not together with a secret"],
    );
}

#[test]
fn certificates_in_memory_are_checked_like_files() {
    let (dir, authority) = (TempDir::new(), Authority::new("authority"));
    let of_files = authority.member(&dir, "member");
    let [certificate, key] =
        [&of_files.cert_file, &of_files.key_file].map(|file| fs::read(file).expect("it exists"));
    let in_memory = Tls::from_pem(&certificate, &key, &authority.pem);
    assert_passes(&in_memory, &of_files);
    assert_passes(&of_files, &in_memory);
    let mut stranger = Authority::new("other").member(&dir, "stranger");
    stranger.trusted_ca_file.clone_from(&of_files.trusted_ca_file);
    assert!(matches!(connect(&stranger, &in_memory).1, Err(TlsError::Certificate(_))));
    assert_error(
        &Tls::from_pem(&key, &certificate, &authority.pem),
        &["certificate: no certificate", "swapped"],
    );
    assert!(!format!("{in_memory:?}").contains("45, 45"));
}
