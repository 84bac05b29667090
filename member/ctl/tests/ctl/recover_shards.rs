//! `recover-shard` beside broken links, and what it keeps of the members that it gives up.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use raftring_member::raftring::{Fault, Injection};
use raftring_member::{ClientId, Config, Error, Failure, Layout, Refusal, Shard, read_set_aside};
use raftring_testkit::wait_for;
use serde_json::json;

use crate::fixtures::{Run, Site, has};
use crate::sharded::{Part, Running, start_with, status_when};
use crate::spread::{BALANCED, remove};

const LAYOUT: Layout = Layout::spread(1, 3);

/// Members with one shard. Each place is empty while its member is stopped.
struct Cluster {
    members: Vec<Option<Running>>,
    site: Site,
    client: ClientId,
    writes: Cell<u64>,
}

/// A write that meets a cut is repeated, so it must not wait long.
fn configure(_: usize, config: &mut Config) {
    config.timeout = Duration::from_secs(10);
    config.election_timeout = Duration::from_millis(500);
}

impl Cluster {
    fn start(count: usize) -> Self {
        let mut site = Site::new();
        site.set("RAFTRING_ENDPOINTS", Vec::from_iter((0..count).map(|at| site.url(at))).join(","));
        let members = start_with(&site, "", 0..count, LAYOUT, configure);
        site.expect(0, BALANCED);
        let client = wait_for("a client", || members[0].shards.new_client().wait().ok());
        // A member that is cut off from the root group could not learn of the client later.
        for member in &members {
            wait_for("a later client", || member.shards.new_client().wait().ok());
        }
        Self { members: members.into_iter().map(Some).collect(), site, client, writes: Cell::new(0) }
    }

    fn member(&self, at: usize) -> &Running {
        self.members[at].as_ref().expect("it runs")
    }

    fn shard(&self, at: usize) -> Shard<Part> {
        self.member(at).shards.of("")
    }

    fn restart(&mut self, at: usize) {
        let count = self.members.len();
        let list_all = |at, config: &mut Config| {
            *config = self.site.config(at, count);
            configure(at, config);
        };
        self.members[at] = start_with(&self.site, "", at..at + 1, LAYOUT, list_all).pop();
    }

    /// The members that run, with a replica and without one.
    fn homes(&self) -> (Vec<usize>, Vec<usize>) {
        let running = (0..self.members.len()).filter(|at| self.members[*at].is_some());
        running.partition(|at| self.shard(*at).local().is_some())
    }

    /// Appends a word exactly once, and returns when that is acknowledged.
    fn append(&self, at: usize, word: &str) {
        let number = self.writes.replace(self.writes.get() + 1) + 1;
        wait_for("a write", || {
            let answer = self.shard(at).write_once(self.client, number, word).wait();
            matches!(answer, Ok(_) | Err(Error::AppliedBefore)).then_some(())
        });
    }

    fn state(&self, at: usize) -> String {
        String::from_utf8(wait_for("a query", || self.shard(at).query("").wait().ok())).expect("text")
    }

    /// No connection between the two sides works. The command still reaches all members.
    fn cut(&self, side: &[usize], other_side: &[usize]) {
        let transport = |at: usize| self.member(at).shards.transport();
        for (&one, &other) in side.iter().flat_map(|one| other_side.iter().map(move |other| (one, other))) {
            for fault in [Fault::Cut, Fault::Disconnect] {
                transport(one).inject(Injection::new(fault).peer(transport(other).id())).expect("a fault");
                transport(other).inject(Injection::new(fault).peer(transport(one).id())).expect("a fault");
            }
        }
    }

    /// Ends the cuts at these members. A link stays broken while its other end has a cut.
    fn heal(&self, members: &[usize]) {
        for &at in members {
            self.member(at).shards.transport().mend_all();
        }
    }

