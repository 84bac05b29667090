//! Health, the job of a leader, transfers of the leadership, and read replicas.

use std::sync::mpsc::channel;
use std::time::Duration;

use raftring_member::{CALLS_MAX, Config, Failure, LocalCluster, Member, Refusal, recover};
use raftring_testkit::{PATIENCE, eventually};

use crate::cluster::{Site, Words, leader, metric, together, words};

/// Makes `next` the leader, and writes a word in its term. Returns the term, and the number of words.
///
/// A stall of the machine can cause an election at any time. Then the write is refused, and the transfer is repeated.
fn lead_and_write(asked: &Member<Words>, next: &Member<Words>, word: &str) -> (u64, usize) {
    let mut written = None;
    eventually(|| {
        asked.transfer_leadership(&next.status().url).wait().expect("a transfer");
        let Ok(term) = next.leading().wait_timeout(Duration::from_secs(1)) else { return false };
        let term = term.expect("it runs");
        let deposed = next.deposed(term).wait_timeout(Duration::from_millis(1));
        match next.write_in(term, word).wait() {
            Ok(count) => {
                assert!(deposed.is_err(), "it was deposed, and has written in that term");
                written = Some((term, count));
            }
            Err(error) => {
                assert_eq!(error, Refusal::Deposed.into());
                assert_eq!(next.deposed(term).wait_timeout(PATIENCE).ok(), Some(Ok(())), "it still leads");
            }
        }
        written.is_some()
    });
    written.expect("it was written")
}

#[test]
fn a_job_follows_the_leadership_and_a_deposed_leader_cannot_write() {
    let site = Site::new(3);
    let [one, two, three] = together(|at| site.open(at));
    let (term, count) = lead_and_write(&one, &one, "of one");
    let deposed = one.deposed(term);

    // Neither the leader nor its successor is asked.
    let (next_term, next_count) = lead_and_write(&three, &two, "of two");
    assert!(next_term > term && deposed.wait().is_ok());
    assert_eq!(one.write_in(term, "too late").wait(), Err(Refusal::Deposed.into()));
    assert_eq!((count, next_count), (1, 2));
    assert_eq!(words(&one), ["of one", "of two"]);

    assert_eq!(one.transfer_leadership(&site.url(9)).wait(), Err(Refusal::NotAMember.into()));
    let leading = one.leading();
    drop(one);
    match leading.wait() {
        Ok(later) => assert!(later > next_term, "it leads only after another election"),
        Err(error) => assert_eq!(error, Refusal::Ended.into()),
    }
}

#[test]
#[ignore = "long"]
fn the_leadership_goes_to_the_highest_priority_and_follows_a_restart_with_another() -> Result<(), Failure> {
    let configure = |at, config: &mut Config| {
        config.election_timeout = Duration::from_millis(300);
        config.leader_priority = u8::from(at == 2);
    };
    let mut cluster = LocalCluster::start_with(3, configure, |_| Words::default())?;
    eventually(|| cluster.leader() == 2);
    cluster.configure(1, |config| config.leader_priority = 2)?;
    cluster.restart(1)?;
    eventually(|| cluster.leader() == 1);
    Ok(())
}

#[test]
fn the_status_shows_a_voter_that_is_down() {
    let site = Site::new(3);
    let mut members = Vec::from(together::<_, 3>(|at| site.open(at)));
    eventually(|| members.iter().all(|member| member.status().can_lose_voter));
    let down = (leader(&members) + 1) % 3;
    drop(members.remove(down));
    (0..5).for_each(|_| _ = members[0].write("word").wait().expect("a write"));
    eventually(|| {
        let peers = members[leader(&members)].status().peers;
        let lagging = peers.iter().filter(|peer| peer.lag >= 5 && peer.silence >= Duration::from_secs(1));
        peers.len() == 2 && lagging.map(|peer| peer.url.clone()).eq([site.url(down)])
    });
    eventually(|| members.iter().all(|member| !member.status().can_lose_voter));
    assert_eq!(metric(&members[0], "can_lose_voter"), Some(0));

    members.push(site.open(down));
    eventually(|| members.iter().all(|member| member.status().can_lose_voter));
    eventually(|| metric(&members[0], "can_lose_voter") == Some(1));
    eventually(|| members[2].status().applied == members[0].status().committed);
}

