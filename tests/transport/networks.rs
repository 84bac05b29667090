//! Networks with unresponsive addresses and paths, each in its own namespaces, and the socket options passed
//! to the kernel.

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::os::fd::AsFd;
use std::process::Command;
use std::time::Duration;

use crate::common::{CORE_OPERATIONS, Member, NEVER, Pair, app, core_stats};
use raftring::raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};
use raftring::{
    AskError, Config, Cores, CoresConfig, DialError, Direction, Event, FileSource, GetError, GetOptions,
    MemberId, RoundTripper, SnapshotError, SnapshotStatus, TlsError, Via, blocking_ask, get,
};
use raftring_testkit::own_process;
use raftring_testkit::{Need, PATIENCE, is_isolated, replace_file, run_isolated, skip, wait_until};
use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use socket2::{SockRef, Type};

/// The networks of these tests are their own.
fn trust_network(config: &mut Config) {
    config.allow_plaintext = true;
}

#[test]
fn the_unspecified_ipv6_address_accepts_ipv4_whatever_the_default_is() {
    if !is_isolated() {
        return;
    }
    std::fs::write("/proc/sys/net/ipv6/bindv6only", "1").expect("a setting of this network namespace");
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
    let member = Member::start(1, &cores, "[::]:0".parse().expect("an address"), trust_network);
    let port = member.transport().local_addr().expect("it listens").port();
    for host in ["127.0.0.1", "::1"] {
        std::net::TcpStream::connect((host, port)).expect(host);
    }
    assert!(member.transport().stop().wait(PATIENCE));
}

#[test]
#[ignore = "long"]
fn a_link_that_the_senders_own_firewall_drops_is_replaced_without_a_timeout() {
    if Command::new("nft").arg("--version").output().is_err() {
        return skip(Need::NetworkNamespaces, "no nft here (apt-get install nftables)");
    }
    if !is_isolated() {
        return;
    }
    let [(one, mut inputs), (two, _inputs_of_two)] = [1, 2].map(|id| {
        let mut config = Config::new(id, crate::common::CLUSTER);
        crate::common::disable_timeouts(&mut config);
        config.listen = raftring::Listen::Address(([127, 0, 0, 1], 2380 + id as u16).into());
        let (peers, inputs) = raftring::Inputs::<()>::start(config).expect("it starts");
        peers.add_peer(3 - id, [format!("http://127.0.0.1:{}", 2383 - id)]).expect("it is valid");
        (peers, inputs)
    });
    assert_eq!(two.transport().until_linked(1, raftring::StreamKind::Msgapp).wait(PATIENCE), Ok(()));
    assert_eq!(one.transport().until_linked(2, raftring::StreamKind::Msgapp).wait(PATIENCE), Ok(()));
    // With unacknowledged bytes, the kernel would retransmit instead of probing.
    std::thread::sleep(Duration::from_millis(500));
    run_isolated("nft add table ip fault; add chain ip fault out { type filter hook output priority 0; }");
    run_isolated(
        "nft add rule ip fault out tcp flags syn ct mark set 1; add rule ip fault out ct mark != 1 drop",
    );
    one.try_send(2, raftring::Priority::Bulk, "lost").expect("the link is up");
    while !matches!(inputs.recv_timeout(PATIENCE).expect("an input"), raftring::Input::Loss { .. }) {}
    wait_until("the transport has found the link dead, and not the kernel", || {
        one.transport().read_timeouts(2, raftring::StreamKind::Msgapp) > 0
    });
}

/// The address of both members.
const ALIVE: &str = "192.0.2.1";

/// Unresponsive addresses: packets are sent, but nothing answers.
const SILENT: [&str; 2] = ["2001:db8::2", "2001:db8::3"];

