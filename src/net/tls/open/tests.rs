use std::io::Read;
use std::sync::{Mutex, OnceLock};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rustls::client::UnbufferedClientConnection;
use rustls::crypto::cipher::{AeadKey, Iv, OutboundChunks};
use rustls::crypto::tls13::{HkdfExpander, OkmBlock, expand};
use rustls::server::{ServerConfig, UnbufferedServerConnection};
use rustls::{KeyLog, SupportedCipherSuite};

use super::*;
use crate::buf::Chain;
use crate::net::tls::handshake::{Handshake, Side};
use crate::net::tls::seal::Sealer;
use crate::net::tls::{Credentials, Halves};
use crate::tls::{Tls, TlsVersion};

fn credentials(min_version: TlsVersion, cipher_suites: &[&str]) -> Credentials {
    static FILES: OnceLock<Tls> = OnceLock::new();
    let make = || {
        let folder = std::env::temp_dir().join(format!("raftring-records-{}", std::process::id()));
        Tls::self_signed(folder, ["localhost"]).expect("a certificate")
    };
    let mut tls = FILES.get_or_init(make).clone();
    tls.min_version = min_version;
    tls.cipher_suites = cipher_suites.iter().map(|&name| name.to_owned()).collect();
    Credentials::load(&tls).expect("valid files")
}

/// The client and the server of a connection.
fn connected(credentials: &Credentials) -> (Halves, Halves) {
    let name = credentials.server_name("localhost").expect("a name");
    let client = UnbufferedClientConnection::new(credentials.client(), name).expect("a client");
    let server = UnbufferedServerConnection::new(credentials.server()).expect("a server");
    let [mut client, mut server] =
        [Side::Client(client), Side::Server(server)].map(|side| Handshake::new(side, Vocabulary::LIBRARY));
    let (mut to_client, mut are_complete) = (Vec::new(), [false; 2]);
    while are_complete != [true; 2] {
        let (to_server, of_client) = client.handle_bytes(&to_client);
        let (sent, of_server) = server.handle_bytes(&to_server);
        to_client = sent;
        are_complete = [of_client, of_server].map(|result| result.expect("valid messages"));
    }
    let finish = |handshake: Handshake| handshake.finish(&Pool::new()).expect("it is complete").0;
    (finish(client), finish(server))
}

fn chain(pieces: &[Vec<u8>]) -> Chain {
    let mut chain = Chain::default();
    pieces.iter().for_each(|piece| chain.push_payload(piece.clone().into()));
    chain
}