    /// Returns the refusal of `Shard::recover` once it is the expected one. The call must never succeed.
    fn await_refusal(&self, at: usize, is_expected: impl Fn(&Refusal) -> bool) -> Refusal {
        wait_for("the refusal", || match self.shard(at).recover().wait() {
            Err(Error::Refused(refusal)) => Some(refusal).filter(&is_expected),
            answer => panic!("{answer:?}"),
        })
    }

    /// Repeats the command while the root group or the monitors are not ready.
    fn recover(&self, arguments: &str) -> serde_json::Value {
        wait_for("a recovery", || {
            let run = self.site.run(&format!("recover-shard 0 --yes --json {arguments}"));
            println!("{run:?}");
            (run.code == Some(0)).then(|| run.json())
        })
    }
}

fn read_state(directory: &Path) -> String {
    let Part(bytes, _) =
        read_set_aside(directory, |_| Ok(Part(Vec::new(), Arc::default()))).expect("a state");
    String::from_utf8(bytes).expect("text")
}

#[test]
#[ignore = "long"]
fn a_shard_that_serves_behind_a_broken_link_is_refused_at_every_member() {
    let cluster = Cluster::start(5);
    let site = &cluster.site;
    let (homes, others) = cluster.homes();
    let (outdated, majority) = (homes[0], &homes[1..]);
    let silent = Vec::from_iter(majority.iter().map(|at| site.url(*at)));

    // Three members cannot reach two, and only the command knows that those run.
    cluster.cut(&[outdated], majority);
    cluster.cut(&others, majority);
    cluster.append(majority[0], "one;");
    cluster.await_refusal(outdated, |it| matches!(it, Refusal::MaybeCutOff(urls) if urls.len() == 2));
    wait_for("the command is the monitor", || {
        let refusal = site.expect(3, "recover-shard 0 --yes");
        refusal.contains(&format!("raftring-ctl reaches {}", silent[0])).then_some(())
    });
    let refusal = site.expect(3, &format!("recover-shard 0 --yes --lost {}", silent.join(",")));
    has(&refusal, "responds to this command");

    // Now one member cannot reach two. The root group's leader is on the larger side, so that member hears it.
    cluster.heal(&others);
    cluster.heal(majority);
    cluster.append(majority[1], "two;");
    let refusal = cluster.await_refusal(outdated, |it| matches!(it, Refusal::StillReached(_))).to_string();
    assert!(others.iter().any(|at| refusal.contains(&format!("{} reaches", site.url(*at)))), "{refusal}");
    for asked in [outdated, others[0]] {
        site.expect(3, &format!("recover-shard 0 --yes -e {}", site.url(asked)));
    }

    cluster.append(majority[1], "three;");
    cluster.heal(&[outdated]);
    site.expect(0, BALANCED);
    assert_eq!(cluster.state(outdated), "one;two;three;");
}

