//! Every way to start, with and without TLS and `allow_plaintext`: does the message of a program without the secret arrive?

use std::any::Any;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::{io, thread};

use raftring::{
    Answer, Bytes, Config, Cores, CoresConfig, Engine, GetOptions, Inputs, Listen, MemberId, Message, Peers,
    Priority, Reply, Request, RouteServer, Tls, TokioInputs, Transport, post,
};
use raftring_member::{Entry, Layout, Member, Sharded, Shards, StateMachine};
use raftring_openraft_shared::Network;
use raftring_testkit::{PATIENCE, free_port};
use tempfile::TempDir;

const SECRET: &str = "2f8a1c4e7b90d3566ce1f02ab49d8e7351c7e0a94d3b86f2e5a1097cd4b3f628";

/// A durable member takes requests to join at this path. The other servers get a route for it.
const PATH: &str = "/member";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Security {
    /// The user has set nothing.
    Unset,
    /// The user has set `allow_plaintext`.
    OptOut,
    /// The user has set `tls`, and nothing else.
    Secret,
    /// The first step of the move to TLS: both are set, and the port is still plain.
    BeforeMove,
    /// A later step: both are set, and the port has TLS.
    AfterMove,
}

#[derive(Clone, Copy, Debug)]
struct Setup {
    security: Security,
    listen: SocketAddr,
}

impl Setup {
    fn tls(self) -> Option<Tls> {
        let has_secret = !matches!(self.security, Security::Unset | Security::OptOut);
        has_secret.then(|| Tls::from_secret(SECRET))
    }

    const fn allows_plaintext(self) -> bool {
        !matches!(self.security, Security::Unset | Security::Secret)
    }

    fn url(self, scheme: &str) -> String {
        format!("{scheme}://127.0.0.1:{}", self.listen.port())
    }

    fn transport_config(self) -> Config {
        let mut config = Config::new(1, 7);
        config.listen = Listen::Address(self.listen);
        config.tls = self.tls();
        config.allow_plaintext = self.allows_plaintext();
        config.listen_tls = self.security == Security::AfterMove;
        config.route_timeout = PATIENCE;
        config.routes = Some(Arc::new(|_: Request, reply: Reply| reply.answer(Answer::text("arrived"))));
        config
    }

    fn member_config(self) -> raftring_member::Config {
        let is_secure = matches!(self.security, Security::Secret | Security::AfterMove);
        let url = self.url(if is_secure { "https" } else { "http" });
        let mut config = raftring_member::Config::new("shop", &url, [&url]);
        config.listen = Some(self.listen);
        config.tls = self.tls();
        config.allow_plaintext = self.allows_plaintext();
        config
    }
}

#[derive(Debug, PartialEq)]
enum Outcome {
    /// The start fails, and names both remedies.
    Refused,
    /// Only the message of a client with the secret arrives.
    Closed,
    /// The stranger's message arrives.
    Open,
}

/// What runs until it is dropped, or the error of the start.
type Started = Result<Box<dyn Any>, Box<dyn std::error::Error>>;

type Start = fn(Setup, &Cores) -> Started;

struct Idle;

impl Engine for Idle {
    fn receive(&self, _: MemberId, _: Priority, messages: &[Bytes]) -> usize {
        messages.len()
    }
}

impl StateMachine for Idle {
    type Answer = Vec<u8>;

    fn apply(&mut self, _: Entry<'_>) -> Vec<u8> {
        Vec::new()
    }

    fn save(&self, _: &mut dyn io::Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn io::BufRead) -> io::Result<Self> {
        Ok(self)
    }
}

impl Sharded for Idle {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }
}

fn transport(setup: Setup, cores: &Cores) -> Started {
    let raft = Arc::new(mpsc::sync_channel::<Message>(1).0);
    Ok(Box::new(Transport::start(setup.transport_config(), cores, raft)?.stop_on_drop()))
}

fn engine(setup: Setup, cores: &Cores) -> Started {
    Ok(Box::new(Transport::start_engine(setup.transport_config(), cores, Idle)?.stop_on_drop()))
}

fn with_peers<T: 'static>((peers, inputs): (Peers, T)) -> Box<dyn Any> {
    Box::new((peers.transport().clone().stop_on_drop(), inputs))
}

