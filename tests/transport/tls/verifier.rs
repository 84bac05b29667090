//! With a verifier, the certificate of one member speaks for no other.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;

use prost::Message as _;
use raftring::raftpb::{Message, MessageType};
use raftring::{
    CertifiedMember, Config, Cores, CoresConfig, Event, Implausible, MemberId, RejectReason, Tls,
    VerifyMember,
};
use raftring_testkit::{PATIENCE, wait_until};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::common::client::Request;
use crate::common::tls::secure;
use crate::common::{Application, Member};
use crate::snapshot::fixtures::snapshot;
use crate::snapshot::receive::body;

/// Takes every certificate for that of member 3.
#[derive(Debug)]
struct OnlyThree;

impl VerifyMember for OnlyThree {
    fn verify(&self, member: &CertifiedMember<'_>) -> Result<(), String> {
        let is_own = member.id.is_none_or(|id| id == MemberId(3));
        if is_own { Ok(()) } else { Err("the certificate is that of member 3".to_owned()) }
    }
}

fn one_and_three(cores: &Cores) -> [Member; 2] {
    let address = "127.0.0.1:0".parse().expect("an address");
    let one = Member::start(1, cores, address, |config| {
        secure(config);
        config.links = true;
        config.tls.as_mut().expect("it is secure").verifier = Some(Arc::new(OnlyThree));
    });
    let three = Member::start(3, cores, address, |config| {
        secure(config);
        config.links = true;
    });
    [one, three]
}

fn message(kind: MessageType, from: u64, to: u64) -> Message {
    Message { r#type: Some(kind as i32), from: Some(from), to: Some(to), ..Message::default() }
}

fn is_forgery(event: &Event) -> bool {
    matches!(event, Event::Rejected { reason: RejectReason::Implausible(Implausible::From), .. })
}

fn provider() -> CryptoProvider {
    #[cfg(feature = "tls")]
    return rustls::crypto::aws_lc_rs::default_provider();
    #[cfg(not(feature = "tls"))]
    #[allow(deprecated, reason = "rustls marks it because it has no post-quantum algorithms")]
    return rustls::crypto::ring::default_provider();
}

/// Posts a body as no transport would, and returns the status line.
fn post(member: &Member, tls: &Tls, request: Request, body: &[u8]) -> String {
    let mut roots = RootCertStore::empty();
    let authority = tls.trusted_ca_file.as_ref().expect("there is a CA");
    roots.add(CertificateDer::from_pem_file(authority).expect("it is valid")).expect("it is a CA");
    let chain = vec![CertificateDer::from_pem_file(&tls.cert_file).expect("it is valid")];
    let key = PrivateKeyDer::from_pem_file(&tls.key_file).expect("it is valid");
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("the provider has them");
    let settings = builder.with_root_certificates(roots).with_client_auth_cert(chain, key);
    let host = "127.0.0.1".try_into().expect("it is an address");
    let client = ClientConnection::new(Arc::new(settings.expect("they match")), host).expect("it starts");
    let socket = TcpStream::connect(member.url().trim_start_matches("https://")).expect("it listens");
    let mut stream = StreamOwned::new(client, socket);
    stream.write_all(&request.body(body)).expect("it is read");
    let mut status = String::new();
    BufReader::new(stream).read_line(&mut status).expect("a response");
    status
}

#[test]
fn a_post_and_a_snapshot_need_the_certificate_of_their_sender() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let [one, _] = one_and_three(&cores);
    let mut config = Config::new(3, 1);
    secure(&mut config);
    let tls = config.tls.expect("it is secure");
    let vote = message(MessageType::MsgVoteResp, 2, 1).encode_to_vec();
    for (path, body) in [("/raft", vote), ("/raft/snapshot", body(&snapshot(2, 1, 5), b"DB"))] {
        for claimed in ["3", ""] {
            let mut request = Request::post().header("X-Server-From", claimed);
            request.path = path.to_owned();
            assert!(post(&one, &tls, request, &body).starts_with("HTTP/1.1 500"));
        }
    }
    assert_eq!(one.application.count(is_forgery), 4);

    let proposal = message(MessageType::MsgProp, 2, 1).encode_to_vec();
    let request = Request::post().header("X-Server-From", "3");
    assert!(post(&one, &tls, request, &proposal).starts_with("HTTP/1.1 204"));
    let forwarded = one.application.next(PATIENCE).expect("a follower may forward a proposal");
    assert!(forwarded.message.is(MessageType::MsgProp));
    assert_eq!(forwarded.origin.peer, MemberId(3));
}

#[test]
fn a_member_does_not_speak_for_a_replica_that_is_elsewhere() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let [one, three] = one_and_three(&cores);
    one.add(&three);
    three.add(&one);
    wait_until("there are links", || three.transport().carries_groups(1));
    let receiver = Application::new();
    let receiving = one.transport().open_group(7, 71, Arc::clone(&receiver) as _).expect("it is new");
    receiving.add_replica(72, 2);
    receiving.add_replica(73, 3);
    let sending = three.transport().open_group(7, 73, Application::new() as _).expect("it is new");
    sending.add_replica(71, 1);

    sending.send([72, 73].map(|from| message(MessageType::MsgVoteResp, from, 71)));
    assert_eq!(receiver.next(PATIENCE).expect("the true vote arrives").message.from(), 73);
    assert_eq!(one.application.count(is_forgery), 1);
}
