//! Members behind mapped ports, host names and load balancers.

use std::assert_matches;
use std::net::{Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::mpsc::channel;
use std::{io, thread};

use raftring_member::{Config, Failure, Member};
use raftring_testkit::{Need, PATIENCE, eventually, free_port, is_isolated, replace_file, skip};

use crate::cluster::{Site, Words, together, words};

fn address(site: &Site, at: usize) -> SocketAddr {
    site.url(at)["http://".len()..].parse().expect("an address")
}

/// Passes each connection to the address that `choose` returns, until the process exits.
fn proxy(from: SocketAddr, mut choose: impl FnMut() -> SocketAddr + Send + 'static) {
    let listener = TcpListener::bind(from).expect("a free port");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(choose()) else { continue };
            let clones = client.try_clone().ok().zip(server.try_clone().ok()).expect("descriptors");
            for (mut from, mut to) in [clones, (server, client)] {
                thread::spawn(move || {
                    let _ = io::copy(&mut from, &mut to);
                    to.shutdown(Shutdown::Both)
                });
            }
        }
    });
}

#[test]
fn members_listen_behind_mapped_ports() {
    let site = Site::new(2);
    let [one, two] = together(|at| {
        let inner = address(&site, at + 10);
        proxy(address(&site, at), move || inner);
        let mut config = site.config(at);
        config.listen = Some(inner);
        site.try_open(at, config).expect("a member")
    });
    assert_eq!((one.write("a").wait(), two.write("b").wait()), (Ok(1), Ok(2)));
}

#[test]
fn a_url_with_the_address_of_another_machine_names_the_setting() {
    let site = Site::new(1);
    let mut config = Config::new("words", "http://192.0.2.1:2380", [""; 0]);
    config.allow_plaintext = true;
    let failure = site.try_open(0, config).expect_err("no such address");
    assert!(matches!(&failure, Failure::Start(text) if text.contains("set `listen`")), "{failure}");
}

#[test]
fn a_member_whose_name_does_not_resolve_yet_listens_on_both_families() {
    let Ok(free) = TcpListener::bind("[::1]:0") else { return skip(Need::Ipv6, "there is no address ::1") };
    drop(free);
    let port = free_port(Ipv6Addr::UNSPECIFIED).port();
    let site = Site::new(1);
    let mut config = Config::new("words", format!("http://later.invalid:{port}"), [""; 0]);
    assert_matches!(site.try_open(0, config.clone()), Err(Failure::Config { setting: "url", .. }));
    config.allow_plaintext = true;
    let _member = site.try_open(0, config).expect("a member");
    assert!(["::1", "127.0.0.1"].into_iter().all(|host| TcpStream::connect((host, port)).is_ok()));
}

#[test]
fn a_member_joins_by_a_load_balancer_that_first_picks_the_member_itself() {
    let site = Site::new(2);
    let [one, _two] = together(|at| site.open(at));
    assert_eq!(one.write("before").wait(), Ok(1));
    let (picked, picks) = channel();
    let mut backends = [2, 2, 0].map(|at| address(&site, at)).into_iter().cycle();
    proxy(address(&site, 9), move || backends.next().inspect(|to| _ = picked.send(*to)).expect("a cycle"));
    let mut config = site.config(2);
    config.members = site.urls([9]);
    assert_eq!(words(&site.try_open(2, config).expect("a member")), ["before"]);
    assert_eq!(picks.recv_timeout(PATIENCE), Ok(address(&site, 2)));
}

#[test]
fn a_member_with_the_url_of_one_that_runs_waits_and_says_so() {
    let site = Site::new(2);
    let _members = together::<_, 2>(|at| site.open(at));
    let mut config = site.config(1);
    config.listen = site.url(2)["http://".len()..].parse().ok();
    let starting = Member::start(site.dir(2), config, Words::default());
    eventually(|| {
        starting.watch().progress().to_string().contains(&format!("another member runs at {}", site.url(1)))
    });
}

#[test]
fn a_member_gets_its_snapshot_although_its_name_also_leads_to_another_cluster() {
    if !is_isolated() {
        return;
    }
    replace_file("/etc/hosts", "127.0.0.2 joiner.test\n127.0.0.3 joiner.test\n");
    replace_file("/etc/host.conf", "multi on\n");
    let found = Vec::from_iter("joiner.test:2380".to_socket_addrs().expect("it is in the file"));
    let site = Site::new(2);
    let outdated = format!("http://{}", found[0]);
    let _stranger = site.try_open(3, Config::new("other", &outdated, [&outdated])).expect("a member");
    let [first, _second] = together(|at| site.open(at));
    first.write("word").wait().expect("a write");
    let mut config = Config::new("words", "http://joiner.test:2380", site.urls(0..2));
    config.timeout = PATIENCE;
    config.listen = Some(found[1]);
    assert_eq!(words(&site.try_open(2, config).expect("it joins")), ["word"]);
}
