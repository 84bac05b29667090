//! Two members that dial each other, with connections that fail and news that arrive late.

use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};

use super::*;

/// What has not arrived yet.
#[derive(Clone, Copy, Debug)]
enum News {
    Hello(Hello),
    /// The server's answer; `None` is a decline.
    Answer(Option<Hello>),
    Closed,
}

#[derive(Debug)]
struct Member {
    negotiation: Negotiation,
    /// The connection that is used, and its number.
    current: Option<(usize, u64)>,
    dialling: Option<usize>,
}

#[derive(Debug)]
struct Network {
    now: Instant,
    members: [Member; 2],
    /// Connection, receiver, what arrives. In order for each connection and receiver.
    news: Vec<(usize, usize, News)>,
    /// Connections and the members that have closed them, which get no more news.
    closed: Vec<(usize, usize)>,
    connections: usize,
}

fn member(id: u64, remote: u64, start: u64) -> Member {
    let negotiation = Negotiation::new(MemberId(id), MemberId(remote), start);
    Member { negotiation, current: None, dialling: None }
}

impl Network {
    fn new() -> Self {
        let members = [member(1, 2, 10), member(2, 1, 20)];
        Self { now: Instant::now(), members, news: Vec::new(), closed: Vec::new(), connections: 0 }
    }

    fn dial(&mut self, from: usize) {
        let member = &mut self.members[from];
        if member.dialling.is_some() || member.current.is_some() {
            return;
        }
        if let Some(hello) = member.negotiation.begin_dial() {
            member.dialling = Some(self.connections);
            self.news.push((self.connections, 1 - from, News::Hello(hello)));
            self.connections += 1;
        }
    }

    /// The member uses this connection, and closes all others.
    fn adopt(&mut self, at: usize, connection: usize, number: u64) {
        let member = &mut self.members[at];
        let old = member.current.replace((connection, number)).map(|(old, _)| old);
        let dial = member.dialling.take_if(|dial| *dial != connection);
        if dial.is_some() {
            member.negotiation.handle_failure(false, self.now);
        }
        member.dialling = None;
        for closed in old.into_iter().chain(dial) {
            self.close(at, closed);
        }
    }

    /// The other member reads the end behind everything else.
    fn close(&mut self, at: usize, connection: usize) {
        self.closed.push((connection, at));
        self.news.push((connection, 1 - at, News::Closed));
    }

    /// Delivers the next news of one connection and direction.
    fn deliver(&mut self, which: usize) {
        let (connection, at, _) = self.news[which];
        let first = self.news.iter().position(|(on, to, _)| (*on, *to) == (connection, at)).expect("which");
        let (_, _, news) = self.news.remove(first);
        if self.closed.contains(&(connection, at)) {
            return;
        }
        let member = &mut self.members[at];
        match news {
            News::Hello(hello) => match member.negotiation.accept(&hello) {
                Ok(answer) => {
                    self.news.push((connection, 1 - at, News::Answer(Some(answer))));
                    self.adopt(at, connection, answer.links);
                }
                Err(_) => self.news.push((connection, 1 - at, News::Answer(None))),
            },
            News::Answer(Some(answer)) => {
                let number = member.negotiation.handle_answer(&answer);
                self.adopt(at, connection, number);
            }
            News::Answer(None) => {
                member.negotiation.handle_failure(true, self.now);
                member.dialling = None;
            }
            News::Closed => {
                if member.dialling.take_if(|dial| *dial == connection).is_some() {
                    member.negotiation.handle_failure(false, self.now);
                }
                if let Some((_, number)) = member.current.take_if(|(current, _)| *current == connection) {
                    member.negotiation.end(number);
                }
            }
        }
    }

    fn restart(&mut self, at: usize, start: u64) {
        let old = std::mem::replace(&mut self.members[at], member(at as u64 + 1, 2 - at as u64, start));
        for connection in old.current.map(|(current, _)| current).into_iter().chain(old.dialling) {
            self.close(at, connection);
        }
    }

    fn deliver_all(&mut self, random: &mut SmallRng) {
        while let Some(which) = (0..self.news.len()).choose(random) {
            self.deliver(which);
        }
    }
}

/// After any history the members use the same connection.
#[test]
fn both_members_use_the_same_connection() {
    for seed in 0..3_000 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut network = Network::new();
        for step in 0..random.random_range(2..40) {
            let at = random.random_range(0..2);
            match random.random_range(0..12) {
                0 => network.restart(at, 100 + step),
                1 => {
                    // The network loses a connection, and both members notice it at some time.
                    if let Some((current, _)) = network.members[at].current {
                        network.news.extend([0, 1].map(|to| (current, to, News::Closed)));
                    }
                }
                2..6 => network.dial(at),
                _ => {
                    if let Some(which) = (0..network.news.len()).choose(&mut random) {
                        network.deliver(which);
                    }
                }
            }
        }
        network.deliver_all(&mut random);
        for _ in 0..3 {
            network.dial(random.random_range(0..2));
            network.dial(0);
            network.deliver_all(&mut random);
        }
        let [one, two] = network.members.each_ref().map(|member| member.current.map(|(current, _)| current));
        assert!(one.is_some() && one == two, "seed {seed}: {one:?} and {two:?}");
        assert!(network.members.iter().all(|member| member.negotiation.is_up()), "seed {seed}");
    }
}

fn hello(start: u64, links: u64) -> Hello {
    Hello { start, links, features: if cfg!(feature = "zstd") { GROUPS | DECOMPRESSES } else { GROUPS } }
}

#[test]
fn the_lower_id_declines_while_it_dials_and_the_higher_one_accepts() {
    let [mut lower, mut higher] = [member(1, 2, 10), member(2, 1, 20)].map(|member| member.negotiation);
    let (from_lower, from_higher) = (lower.begin_dial(), higher.begin_dial());
    assert_eq!((from_lower, from_higher), (Some(hello(10, 0)), Some(hello(20, 0))));
    assert!(lower.accept(&hello(20, 0)).is_err());
    assert_eq!(higher.accept(&hello(10, 0)), Ok(hello(20, 1)));
    assert_eq!(lower.handle_answer(&hello(20, 1)), 1);
    assert!(lower.accept(&hello(20, 0)).is_err(), "it did not know the link that is up");
    assert_eq!(lower.accept(&hello(20, 1)), Ok(hello(10, 2)), "it has lost the link");
    assert_eq!(lower.accept(&hello(21, 0)), Ok(hello(10, 3)), "it was restarted");
    assert_eq!(lower.begin_dial(), None, "a link is up");
}

#[test]
fn a_failure_leads_to_a_stream_and_a_decline_does_not() {
    let (mut negotiation, now) = (member(1, 2, 10).negotiation, Instant::now());
    negotiation.begin_dial();
    negotiation.handle_failure(true, now);
    assert!(negotiation.fallback.offers());
    negotiation.begin_dial();
    negotiation.handle_failure(false, now);
    assert!(!negotiation.fallback.offers());
    assert!(negotiation.accept(&hello(20, 0)).is_ok());
    assert!(negotiation.fallback.offers(), "links work");
}