/// Gives the opener `bytes` as reads of these sizes bring them, and returns what it decrypts.
fn open(opener: &mut Opener, mut bytes: &[u8], sizes: &[usize]) -> io::Result<Vec<u8>> {
    let (mut plain, mut sizes) = (Vec::new(), sizes.iter().cycle());
    loop {
        let mut room = vec![0; *sizes.next().expect("it repeats")];
        let len = room.len() as u64;
        let receive = |free: &mut [u8]| match bytes {
            [] => Err(io::ErrorKind::WouldBlock.into()),
            _ => bytes.by_ref().take(len).read(free),
        };
        match opener.receive(&mut room, false, receive) {
            Ok(0) => return Ok(plain),
            Ok(count) => plain.extend_from_slice(&room[..count]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(plain),
            Err(error) => return Err(error),
        }
    }
}

fn is_end<T>(result: &io::Result<T>, expected: &str) -> bool {
    result.as_ref().is_err_and(|error| error.to_string().contains(expected))
}

/// Up to 20,000 bytes from one random number, because a strategy for each byte takes much longer than TLS.
fn piece() -> impl Strategy<Value = Vec<u8>> {
    let byte = |at: u64| (at.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8;
    (1_u64..20_000, 0_u64..1 << 32).prop_map(move |(len, first)| (first..first + len).map(byte).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn chains_arrive_whole_however_they_are_split_and_whenever_keys_change(
        chains in vec(vec(piece(), 1..4), 1..8),
        sizes in vec(1_usize..40_000, 1..5),
        records_max in 3_u64..9,
        is_asked in any::<bool>(),
    ) {
        let (mut client, mut server) = connected(&credentials(TlsVersion::V1_3, &[]));
        client.sealer.change_keys_after(records_max);
        for pieces in &chains {
            if is_asked {
                client.opener.keys.request_update();
            }
            let (plain, mut sealed) = (chain(pieces), Chain::default());
            client.sealer.seal(&plain, &mut sealed).expect("sealed");
            let opened = open(&mut server.opener, &sealed.to_vec(), &sizes).expect("opened");
            prop_assert!(opened == plain.to_vec());
        }
    }

    #[test]
    fn a_changed_byte_ends_the_connection_and_nothing_behind_it_arrives(
        at in prop_oneof![0_usize..8, 0_usize..40_000],
        sizes in vec(1_usize..40_000, 1..5),
    ) {
        let (mut client, mut server) = connected(&credentials(TlsVersion::V1_2, &[]));
        let (plain, mut sealed) = (chain(&[vec![7; 39_000]]), Chain::default());
        client.sealer.seal(&plain, &mut sealed).expect("sealed");
        let mut bytes = sealed.to_vec();
        let (at, mut record_at) = (at % bytes.len(), 0);
        while let Some(len) = record_len(&bytes[record_at..]).filter(|len| record_at + len <= at) {
            record_at += len;
        }
        // rustls reads neither the type nor the version in front of a record: both are constants in TLS 1.3.
        let is_read = at - record_at >= 3;
        bytes[at] ^= 1;
        // A changed length can make a record longer than what arrives.
        if let Ok(opened) = open(&mut server.opener, &bytes, &sizes) {
            prop_assert!(opened.iter().all(|&byte| byte == 7));
            prop_assert!(opened.len() <= at || !is_read && opened.len() == 39_000);
        }
    }

    #[test]
    fn no_bytes_make_the_opener_panic(bytes in vec(any::<u8>(), 0..600), sizes in vec(1_usize..700, 1..4)) {
        let (_, mut server) = connected(&credentials(TlsVersion::V1_2, &[]));
        let _ = open(&mut server.opener, &bytes, &sizes);
    }
}

#[test]
fn an_older_connection_ends_before_its_key_is_used_up() {
    let (mut client, mut server) =
        connected(&credentials(TlsVersion::V1_2, &["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]));
    client.sealer.change_keys_after(3);
    let plain = chain(&[vec![1; 100]]);
    let mut seal = || {
        let mut sealed = Chain::default();
        client.sealer.seal(&plain, &mut sealed).map(|()| sealed.to_vec())
    };
    let first = seal().expect("sealed");
    assert_eq!(open(&mut server.opener, &first, &[50]).expect("opened"), [1; 100]);
    assert!((0..3).any(|_| seal().is_err()));
}

#[test]
fn a_closed_connection_ends_and_an_alert_says_why() {
    let (mut client, mut server) = connected(&credentials(TlsVersion::V1_3, &[]));
    let mut sealed = Chain::default();
    client.sealer.seal(&chain(&[vec![1; 10]]), &mut sealed).expect("sealed");
    client.sealer.close(&mut sealed);
    assert_eq!(open(&mut server.opener, &sealed.to_vec(), &[4]).expect("opened"), [1; 10]);
    assert_eq!(open(&mut server.opener, &[], &[1]).expect("the end").len(), 0);
    let mut sealed = Chain::default();
    server.sealer.alert(48, &mut sealed);
    let ended = open(&mut client.opener, &sealed.to_vec(), &[4]);
    assert!(is_end(&ended, "trusted_ca_file"), "{ended:?}");
}

#[test]
fn data_that_was_looked_at_is_still_there() {
    let (mut client, mut server) = connected(&credentials(TlsVersion::V1_3, &[]));
    let mut sealed = Chain::default();
    client.sealer.seal(&chain(&[vec![1; 10]]), &mut sealed).expect("sealed");
    let received = sealed.to_vec();
    let mut received = received.as_slice();
    for is_peek in [true, true, false] {
        let mut room = [0; 20];
        let count = server.opener.receive(&mut room, is_peek, |free| received.read(free)).expect("data");
        assert_eq!(room[..count], [1; 10]);
    }
}

#[test]
fn an_alert_that_was_looked_at_is_returned_again() {
    let (mut client, mut server) = connected(&credentials(TlsVersion::V1_3, &[]));
    let mut sealed = Chain::default();
    server.sealer.alert(48, &mut sealed);
    let received = sealed.to_vec();
    let mut received = received.as_slice();
    for is_peek in [true, true, false] {
        let ended = client.opener.receive(&mut [0; 20], is_peek, |free| received.read(free));
        assert!(is_end(&ended, "trusted_ca_file"), "{ended:?}");
    }
}

/// The secret of what a server sends after its part of the handshake.
#[derive(Debug, Default)]
struct ServerSecret(Mutex<Vec<u8>>);

impl KeyLog for ServerSecret {
    fn log(&self, label: &str, _: &[u8], secret: &[u8]) {
        if label == "SERVER_TRAFFIC_SECRET_0" {
            *self.0.lock().expect("no panic") = secret.to_vec();
        }
    }
}

impl ServerSecret {
    /// RFC 8446, section 7.3, for `TLS_AES_256_GCM_SHA384`.
    fn keys(&self, suite: SupportedCipherSuite) -> ConnectionTrafficSecrets {
        let suite = suite.tls13().expect("a suite of TLS 1.3");
        let secret = OkmBlock::new(&self.0.lock().expect("no panic"));
        let expander: &dyn HkdfExpander = &*suite.hkdf_provider.expander_for_okm(&secret);
        let key: [u8; 32] = expand(expander, &[&[0, 32, 9], b"tls13 key", &[0]]);
        let iv: [u8; 12] = expand(expander, &[&[0, 12, 8], b"tls13 iv", &[0]]);
        ConnectionTrafficSecrets::Aes256Gcm { key: AeadKey::from(key), iv: Iv::from(iv) }
    }
}

/// A server that asks for no certificate may send its ticket before it has the client's last message, as Go's does.
#[test]
fn a_ticket_may_begin_in_the_last_read_of_the_handshake() {
    let credentials = credentials(TlsVersion::V1_3, &["TLS_AES_256_GCM_SHA384"]);
    let secret = Arc::new(ServerSecret::default());
    let mut config = ServerConfig::clone(&credentials.server());
    config.key_log = secret.clone();
    let suite = config.crypto_provider().cipher_suites[0];
    let server = UnbufferedServerConnection::new(Arc::new(config)).expect("a server");
    let name = credentials.server_name("localhost").expect("a name");
    let client = UnbufferedClientConnection::new(credentials.client(), name).expect("a client");
    let [mut client, mut server] =
        [Side::Client(client), Side::Server(server)].map(|side| Handshake::new(side, Vocabulary::LIBRARY));
    let (hello, _) = client.handle_bytes(&[]);
    let (flight, _) = server.handle_bytes(&hello);

    let keys = Arc::new(Keys::new(suite, Box::new(|_| unreachable!("no key is changed"))));
    let mut sealer = Sealer::new(keys, (0, secret.keys(suite)));
    let mut seal = |typ, contents: &[u8]| {
        let mut sealed = Chain::default();
        sealer.push(&mut sealed, typ, OutboundChunks::Single(contents)).expect("sealed");
        sealed.to_vec()
    };
    // Lifetime, age, nonce, ticket, extensions.
    let body = [&[0, 0, 0, 60, 0, 0, 0, 0, 1, 0, 0, 180][..], &[7; 180], &[0, 0]].concat();
    let ticket = [&[NEW_SESSION_TICKET, 0, 0, body.len() as u8], &body[..]].concat();
    let begun = [flight, seal(ContentType::Handshake, &ticket[..50])].concat();
    let (finished, is_complete) = client.handle_bytes(&begun);
    assert!(!finished.is_empty() && is_complete == Ok(true), "{is_complete:?}");
    let rest =
        [seal(ContentType::Handshake, &ticket[50..]), seal(ContentType::ApplicationData, b"data")].concat();
    let (mut halves, _) = client.finish(&Pool::new()).expect("it is complete");
    assert_eq!(open(&mut halves.opener, &rest, &[10]).expect("opened"), b"data");
}

#[test]
fn a_key_update_may_arrive_with_the_last_message_of_the_handshake() {
    let credentials = credentials(TlsVersion::V1_3, &[]);
    let name = credentials.server_name("localhost").expect("a name");
    let mut client = rustls::ClientConnection::new(credentials.client(), name).expect("a client");
    let server = UnbufferedServerConnection::new(credentials.server()).expect("a server");
    let mut server = Handshake::new(Side::Server(server), Vocabulary::LIBRARY);
    let take_output = |client: &mut rustls::ClientConnection| {
        let mut bytes = Vec::new();
        while client.write_tls(&mut bytes).expect("room") > 0 {}
        bytes
    };
    let receive = |client: &mut rustls::ClientConnection, mut bytes: &[u8]| {
        while !bytes.is_empty() {
            client.read_tls(&mut bytes).expect("room");
            client.process_new_packets().expect("valid records");
        }
    };
    let (flight, _) = server.handle_bytes(&take_output(&mut client));
    receive(&mut client, &flight);
    client.refresh_traffic_keys().expect("the handshake is complete");
    io::Write::write_all(&mut client.writer(), b"ping").expect("room");
    let (rest, is_complete) = server.handle_bytes(&take_output(&mut client));
    assert_eq!(is_complete, Ok(true));

    let (mut server, _) = server.finish(&Pool::new()).expect("it is complete");
    assert_eq!(open(&mut server.opener, &[], &[100]).expect("it decrypts"), b"ping");
    let mut sealed = Chain::default();
    server.sealer.seal(&chain(&[b"pong".into()]), &mut sealed).expect("it encrypts");
    receive(&mut client, &[rest, sealed.to_vec()].concat());
    let mut answer = [0; 4];
    client.reader().read_exact(&mut answer).expect("it has arrived");
    assert_eq!(&answer, b"pong");
}
