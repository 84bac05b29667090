//! Members as in containers, where io_uring is forbidden.

use std::path::Path;

use crate::alone::print_and_check;
use crate::cluster::{Cluster, PATIENT};
use crate::load::{self, Load};
use crate::member::Kind::Raftring;
use crate::network::Network;

const CLIENTS: usize = 8;

/// Acknowledged writes before a member is stopped, while it is stopped, and after its restart.
const WRITES: usize = 500;

/// Goal: members that may not use io_uring are one cluster, which loses nothing when one of them restarts. Each
/// says that it uses epoll, and why.
///
/// Method: a seccomp filter for each member, with the error of Docker (EPERM) and that of older runtimes (ENOSYS).
#[test]
#[ignore = "long"]
fn members_without_io_uring_are_one_cluster_and_survive_restarts() {
    for errno in [libc::EPERM, libc::ENOSYS] {
        let mut cluster = Cluster::new(&[Raftring; 3], &PATIENT);
        cluster.members.iter_mut().for_each(|member| member.io_uring_error = Some(errno));
        cluster.start_all();
        write_and_restart_one(&mut cluster);
    }
}

/// Clients write all the time. Checks what they read and wrote, and which driver the members use.
fn write_and_restart_one(cluster: &mut Cluster) {
    let follower = (cluster.wait_for_leader() + 1) % cluster.members.len();
    let load = Load::new(usize::MAX);
    load::run(&load, CLIENTS, &cluster.doors(), || {
        load.wait_for(WRITES);
        assert!(cluster[follower].terminate().success(), "it stops in order");
        load.wait_for(2 * WRITES);
        cluster[follower].start();
        cluster.wait_for_leader();
        load.wait_for(3 * WRITES);
        load.stop();
    });
    cluster.assert_digests_agree();
    for member in &cluster.members {
        let metrics = member.door().page("/metrics").expect("metrics");
        assert!(
            metrics.lines().any(|line| line.starts_with("raftring_core_epoll{") && line.ends_with(" 1")),
            "{metrics}"
        );
        assert!(member.log().contains("epoll replaces io_uring: "), "{}", member.log());
    }
    print_and_check(&load.finish(&cluster.doors()));
}

/// The page with the recipe.
const PAGE: &str = include_str!("../../README.md");

/// Goal: the servers of the README start with the arguments that are there, and are one cluster.
///
/// Method: network namespaces instead of containers, the members' names in /etc/hosts, and a seccomp filter.
#[test]
#[ignore = "long"]
fn the_recipe_for_containers_starts_a_cluster() {
    let Some(network) = Network::new(3) else { return };
    let mut cluster = Cluster::new(&[Raftring; 3], &[]);
    network.adopt(&mut cluster);
    let hosts = cluster.folder().join("hosts");
    let names =
        cluster.members.iter().zip(1..).map(|(member, n)| format!("{} member{n}\n", member.peer.ip()));
    std::fs::write(&hosts, names.collect::<String>()).expect("a file");
    let folder = cluster.folder().to_owned();
    for (member, number) in cluster.members.iter_mut().zip(1..) {
        member.hosts = Some(hosts.clone());
        member.io_uring_error = Some(libc::EPERM);
        member.arguments = Some(arguments(number, &folder));
    }
    cluster.start_all();
    write_and_restart_one(&mut cluster);
}

/// The arguments that the recipe gives the server with this number, whose volume is a directory here.
fn arguments(number: usize, folder: &Path) -> Vec<String> {
    const VOLUME: &str = "/data";
    let commands = PAGE.replace("\\\n", " ");
    let run = commands.lines().find(|line| line.trim_start().starts_with("docker run ")).expect("a command");
    let (_, arguments) = run.split_once(" raft_server ").expect("the name of the image");
    let arguments = arguments.replace('"', "").replace("$member", &number.to_string());
    let data = folder.join(format!("volume{number}"));
    let place = |word: &str| if word == VOLUME { data.display().to_string() } else { word.to_owned() };
    arguments.split_whitespace().map(place).collect()
}
