//! With TLS only a process with a certificate joins.

use std::fs;
use std::sync::Arc;
use std::sync::mpsc::channel;

use raftring_member::Config;
use raftring_member::raftring::{Cores, CoresConfig, Event, GetOptions, Tls, get};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::cluster::{LONG, Site, together, words};

/// A new authority, and a certificate of it for this site.
fn certificate(site: &Site, name: &str) -> Tls {
    let key = || KeyPair::generate().expect("a key");
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, name);
    let (authority, key) = (CertifiedIssuer::self_signed(authority, key()).expect("an authority"), key());
    let hosts = CertificateParams::new([site.host.clone(), "127.0.0.1".to_owned()]).expect("addresses");
    let certificate = hosts.signed_by(&key, &authority).expect("a certificate");
    let file = |kind: &str, text: String| {
        let path = site.root.path().join(format!("{name}.{kind}"));
        fs::write(&path, text).map(|()| path).expect("a file")
    };
    Tls::new(file("pem", certificate.pem()), file("key", key.serialize_pem()), file("ca", authority.pem()))
}

#[test]
fn members_with_certificates_form_a_cluster_that_others_cannot_ask() {
    let site = Site::new(2);
    let (tls, cores) = (certificate(&site, "ours"), Cores::start(&CoresConfig::unpinned(1)).expect("cores"));
    let (url, (failed, failures)) = (|at| site.url(at).replace("http", "https"), channel());
    let [one, two] = together(|at| {
        let (mut config, failed) = (Config::new("words", url(at), [url(0), url(1)]), failed.clone());
        (config.tls, config.cores, config.timeout) = (Some(tls.clone()), Some(cores.clone()), LONG);
        config.observer = Arc::new(move |event: &Event| {
            if matches!(event, Event::TlsFailed { .. }) {
                let _ = failed.send(());
            }
        });
        site.try_open(at, config).expect("a member")
    });
    assert_eq!(two.write("secret").wait(), Ok(1));
    assert_eq!(words(&one), ["secret"]);

    // A member that joins asks for this path.
    let ask = |url: &str, tls| {
        let mut options = GetOptions::within(LONG);
        options.tls = tls;
        get(&cores, &options, url, "/member").is_ok_and(|reply| reply.status == 200)
    };
    let mut foreign = certificate(&site, "theirs");
    foreign.trusted_ca_file = tls.trusted_ca_file.clone();
    assert!(ask(&url(0), Some(tls)));
    assert!(!ask(&url(0), Some(foreign)) && !ask(&site.url(0), None));
    failures.recv_timeout(LONG).expect("the observer gets the transport's events");
}
