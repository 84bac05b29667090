//! What a certificate with `OU=raftring-read-only` allows.

use std::fs;
use std::time::Duration;

use raftring_member::raftring::{Cores, CoresConfig, GetOptions, Tls, get, post};
use raftring_member::{Config, Member};
use raftring_testkit::{PATIENCE, wait_until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, Issuer, KeyPair};

use crate::fixtures::{Site, has};
use crate::sharded::Part;

/// Each certificate is marked as a CA, as `openssl req -x509` does by default.
fn params(site: &Site, name: &str) -> CertificateParams {
    let mut params = CertificateParams::new([site.host.clone(), "127.0.0.1".to_owned()]).expect("addresses");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    if name == "reader" {
        params.distinguished_name.push(DnType::OrganizationalUnitName, "raftring-read-only");
    }
    params
}

/// Writes the files of a certificate, which `chain` follows.
fn issue(
    site: &Site,
    name: &str,
    params: CertificateParams,
    issuer: &Issuer<'_, KeyPair>,
    chain: &str,
) -> CertifiedIssuer<'static, KeyPair> {
    let issued = CertifiedIssuer::signed_by(params, KeyPair::generate().expect("a key"), issuer)
        .expect("a certificate");
    fs::write(site.path(&format!("{name}.crt")), issued.pem() + chain).expect("a file");
    fs::write(site.path(&format!("{name}.key")), issued.key().serialize_pem()).expect("a file");
    issued
}

fn tls(site: &Site, name: &str) -> Tls {
    Tls::new(site.path(&format!("{name}.crt")), site.path(&format!("{name}.key")), site.path("ca"))
}

#[test]
#[ignore = "long"]
fn it_can_look_and_can_neither_change_nor_copy_nor_act_as_a_member() {
    let mut site = Site::new();
    let authority =
        CertifiedIssuer::self_signed(params(&site, "ca"), KeyPair::generate().expect("a key")).expect("a CA");
    fs::write(site.path("ca"), authority.pem()).expect("a file");
    issue(&site, "admin", params(&site, "admin"), &authority, "");
    let reader = issue(&site, "reader", params(&site, "reader"), &authority, "");
    let mut unmarked = params(&site, "unmarked");
    unmarked.is_ca = IsCa::NoCa;
    issue(&site, "unmarked", unmarked, &reader, &reader.pem());

    let config_of = |at: usize, name| {
        let url = site.url(at).replace("http", "https");
        let mut config = Config::new("shop", &url, [&url]);
        config.tls = Some(tls(&site, name));
        config.election_timeout = Duration::from_millis(200);
        (config, url)
    };
    let (config, url) = config_of(0, "admin");
    let _member = site.open("admin", config);
    let refused =
        Member::open(site.path("reader"), config_of(1, "reader").0, Part(Vec::new(), Default::default()));
    let refused = refused.expect_err("it is no member's");
    has(&refused.to_string(), "OU=raftring-read-only");
    assert_eq!(refused.exit_code(), 78);
    site.set("RAFTRING_ENDPOINTS", &url);
    site.set("RAFTRING_CACERT", "ca");
    let with = |name: &str, command: &str| format!("{command} --cert {name}.crt --key {name}.key");

    site.expect(0, &with("admin", "allow a:1"));
    for command in ["wait --ready", "report page.html"] {
        site.expect(0, &with("reader", command));
    }
    wait_until("the history names the certificate", || {
        site.expect(0, &with("reader", "events")).contains("with the certificate \"admin\"")
    });
    for command in ["allow b:1", "backup file", "snapshot"] {
        has(&site.expect(6, &with("reader", command)), "read-only");
    }
    has(&site.expect(6, &with("unmarked", "allow b:1")), "refuses the certificate");

    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let mut options = GetOptions::within(PATIENCE);
    options.tls = Some(tls(&site, "reader"));
    let status_of = |path| get(&cores, &options, &url, path).expect("a response").status;
    assert_eq!(["/metrics", "/status"].map(status_of), [200; 2]);
    assert_eq!(["/raft/stream/message/1", "/raft/probing", "/operations/a/bytes"].map(status_of), [403; 3]);
    for path in ["/raft", "/raft/snapshot", "/member"] {
        assert_eq!(post(&cores, &options, &url, path, b"").expect("a response").status, 403, "{path}");
    }
}
