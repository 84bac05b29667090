//! Engines and clients that share a secret.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::{fs, thread};

use raftring::{
    AskError, Bytes, Config, GetError, GetOptions, Input, Inputs, Listen, Peers, Priority, Tls, TlsError,
    UnreachableReason, blocking_ask,
};
use raftring_testkit::PATIENCE;

pub(super) const OLD: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
pub(super) const NEW: &str = "fedcba9876543210fedcba9876543210fedcba9876543210fedcba9876543210";

#[derive(Debug, PartialEq)]
enum Seen {
    Message(u64),
    Question,
    Unreachable(UnreachableReason),
}

/// An engine that greets each peer and answers each question.
struct Engine {
    peers: Peers,
    seen: Receiver<Seen>,
}

impl Engine {
    fn start(id: u64, tls: Option<Tls>) -> Self {
        let mut config = Config::new(id, 0x1000);
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        config.route_timeout = PATIENCE;
        config.tls = tls;
        let (peers, mut inputs) = Inputs::<()>::start(config).expect("it starts");
        let (sender, (see, seen)) = (peers.clone(), channel());
        thread::spawn(move || {
            while let Some(input) = inputs.recv() {
                match input {
                    Input::Connected { peer, priority: Priority::Urgent } => {
                        _ = sender.try_send(peer, Priority::Urgent, "hi")
                    }
                    Input::Message { from, .. } => _ = see.send(Seen::Message(from.0)),
                    Input::Unreachable { reason, .. } => _ = see.send(Seen::Unreachable(reason)),
                    Input::Question { responder, .. } => {
                        _ = see.send(Seen::Question);
                        responder.respond("yes");
                    }
                    _ => {}
                }
            }
        });
        Self { peers, seen }
    }

    fn address(&self) -> String {
        self.peers.local_addrs()[0].to_string()
    }

    fn ask(&self, tls: Option<Tls>) -> Result<Bytes, AskError> {
        let mut options = GetOptions::within(PATIENCE);
        options.tls = tls;
        blocking_ask(&self.address(), "?", &options)
    }

    /// Waits for something, and returns what it has seen before.
    fn until(&self, is_wanted: impl Fn(&Seen) -> bool) -> Vec<Seen> {
        let next = || Some(self.seen.recv_timeout(PATIENCE).expect("it happens"));
        std::iter::from_fn(next).take_while(|seen| !is_wanted(seen)).collect()
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.peers.stop().wait();
    }
}

/// Starts an engine, and makes it and `member` peers.
fn join(member: &Engine, id: u64, tls: Option<Tls>) -> Engine {
    let other = Engine::start(id, tls);
    member.peers.add_peer(id, [other.address()]).expect("valid");
    other.peers.add_peer(1, [member.address()]).expect("valid");
    other
}

pub(super) fn secret_file(name: &str, text: &str) -> PathBuf {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("secret-{}-{name}", std::process::id()));
    fs::write(&file, text).expect("a file");
    file
}

fn assert_shut_out(member: &Engine, id: u64, tls: Option<Tls>) {
    assert!(member.ask(tls.clone()).is_err());
    let stranger = join(member, id, tls);
    let is_refusal = |seen: &Seen| {
        matches!(seen, Seen::Unreachable(UnreachableReason::Certificate | UnreachableReason::Tls))
    };
    let seen = [stranger.until(is_refusal), member.until(is_refusal)];
    assert!(seen.iter().flatten().all(|seen| matches!(seen, Seen::Unreachable(_))), "{seen:?}");
    member.peers.remove_peer(id).wait();
}

