//! The certificate of a member that connects must be valid for its address.

use std::path::PathBuf;

use crate::common::tls::Authority;
use crate::common::{Member, Pair};
use raftring::{Config, Cores, CoresConfig, Event, Tls};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};

/// A directory that is removed at the end of a test.
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Members that present a certificate for `client` when they connect.
fn settings(client: &str) -> (Folder, Tls) {
    let folder = std::env::temp_dir().join(format!("raftring-addresses-{}-{client}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a directory");
    let authority = Authority::new();
    let write = |name: &str, text: &str| {
        std::fs::write(folder.join(name), text).expect("written");
        folder.join(name)
    };
    let certify = |name: &str, host| {
        let (certificate, key) = authority.certify(&[host]);
        (write(name, &certificate), write(&format!("{name}-key"), &key))
    };
    let (certificate, key) = certify("server", "127.0.0.1");
    let mut tls = Tls::new(certificate, key, write("ca", &authority.pem));
    let (certificate, key) = certify("client", client);
    (tls.client_cert_file, tls.client_key_file) = (Some(certificate), Some(key));
    (Folder(folder), tls)
}

fn secure(tls: &Tls) -> impl Fn(&mut Config) {
    |config| {
        config.listen_tls = true;
        config.tls = Some(tls.clone());
    }
}

/// `/etc/hosts` has this name.
#[test]
fn host_names_are_looked_up() {
    if !std::fs::read_to_string("/etc/hosts").is_ok_and(|hosts| hosts.contains("localhost")) {
        return skip(Need::Localhost, "/etc/hosts does not name localhost");
    }
    let (_folder, tls) = settings("localhost");
    Pair::start_with(secure(&tls));
}

#[test]
fn other_addresses_are_refused() {
    let (_folder, mut tls) = settings("10.9.9.9");
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    let [one, two] = [1, 2].map(|id| Member::start(id, &cores, address, secure(&tls)));
    one.add(&two);
    wait_until("the address is refused", || {
        let events = two.application.events.lock().expect("no panic");
        events.iter().any(|event| match event {
            Event::TlsFailed { error, .. } => {
                error.to_string().contains("10.9.9.9, but the member connects from 127")
            }
            _ => false,
        })
    });
    for member in [one, two] {
        let _ = member.transport().stop().wait(PATIENCE);
    }
    tls.skip_client_san_verification = true;
    Pair::start_with(secure(&tls));
}