/// Makes `two.test` resolve to an unresponsive address and then to a working one, and `silent.test` to two
/// unresponsive ones.
fn name_silent_addresses() {
    run_isolated(&format!("ip addr add {ALIVE}/32 dev lo"));
    run_isolated("ip link add silent type bridge");
    run_isolated("ip addr add 2001:db8::1/64 dev silent nodad");
    run_isolated("ip link set silent up");
    for address in SILENT {
        run_isolated(&format!("ip neigh add {address} lladdr 02:00:00:00:00:02 dev silent nud permanent"));
    }
    let names = [(ALIVE, "two"), (SILENT[0], "two"), (SILENT[0], "silent"), (SILENT[1], "silent")];
    let lines: String = names.iter().map(|(address, name)| format!("{address} {name}.test\n")).collect();
    replace_file("/etc/hosts", &lines);
    let addresses = ("two.test", 0).to_socket_addrs().expect("it is in the file");
    let addresses: Vec<_> = addresses.map(|address| address.ip().to_string()).collect();
    assert_eq!(addresses, [SILENT[0], ALIVE]);
}

/// Undoes what a run over TLS has set.
fn without_tls(config: &mut Config) {
    config.tls = None;
    config.listen_urls.clear();
    config.allow_plaintext = false;
}

#[test]
fn without_tls_a_name_counts_by_what_it_resolves_to() {
    if !is_isolated() {
        return;
    }
    run_isolated(&format!("ip addr add {ALIVE}/32 dev lo"));
    let mut hosts = replace_file("/etc/hosts", &format!("127.0.0.1 near.test\n{ALIVE} far.test\n"));
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
    let member = Member::start(1, &cores, "127.0.0.1:0".parse().expect("an address"), without_tls);
    let transport = member.transport();
    assert_eq!(transport.add_peer(2, ["http://near.test:2380"]), Ok(()));
    wait_until("a lookup is quick enough", || transport.update_peer(2, ["http://far.test:2380"]).is_err());

    let stranger = TcpListener::bind((ALIVE, 2380)).expect("the namespace is ours");
    assert_eq!(transport.add_peer(3, ["http://later.test:2380"]), Ok(()));
    hosts.write_all(format!("{ALIVE} later.test\n").as_bytes()).expect("room");
    wait_until("the dial is refused", || {
        member.application.saw(|event| {
            matches!(
                event,
                Event::DialFailed { peer: MemberId(3), error: DialError::Tls(TlsError::Missing(_)), .. }
            )
        })
    });
    let asked = blocking_ask("far.test:2380", "?", &GetOptions::within(PATIENCE));
    assert_matches!(asked, Err(AskError::Request(GetError::Tls(TlsError::Missing(_)))));
    stranger.set_nonblocking(true).expect("a socket");
    assert!(stranger.accept().is_err(), "it was dialled");
    assert!(transport.stop().wait(PATIENCE));
}

#[test]
fn without_tls_a_loopback_port_serves_no_client_of_a_network() {
    if !is_isolated() {
        return;
    }
    run_isolated(&format!("ip addr add {ALIVE}/32 dev lo"));
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
    let member = Member::start(1, &cores, "127.0.0.1:2380".parse().expect("an address"), without_tls);
    for (source, is_served) in [("127.0.0.2", true), (ALIVE, false)] {
        let mut options = GetOptions::within(PATIENCE);
        options.local_address = source.parse().ok();
        assert_eq!(get(&cores, &options, "http://127.0.0.1:2380", "/raft/probing").is_ok(), is_served);
    }
    assert!(member.transport().stop().wait(PATIENCE));
}