#[test]
fn a_voter_that_has_announced_its_stop_serves_and_does_not_count() {
    let site = Site::new(3);
    let mut members = Vec::from(together::<_, 3>(|at| site.open(at)));
    eventually(|| members.iter().all(|member| member.status().can_lose_voter));
    members[2].announce_stop();
    assert!(!members[2].status().can_lose_voter);
    eventually(|| members.iter().all(|member| !member.status().can_lose_voter));
    assert_eq!(members[2].write("draining").wait(), Ok(1));
    drop(members.pop());
    members.push(site.open(2));
    eventually(|| members.iter().all(|member| member.status().can_lose_voter));
}

#[test]
#[ignore = "long"]
fn a_transfer_to_a_voter_that_has_stopped_is_refused_with_its_url() {
    let site = Site::new(3);
    let mut members = Vec::from(together::<_, 3>(|at| {
        let mut config = site.config(at);
        config.timeout = Duration::from_secs(1);
        site.try_open(at, config).expect("a member")
    }));
    drop(members.pop());
    for member in &members {
        let refusal = Err(Refusal::CannotLead(site.url(2)).into());
        eventually(|| member.transfer_leadership(&site.url(2)).wait() == refusal);
    }
}

#[test]
fn a_read_replica_serves_calls_and_never_counts() {
    let site = Site::new(1);
    let config = |at, votes| {
        let mut config = site.config(at);
        config.members = site.urls(0..2);
        config.votes = votes;
        config
    };
    // It bootstraps alone, and then lists the replica.
    drop(site.open(0));
    let voter = site.try_open(0, config(0, true)).expect("a voter");
    let replica = site.try_open(1, config(1, false)).expect("a replica");
    assert_eq!((replica.write("at the replica").wait(), words(&replica).len()), (Ok(1), 1));
    assert_eq!(voter.transfer_leadership(&site.url(1)).wait(), Err(Refusal::NotAVoter.into()));

    drop(replica);
    assert_eq!(voter.write("without it").wait(), Ok(2));
    assert!(matches!(site.try_open(1, config(1, true)), Err(Failure::Config { setting: "votes", .. })));
    let replica = site.try_open(1, config(1, false)).expect("a replica");
    assert_eq!(words(&replica).len(), 2);
    let status = replica.status();
    assert_eq!((status.voters, status.learners, status.replicas), (site.urls([0]), vec![], site.urls([1])));
    assert_eq!(voter.remove(&site.url(1)).wait(), Ok(()));
    assert!(matches!(replica.ended().wait(), Err(Failure::Removed)));
}

#[test]
fn an_overload_does_not_end_the_job_of_a_leader() {
    let site = Site::new(1);
    let (member, (release, released)) = (site.open(0), channel::<()>());
    let term = member.leading().wait().expect("it leads");
    drop(member.read_stale(move |_| released.recv()));
    (1..CALLS_MAX).for_each(|_| drop(member.read_stale(|_| ())));
    assert_eq!(member.write_in(term, "refused").wait(), Err(Refusal::Busy.into()));
    let leading = member.leading();
    drop(release);
    assert_eq!(leading.wait(), Ok(term));
}

#[test]
fn a_recovered_replica_is_a_voter() {
    let site = Site::new(2);
    let voters = together::<_, 2>(|at| site.open(at));
    let mut config = site.config(2);
    config.votes = false;
    let replica = site.try_open(2, config.clone()).expect("a replica");
    assert_eq!(replica.write("kept").wait(), Ok(1));
    drop((replica, voters));
    assert!(recover(site.dir(2), &site.url(2)).expect("a cluster").to_string().contains("as a voter"));
    let advice = site.try_open(2, config).expect_err("it votes").to_string();
    assert!(advice.contains("set `true`") && !advice.contains("delete"), "{advice}");
    assert_eq!(words(&site.open(2)), ["kept"]);
}