#[test]
fn no_secret_and_a_wrong_one_get_no_message_in_and_no_answer() {
    let member = Engine::start(1, Some(Tls::from_secret(OLD)));
    assert_shut_out(&member, 2, None);
    assert_shut_out(&member, 3, Some(Tls::from_secret(NEW)));
    // This one accepts the member's certificate, so the member itself must refuse it.
    assert_shut_out(&member, 4, Some(Tls::from_secret(format!("{NEW}\n{OLD}"))));
    let directory = secret_file("self-signed", "").with_extension("d");
    assert_shut_out(&member, 5, Some(Tls::self_signed(&directory, ["127.0.0.1"]).expect("files")));

    let _friend = join(&member, 6, Some(Tls::from_secret(format!("{OLD}\r\n"))));
    let before = member.until(|seen| *seen == Seen::Message(6));
    assert!(before.iter().all(|seen| matches!(seen, Seen::Unreachable(_))), "{before:?}");
    assert_eq!(member.ask(Some(Tls::from_secret(OLD))), Ok("yes".into()));
}

#[test]
fn members_connect_in_each_step_of_a_rotation_and_the_retired_secret_does_not() {
    let steps = [OLD.to_owned(), format!("{OLD}\n{NEW}\n"), format!("{NEW}\n{OLD}\n"), NEW.to_owned()];
    let file = secret_file("rotation", OLD);
    let member = Engine::start(1, Some(Tls::from_secret_file(&file)));
    let mut others = Vec::new();
    for (id, step) in (2..).zip(steps.windows(2)) {
        fs::write(&file, &step[1]).expect("a file");
        member.peers.transport().reload_tls().expect("it is valid");
        others.push(join(&member, id, Some(Tls::from_secret(&step[0]))));
        member.until(|seen| *seen == Seen::Message(id));
    }
    for retired in [OLD, &steps[1]] {
        let refused = member.ask(Some(Tls::from_secret(retired)));
        let reason = match refused {
            Err(AskError::Request(GetError::Tls(TlsError::Certificate(why) | TlsError::Refused(why)))) => why,
            other => panic!("{other:?}"),
        };
        assert!(reason.contains("secret"), "{reason}");
    }
    assert_shut_out(&member, 9, Some(Tls::from_secret(&steps[1])));
}

#[test]
fn a_member_that_does_not_listen_reloads_its_secret() {
    let file = secret_file("dialling", OLD);
    let mut tls = Tls::from_secret_file(&file);
    tls.watch_interval = Some(std::time::Duration::from_millis(50));
    let mut config = Config::new(2, 0x1000);
    config.tls = Some(tls);
    let (peers, _inputs) = Inputs::<()>::start(config).expect("it starts");
    let member = Engine::start(1, Some(Tls::from_secret(NEW)));
    member.peers.add_peer(2, ["127.0.0.1:1"]).expect("valid");
    peers.add_peer(1, [member.address()]).expect("valid");
    fs::write(&file, format!("{NEW}\n")).expect("a file");
    assert_eq!(peers.transport().until_active(1).wait(PATIENCE), Ok(()));
}

#[test]
fn no_url_bypasses_the_secret() {
    let member = Engine::start(1, Some(Tls::from_secret(OLD)));
    let transport = member.peers.transport();
    transport.add_peer(2, ["https://127.0.0.1:1"]).expect("valid");
    let mut options = GetOptions::within(PATIENCE);
    options.tls = Some(Tls::from_secret(OLD));
    for url in ["http://127.0.0.1:1", "unix:///run/raftring-test.sock"] {
        let with_url = |set: fn(&mut Config) -> &mut Vec<String>| {
            let mut config = Config::new(1, 0x1000);
            config.tls.clone_from(&options.tls);
            set(&mut config).push(url.to_owned());
            config.validate().expect_err(url).to_string()
        };
        let mut refusals =
            vec![with_url(|config| &mut config.listen_urls), with_url(|config| &mut config.peer_urls)];
        let calls = [
            member.peers.add_peer(3, [url]),
            transport.add_peer(3, ["https://127.0.0.1:2", url]),
            transport.add_remote(3, [url]),
            transport.update_peer(2, [url]),
            transport.announce([url]),
        ];
        refusals.extend(calls.map(|result| result.expect_err(url).to_string()));
        refusals.push(blocking_ask(url, "?", &options).expect_err(url).to_string());
        for text in refusals {
            assert!(text.contains("https://") && text.contains("`allow_plaintext`"), "{text}");
        }
    }
}