#[test]
#[ignore = "long"]
fn a_name_keeps_its_addresses_while_lookups_fail_or_hang() {
    if !is_isolated() {
        return;
    }
    let mut hosts = replace_file("/etc/hosts", "127.0.0.1 two.test\n");
    // A lookup at a silent server outlasts `PATIENCE`.
    replace_file("/etc/resolv.conf", "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n");
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let one = Member::start(1, &cores, "127.0.0.1:0".parse().expect("an address"), |config| {
        config.probe_interval = Some(Duration::from_secs(1));
    });
    // Member 2 cannot dial member 1, so each connection needs the name.
    let reach_two_at = |address: &str| {
        let two = Member::start(2, &cores, address.parse().expect("an address"), |_| ());
        two.transport().add_peer(1, ["http://127.0.0.1:1"]).expect("a valid peer");
        one.transport().add_peer(2, ["http://two.test:2380"]).expect("a valid peer");
        assert_eq!(one.transport().until_active(2).wait(PATIENCE), Ok(()));
        assert_eq!(one.transport().send([snapshot()]).accepted, 1);
        assert_eq!(two.application.next(PATIENCE).expect("it arrives").origin.via, Via::Pipeline);
        let is_healthy = |prober| one.transport().probe(2, prober).expect("a peer").healthy == Some(true);
        wait_until("it answers probes", || RoundTripper::ALL.into_iter().any(is_healthy));
        assert!(one.transport().remove_peer(2).wait(PATIENCE) && two.transport().stop().wait(PATIENCE));
    };
    reach_two_at("127.0.0.1:2380");

    // A name that moves is followed.
    hosts.set_len(0).expect("it is ours");
    hosts.write_all(b"127.0.0.2 two.test\n").expect("room");
    reach_two_at("127.0.0.2:2380");

    hosts.set_len(0).expect("it is ours");
    assert!(("two.test", 0).to_socket_addrs().is_err(), "no name server runs");
    reach_two_at("127.0.0.2:2380");

    let _silent = UdpSocket::bind("127.0.0.1:53").expect("the namespace is ours");
    reach_two_at("127.0.0.2:2380");
    assert!(one.transport().stop().wait(PATIENCE));
}

#[test]
#[ignore = "long"]
fn names_with_a_silent_server_are_reported_and_delay_no_other() {
    if !is_isolated() {
        return;
    }
    replace_file("/etc/hosts", "127.0.0.1 one.test\n");
    // A lookup at a silent server outlasts `PATIENCE`.
    replace_file("/etc/resolv.conf", "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n");
    let _silent = UdpSocket::bind("127.0.0.1:53").expect("the namespace is ours");
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
    let [one, two] =
        [1, 2].map(|id| Member::start(id, &cores, ([127, 0, 0, id as u8], 2380).into(), trust_network));
    for id in 10..40 {
        two.transport().add_peer(id, [format!("http://silent{id}.test:2380")]).expect("a valid peer");
    }
    wait_until("the silence is reported", || {
        two.application.saw(|event| event.to_string().contains("name server"))
    });
    one.transport().add_peer(2, ["http://127.0.0.1:1"]).expect("a valid peer");
    two.transport().add_peer(1, ["http://one.test:2380"]).expect("a valid peer");
    assert_eq!(two.transport().until_active(1).wait(PATIENCE), Ok(()));
}

/// Number of IPv6 packets sent other than ICMP, which are all connection attempts.
fn silent_attempts() -> u64 {
    let counters = std::fs::read_to_string("/proc/self/net/snmp6").expect("counters");
    let count = |name| {
        let line = counters.lines().find_map(|line| line.strip_prefix(name)).expect("a counter");
        line.trim().parse::<u64>().expect("a number")
    };
    count("Ip6OutRequests ") - count("Icmp6OutMsgs ")
}

/// Number of IPv6 sockets in the state SYN_SENT.
fn connecting() -> usize {
    const SYN_SENT: &str = "02";
    let sockets = std::fs::read_to_string("/proc/self/net/tcp6").expect("a list");
    sockets.lines().filter(|line| line.split_whitespace().nth(3) == Some(SYN_SENT)).count()
}