fn inputs(setup: Setup, _: &Cores) -> Started {
    Ok(with_peers(Inputs::<()>::start(setup.transport_config())?))
}

fn tokio_inputs(setup: Setup, _: &Cores) -> Started {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let started = runtime.block_on(TokioInputs::<()>::start(setup.transport_config()))?;
    Ok(Box::new((with_peers(started), runtime)))
}

fn route_server(setup: Setup, cores: &Cores) -> Started {
    Ok(Box::new(RouteServer::start(setup.transport_config(), cores)?))
}

/// The adapters for both releases of openraft start with this call.
fn openraft(setup: Setup, cores: &Cores) -> Started {
    Ok(Box::new(Network::start(setup.transport_config(), cores)?.transport.stop_on_drop()))
}

/// Starts a durable member with `open`. A refused start must leave its directory alone.
fn durable<T: 'static>(
    setup: Setup,
    open: fn(&TempDir, raftring_member::Config) -> Result<T, raftring_member::Failure>,
) -> Started {
    let dir = TempDir::new()?;
    if setup.security == Security::BeforeMove {
        // Only a member with data may have the secret at a plain URL.
        drop(open(&dir, Setup { security: Security::OptOut, ..setup }.member_config())?);
    }
    let member = open(&dir, setup.member_config()).inspect_err(|failure| {
        assert_eq!(failure.exit_code(), 78);
        assert_eq!(dir.path().read_dir().expect("it exists").count(), 0);
    })?;
    Ok(Box::new((member, dir)))
}

fn member(setup: Setup, _: &Cores) -> Started {
    durable(setup, |dir, config| Member::open(dir, config, Idle))
}

fn shards(setup: Setup, _: &Cores) -> Started {
    durable(setup, |dir, config| Shards::open(dir, config, Layout::everywhere(1), |_, _| Ok(Idle)))
}

fn arrives(cores: &Cores, url: &str, tls: Option<Tls>) -> bool {
    let mut options = GetOptions::within(PATIENCE);
    options.tls = tls;
    post(cores, &options, url, PATH, b"let me in").is_ok_and(|reply| reply.status == 200)
}

fn outcome(start: Start, setup: Setup, cores: &Cores) -> Outcome {
    let _running = match start(setup, cores) {
        Ok(running) => running,
        Err(error) => {
            let text = error.to_string();
            assert!(text.contains("`tls`") && text.contains("`allow_plaintext`"), "{text}");
            return Outcome::Refused;
        }
    };
    // This stranger accepts the server's key, so the server itself must refuse it.
    let other_secret = Tls::from_secret(format!("{}\n{SECRET}", SECRET.replace('2', "3")));
    if arrives(cores, &setup.url("http"), None) || arrives(cores, &setup.url("https"), Some(other_secret)) {
        return Outcome::Open;
    }
    assert!(arrives(cores, &setup.url("https"), setup.tls()), "the holder of the secret is shut out too");
    Outcome::Closed
}

#[test]
fn a_stranger_gets_in_only_from_the_same_machine_or_after_the_opt_out() {
    let starts: [(&str, Start); 8] = [
        ("Transport::start", transport),
        ("Transport::start_engine", engine),
        ("Inputs", inputs),
        ("TokioInputs", tokio_inputs),
        ("RouteServer", route_server),
        ("openraft", openraft),
        ("Member", member),
        ("Shards", shards),
    ];
    let cores = &Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    for (security, host, expected) in [
        (Security::Unset, Ipv4Addr::LOCALHOST, Outcome::Open),
        (Security::Unset, Ipv4Addr::UNSPECIFIED, Outcome::Refused),
        (Security::OptOut, Ipv4Addr::UNSPECIFIED, Outcome::Open),
        (Security::Secret, Ipv4Addr::LOCALHOST, Outcome::Closed),
        (Security::Secret, Ipv4Addr::UNSPECIFIED, Outcome::Closed),
        (Security::BeforeMove, Ipv4Addr::UNSPECIFIED, Outcome::Open),
        (Security::AfterMove, Ipv4Addr::UNSPECIFIED, Outcome::Closed),
    ] {
        thread::scope(|scope| {
            for (name, start) in starts {
                let setup = Setup { security, listen: free_port(host) };
                let expected = &expected;
                scope.spawn(move || assert_eq!(outcome(start, setup, cores), *expected, "{name}: {setup:?}"));
            }
        });
    }
}