#[test]
#[ignore = "long"]
fn a_survivor_that_has_missed_a_move_goes_on_and_the_later_writes_are_set_aside() {
    let mut cluster = Cluster::start(6);
    let (homes, others) = cluster.homes();
    let (survivor, moved) = (homes[0], homes[1]);
    cluster.append(survivor, "kept;");
    wait_for("the survivor has it", || {
        cluster.shard(survivor).local()?.read(|part| part.0 == b"kept;").wait().ok()?.then_some(())
    });
    cluster.members[survivor] = None;
    remove(&cluster.site, &cluster.site.url(moved));
    cluster.members[moved] = None;
    cluster.append(others[0], "later;");
    let (dead, _) = cluster.homes();
    assert_eq!(dead.len(), 2);
    for &at in &dead {
        assert_eq!(cluster.state(at), "kept;later;");
    }
    for &at in &dead {
        cluster.members[at] = None;
    }

    cluster.restart(survivor);
    let result = cluster.recover(&format!("-e {}", cluster.site.url(survivor)));
    assert_eq!(result["recovered"][0]["url"], cluster.site.url(survivor));
    cluster.append(survivor, "new;");
    assert_eq!(cluster.state(survivor), "kept;new;");

    let (returning, gone) = (homes[2], dead.iter().find(|at| **at != homes[2]).expect("the new replica"));
    remove(&cluster.site, &cluster.site.url(*gone));
    cluster.restart(returning);
    let site = &cluster.site;
    let name =
        wait_for("it is set aside", || cluster.member(returning).shards.status().shards?.set_aside.pop());
    has(&site.expect(7, "status"), &format!("a recovery has lost: {name};"));
    let directory = site.path(&format!("{returning}/{name}"));
    has(&site.expect(0, &format!("log {returning}/{name}")), "later;");
    assert_eq!(read_state(&directory), "kept;later;");
    let entry = format!(
        "after entry {} of term {}",
        result["recovered"][0]["last_index"], result["recovered"][0]["last_term"]
    );
    has(&fs::read_to_string(directory.join("set-aside")).expect("a file"), &entry);
    has(&site.expect(2, &format!("remove {}", site.url(returning))), "has replicas that are set aside");
    let not_set_aside =
        read_set_aside(site.path(&gone.to_string()), |_| Ok(Part(Vec::new(), Arc::default())));
    assert!(matches!(not_set_aside, Err(Failure::Layout(_))));

    fs::remove_dir_all(directory).expect("it is deleted");
    site.expect(0, BALANCED);
    status_when(site, |status| status["problems"] == json!([]));
    assert_eq!(cluster.state(returning), "kept;new;");
}

#[test]
#[ignore = "long"]
fn members_that_are_declared_lost_never_return_and_keep_their_writes() {
    let mut cluster = Cluster::start(5);
    let (homes, others) = cluster.homes();
    let (survivor, lost) = (homes[0], &homes[1..]);
    let urls = Vec::from_iter(lost.iter().map(|at| cluster.site.url(*at)));
    let flag = format!("--lost {}", urls.join(","));
    has(&cluster.site.expect(2, "recover-shard 0 --yes --lost host-without-port"), "has no port");

    cluster.members[lost[1]] = None;
    cluster.append(lost[0], "kept;");
    cluster.restart(lost[1]);
    cluster.members[survivor] = None;
    cluster.append(others[0], "later;");
    for &at in lost {
        cluster.members[at] = None;
    }
    cluster.restart(survivor);

    assert_eq!(cluster.recover(&flag)["recovered"][0]["url"], cluster.site.url(survivor));
    assert_eq!(cluster.state(others[0]), "kept;");
    let site = &cluster.site;
    assert_eq!(site.json(0, BALANCED)["balanced"], true);
    has(&site.expect(3, &format!("recover-shard 0 --yes {flag}")), "is no member: it is removed already");

    let directory = site.path(&lost[0].to_string());
    let new = |_, _: &Path| Ok(Part(Vec::new(), Arc::default()));
    let returned = raftring_member::Shards::open(&directory, site.config(lost[0], 5), LAYOUT, new);
    assert!(matches!(returned.and_then(|member| member.ended().wait()), Err(Failure::Removed)));
    let mut paths = fs::read_dir(&directory).expect("a directory").flatten().map(|entry| entry.path());
    let kept = paths.find(|path| path.to_string_lossy().contains("set-aside-shard-0-")).expect("a replica");
    assert_eq!(read_state(&kept), "kept;later;");
}

#[test]
#[ignore = "long"]
fn the_command_warns_before_it_removes_all_members_of_a_shard() {
    let mut cluster = Cluster::start(7);
    let (homes, _) = cluster.homes();
    for &at in &homes {
        cluster.members[at] = None;
    }
    let lost = Vec::from_iter(homes.iter().map(|at| cluster.site.url(*at))).join(",");
    let is_unconfirmed = |run: &Run| run.code == Some(2);
    let attempt = || Some(cluster.site.run(&format!("recover-shard 0 --lost {lost}"))).filter(is_unconfirmed);
    has(&wait_for("it asks", attempt).err, "no member that responds has a replica of 1 shard: 0.");
}