fn snapshot() -> Message {
    let metadata = SnapshotMetadata { index: Some(1), term: Some(1), ..SnapshotMetadata::default() };
    let snapshot = Snapshot { data: Some("x".into()), metadata: Some(metadata) };
    let r#type = Some(MessageType::MsgSnap as i32);
    Message { r#type, entries: Vec::new(), snapshot: Some(Box::new(snapshot)), ..app(1, 1) }
}

#[test]
fn a_name_with_an_unresponsive_first_address_is_reached_at_the_next() {
    if !is_isolated() {
        return;
    }
    name_silent_addresses();
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = format!("{ALIVE}:0").parse().expect("an address");
    let [one, two] = [1, 2].map(|id| {
        Member::start(id, &cores, address, |config| {
            trust_network(config);
            config.probe_interval = Some(Duration::from_secs(1));
            // Long, so that no attempt times out in this test.
            config.dial_timeout = NEVER;
        })
    });
    let port = two.transport().local_addr().expect("it listens").port();
    let add_two = || one.transport().add_peer(2, [format!("http://two.test:{port}")]).expect("a valid peer");
    let streams = || {
        let events = one.application.events.lock().expect("no panic");
        let up = |event: &&Event| matches!(event, Event::StreamUp { direction: Direction::Reader, .. });
        events.iter().filter(up).count()
    };
    add_two();
    wait_until("the silent address is tried first", || silent_attempts() > 0);
    // Only now, because it may be faster to dial the other member.
    two.add(&one);
    wait_until("both streams are up", || streams() == 2);

    // Posts, snapshots and probes use their own connections.
    assert_eq!(one.transport().send([snapshot()]).accepted, 1);
    assert_eq!(two.application.next(PATIENCE).expect("it arrives").origin.via, Via::Pipeline);
    wait_until("its arrival is reported", || {
        one.application.snapshots.lock().expect("no panic").contains(&(2.into(), SnapshotStatus::Finish))
    });
    let database = FileSource::open(std::env::current_exe().expect("a test")).expect("a file");
    let outcome = one.transport().send_snapshot(snapshot(), database).wait(PATIENCE);
    assert!(
        matches!(outcome, Some(Err(SnapshotError::SinkFailed { .. }))),
        "it has no place for it: {outcome:?}"
    );
    for prober in RoundTripper::ALL {
        let is_healthy = || one.transport().probe(2, prober).expect("a peer").healthy == Some(true);
        wait_until("it is healthy", is_healthy);
    }

    // From now on the working address is tried first. After a delay of a quarter of a second the other one is
    // tried as well, but not in each round.
    let is_direct = |_| {
        assert!(one.transport().remove_peer(2).wait(PATIENCE));
        let (streams_before, attempts_before) = (streams(), silent_attempts());
        add_two();
        wait_until("both streams are dialled", || streams() == streams_before + 2);
        silent_attempts() == attempts_before
    };
    assert!((0..20).any(is_direct), "the silent address is tried first again");

    // A stop ends all attempts.
    one.transport().add_peer(3, ["http://silent.test:1"]).expect("a valid peer");
    wait_until("both streams are dialled at both addresses", || connecting() >= 4);
    for member in [&one, &two] {
        assert!(member.transport().stop().wait(PATIENCE));
    }
    assert_eq!(connecting(), 0);
    for core in 0..cores.count() {
        wait_until("no operation is left", || core_stats(&cores, core).operations == CORE_OPERATIONS);
    }
}

/// Makes `two.test` resolve to two addresses. Returns them with a port, in the order of the system.
fn name_two_addresses() -> [SocketAddr; 2] {
    replace_file("/etc/hosts", "127.0.0.2 two.test\n127.0.0.3 two.test\n");
    replace_file("/etc/host.conf", "multi on\n");
    let addresses = ("two.test", 2380).to_socket_addrs().expect("it is in the file");
    Vec::from_iter(addresses).try_into().expect("it has two")
}

#[test]
fn a_snapshot_passes_over_an_address_of_another_cluster_and_names_it() {
    if !is_isolated() {
        return;
    }
    let [outdated, own] = name_two_addresses();
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
    let _stranger = Member::start(2, &cores, outdated, |config| config.cluster_id = 9.into());
    let one = Member::start(1, &cores, "127.0.0.1:0".parse().expect("an address"), |_| ());
    one.transport().add_peer(2, ["http://two.test:2380"]).expect("a valid peer");
    let is_named =
        |event: &Event| matches!(event, Event::AddressFailed { address, .. } if *address == outdated);
    wait_until("a dial names the address", || one.application.saw(is_named));
    let two = Member::start(2, &cores, own, |_| ());
    two.transport().add_peer(1, ["http://127.0.0.1:1"]).expect("a valid peer");
    wait_until("a snapshot reaches the member", || {
        let database = raftring::MemorySource::new("state");
        match one.transport().send_snapshot(snapshot(), database).wait(PATIENCE) {
            Some(Err(SnapshotError::Refused(text))) => {
                assert!(text.contains(&outdated.to_string()), "{text}");
                false
            }
            outcome => matches!(outcome, Some(Err(SnapshotError::SinkFailed { .. }))),
        }
    });
    assert_eq!(one.transport().until_active(2).wait(PATIENCE), Ok(()));
}

#[test]
fn each_question_passes_over_an_address_without_a_seed() {
    if !is_isolated() {
        return;
    }
    let [outdated, own] = name_two_addresses();
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
    let _stranger = Member::start(2, &cores, outdated, without_tls);
    let mut config = Config::new(1, crate::common::CLUSTER);
    config.listen = raftring::Listen::Address(own);
    config.route_timeout = PATIENCE;
    let (_peers, mut inputs) = raftring::Inputs::<()>::start(config).expect("it starts");
    std::thread::spawn(move || {
        while let Some(input) = inputs.recv() {
            if let raftring::Input::Question { responder, .. } = input {
                responder.respond("yes");
            }
        }
    });
    for _ in 0..4 {
        assert_eq!(blocking_ask("two.test:2380", "?", &GetOptions::within(PATIENCE)), Ok("yes".into()));
    }
}

/// `TCP_USER_TIMEOUT` of the connections to a member: of the dialling and of the accepted ends.
fn user_timeouts(member: &Member) -> [BTreeSet<Option<Duration>>; 2] {
    let address = member.transport().local_addr().expect("it listens");
    let own = pidfd_open(getpid(), PidfdFlags::empty()).expect("a descriptor of this process");
    let mut timeouts = [BTreeSet::new(), BTreeSet::new()];
    for entry in std::fs::read_dir("/proc/self/fd").expect("a list") {
        let number = entry.expect("an entry").file_name().to_string_lossy().parse().expect("a number");
        // The descriptor may have been closed meanwhile.
        let Ok(descriptor) = pidfd_getfd(&own, number, PidfdGetfdFlags::empty()) else { continue };
        let socket = SockRef::from(&descriptor);
        let is_at = |end: std::io::Result<socket2::SockAddr>| {
            end.ok().and_then(|end| end.as_socket()) == Some(address)
        };
        if socket.r#type().ok() != Some(Type::STREAM) || socket.peer_addr().is_err() {
            continue;
        }
        for (end, timeouts) in [socket.peer_addr(), socket.local_addr()].into_iter().zip(&mut timeouts) {
            if is_at(end) {
                timeouts.insert(socket.tcp_user_timeout().expect("a TCP socket"));
            }
        }
    }
    timeouts
}

#[test]
fn the_tcp_user_timeout_follows_the_settings() {
    // Every descriptor is duplicated for a moment, which other tests would notice.
    if !own_process::is_alone() {
        return;
    }
    const S: fn(u64) -> Duration = Duration::from_secs;
    // Reading ends have one more second, so that the reader's own timeout fires first.
    for (read, write) in [(5, 5), (20, 30), (3_600, 3_600)] {
        let pair = Pair::start_with(|config| {
            (config.read_timeout, config.write_timeout) = (S(read), S(write));
            config.probe_interval = None;
            config.links = false;
        });
        let expected = [S(read + 1), S(write)].map(|timeout| BTreeSet::from([Some(timeout)]));
        for member in [&pair.one, &pair.two] {
            // A connection that is still being set up has the timeout for writes.
            wait_until(format!("the streams have {expected:?}"), || user_timeouts(member) == expected);
        }
        let pair = Pair::start_with(|config| {
            (config.read_timeout, config.write_timeout) = (S(read), S(write));
            config.probe_interval = None;
        });
        // Either member may have dialled a link, and both ends of it are read.
        let all = || -> BTreeSet<_> {
            [&pair.one, &pair.two].into_iter().flat_map(user_timeouts).flatten().collect()
        };
        // The dials that did not become links may still be open.
        let expected = BTreeSet::from([Some(S(write.max(read + 1)))]);
        wait_until(format!("all connections have {expected:?}"), || all() == expected);
    }
}

/// Starts member 2 in a network namespace `far`, connected through a bridge.
fn start_far_away(adjust: fn(&mut Config)) -> (Cores, Member) {
    // `ip netns` stores names of namespaces there.
    run_isolated("mount -t tmpfs tmpfs /run");
    run_isolated("ip netns add far");
    run_isolated("ip link add bridge type bridge");
    run_isolated("ip link add near type veth peer name near-port");
    run_isolated("ip link add far-port type veth peer name far netns far");
    run_isolated("ip addr add 192.0.2.1/24 dev near");
    run_isolated("ip -n far addr add 192.0.2.2/24 dev far");
    run_isolated("ip link set near-port master bridge");
    run_isolated("ip link set far-port master bridge");
    for link in ["bridge", "near", "near-port", "far-port"] {
        run_isolated(&format!("ip link set {link} up"));
    }
    run_isolated("ip -n far link set far up");
    let start = move || {
        let far = File::open("/run/netns/far").expect("it was added");
        move_into_link_name_space(far.as_fd(), Some(LinkNameSpaceType::Network)).expect("it may");
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let two = Member::start(2, &cores, "192.0.2.2:0".parse().expect("an address"), adjust);
        (cores, two)
    };
    std::thread::spawn(start).join().expect("no panic")
}

#[test]
#[ignore = "long"]
fn streams_survive_an_outage_shorter_than_the_configured_timeouts() {
    if !is_isolated() {
        return;
    }
    let adjust = |config: &mut Config| {
        trust_network(config);
        (config.read_timeout, config.write_timeout) = (PATIENCE, PATIENCE);
        config.probe_interval = None;
    };
    let (_far_cores, two) = start_far_away(adjust);
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let one = Member::start(1, &cores, "192.0.2.1:0".parse().expect("an address"), adjust);
    one.add(&two);
    two.add(&one);
    for member in [&one, &two] {
        wait_until("all four streams are up", || {
            let events = member.application.events.lock().expect("no panic");
            events.iter().filter(|event| matches!(event, Event::StreamUp { .. })).count() >= 4
        });
    }
    run_isolated("ip link set far-port nomaster");
    assert_eq!(one.transport().send([app(1, 1)]).accepted, 1);
    // With default settings a stream would end after 5 s without data and an idle connection after 6 s.
    assert!(two.application.next(Duration::from_secs(8)).is_none(), "nothing gets through");
    run_isolated("ip link set far-port master bridge");
    assert_eq!(two.application.next(PATIENCE).expect("it arrives").origin.via, Via::Msgapp);
    for member in [&one, &two] {
        let down = |event: &Event| matches!(event, Event::ReaderDown { .. } | Event::WriterDown { .. });
        assert!(!member.application.saw(down), "{:?}", member.application.events.lock().expect("no panic"));
    }
    for member in [&one, &two] {
        assert!(member.transport().stop().wait(PATIENCE));
    }
}
