//! Writes and reads.

use std::io::{self, BufRead, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring_member::{
    ClientId, Entry, Error, Failure, FrozenView, Member, Pending, Refusal, StateMachine, WRITE_BYTES_MAX,
};
use raftring_testkit::eventually;

use crate::cluster::{Site, leader, metric, together, words};
use crate::erased::Erased;

#[test]
fn every_member_writes_in_order_and_reads_all_writes() {
    let site = Site::new(3);
    let members = together::<_, 3>(|at| {
        let mut config = site.config(at);
        // A member that needs a snapshot would not know the outcome of its writes.
        config.log_bytes = 64 << 20;
        site.try_open(at, config).expect("a member")
    });
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let mut expected = Vec::new();
    for (at, member) in members.iter().enumerate() {
        let new: Vec<_> = (0..1_500).map(|number| format!("{at}-{number}")).collect();
        let pending: Vec<_> = new.iter().map(|word| member.write(&**word)).collect();
        // What is on its way is sent again.
        member.transport().break_connections(members[0].transport().id());
        for (word, pending) in new.into_iter().zip(pending) {
            expected.push(word);
            assert_eq!(runtime.block_on(pending), Ok(expected.len()));
        }
        assert_eq!(words(&members[(at + 1) % 3]), expected);
    }
    assert_eq!(members[2].write(vec![b'x'; WRITE_BYTES_MAX]).wait(), Ok(expected.len() + 1));
    assert_eq!(members[2].write(vec![b'x'; WRITE_BYTES_MAX + 1]).wait(), Err(Refusal::TooLarge.into()));
    assert_eq!(members[1].write("").wait(), Ok(expected.len() + 2));
    assert!(members[0].transport().metrics_text().contains("etcd_network_peer_sent_bytes_total"));
}

#[test]
fn a_write_that_is_repeated_at_another_member_is_applied_once() {
    let site = Site::new(2);
    let [one, two] = together(|at| site.open(at));
    let client = one.new_client().wait().expect("an id");
    assert_eq!(one.write_once(client, 1, "first").wait(), Ok(1));
    // It has the clients from a snapshot.
    let three = site.open(2);
    assert_eq!(three.write_once(client, 1, "first").wait(), Err(Error::AppliedBefore));
    assert_eq!(two.write_once(client, 2, "second").wait(), Ok(2));
    assert_eq!(one.write_once(client, 1, "first").wait(), Err(Refusal::OldNumber.into()));
    assert_eq!(one.write_once(ClientId(0), 1, "none").wait(), Err(Refusal::UnknownClient.into()));
    assert_eq!(words(&three), ["first", "second"]);
}

#[test]
fn without_a_majority_calls_are_refused_and_have_no_effect() {
    let site = Site::new(2);
    drop(together::<_, 2>(|at| site.open(at)));
    let mut config = site.config(0);
    config.timeout = Duration::from_millis(100);
    let alone = site.try_open(0, config).expect("it waits for no other");
    assert_eq!(alone.write("late").wait(), Err(Refusal::NoLeader.into()));
    assert_eq!(alone.read(|_| ()).wait(), Err(Refusal::NoLeader.into()));
    assert_eq!(alone.backup().wait().err(), Some(Refusal::NoLeader.into()));
    assert_eq!(alone.read_stale(|words| words.0.len()).wait(), Ok(0));
    assert_eq!(words(&site.open(1)), [""; 0]);
}

#[test]
fn a_leader_that_stops_is_replaced_and_refuses_calls() {
    let site = Site::new(3);
    let members = together::<_, 3>(|at| site.open(at));
    let at = leader(&members);
    let (leader, other) = (&members[at], &members[(at + 1) % 3]);
    let shows_a_leader = || metric(leader, "has_leader") == Some(1);
    eventually(shows_a_leader);
    leader.stop().wait().expect("no failure");
    assert!(!shows_a_leader());
    let status = leader.status();
    assert_eq!((status.is_running, status.leader, status.can_lose_voter), (false, None, false));
    assert_eq!(other.write("next").wait(), Ok(1));
    assert_eq!(leader.write("late").wait(), Err(Refusal::Ended.into()));
    assert_eq!(leader.read(|_| ()).wait(), Err(Refusal::Ended.into()));
}

#[test]
fn a_panic_ends_the_member_in_a_write_but_not_in_a_read() {
    let site = Site::new(1);
    let member = site.open(0);
    assert_eq!(member.read(|words| words.0[0].len()).wait(), Err(Refusal::Panicked.into()));
    assert_eq!(member.write("fine").wait(), Ok(1));
    assert_eq!(member.write("panic").wait(), Err(Error::Unknown));
    assert!(
        matches!(member.ended().wait(), Err(Failure::Panicked(text)) if text.contains("as it was told") && text.contains("before the answer to write"))
    );
}

#[test]
fn a_read_may_hold_the_last_handle() {
    let site = Site::new(1);
    let member = site.open(0);
    let (ended, last, (release, released)) =
        (member.ended(), member.clone(), std::sync::mpsc::channel::<()>());
    let read = member.read(move |_| drop((released.recv(), last)));
    drop((member, release));
    assert!(read.wait().is_ok() && ended.wait().is_ok());
}

#[test]
fn a_stop_finishes_the_calls_that_wait_and_refuses_later_ones() {
    let site = Site::new(3);
    let members = together::<_, 3>(|at| site.open(at));
    let at = leader(&members);
    for (round, at) in [at, (at + 1) % 3].into_iter().enumerate() {
        let writes: Vec<_> = (0..20).map(|_| members[at].write("word")).collect();
        let (read, backup, stopped) = (members[at].read(|_| ()), members[at].backup(), members[at].stop());
        assert_eq!(members[at].write("late").wait(), Err(Refusal::Ended.into()));
        let answers: Result<Vec<_>, _> = writes.into_iter().map(|write| write.wait()).collect();
        assert_eq!(answers, Ok((1..=20).map(|count| 20 * round + count).collect()));
        assert!(read.wait().is_ok() && backup.wait().is_ok() && stopped.wait().is_ok());
    }
}

#[test]
fn a_read_that_waits_for_its_own_member_gets_an_error() {
    let (site, other_site) = (Site::new(1), Site::new(1));
    let (member, other) = (site.open(0), other_site.open(0));
    let (own, term) = (member.clone(), member.leading().wait().expect("a term"));
    let errors = member.read(move |_| {
        [
            own.write("goes on").wait().err(),
            own.new_client().wait().err(),
            own.read(|_| ()).wait().err(),
            own.read_stale(|_| ()).wait_timeout(Duration::MAX).expect("no timeout").err(),
            own.backup().wait().err(),
            own.leading().wait().err(),
            own.deposed(term).wait().err(),
            own.changed(&own.status()).wait().err(),
        ]
    });
    assert_eq!(errors.wait(), Ok([const { Some(Error::WouldDeadlock) }; 8]));
    assert_eq!(member.write("next").wait(), Ok(2));
    assert_eq!(member.read(move |_| other.write("word").wait()).wait(), Ok(Ok(1)));

    let (own, earlier) = (member.clone(), member.write("earlier"));
    member.write("later").wait().expect("a write");
    let without_blocking =
        move |_: &_| (earlier.wait(), own.read(|_| ()).wait_timeout(Duration::ZERO).is_err());
    assert_eq!(member.read(without_blocking).wait(), Ok((Ok(3), true)));
}

#[test]
#[ignore = "long"]
fn a_read_does_not_wait_for_a_change_of_members_or_for_the_end() {
    let site = Site::new(2);
    drop(together::<_, 2>(|at| site.open(at)));
    let mut config = site.config(0);
    config.timeout = Duration::from_secs(3);
    let alone = site.try_open(0, config).expect("it waits for no other");
    let (own, other) = (alone.clone(), site.url(1));
    let waits = alone.read_stale(move |_| {
        let changes = [Member::allow, Member::remove, Member::transfer_leadership];
        (
            changes.map(|change| change(&own, &other)).map(Pending::wait),
            [own.ended().wait(), own.stop().wait()],
        )
    });
    let (changes, ends) = waits.wait().expect("a read");
    assert_eq!(changes, [const { Err(Error::WouldDeadlock) }; 3]);
    assert!(matches!(ends, [Err(Failure::WouldDeadlock), Err(Failure::WouldDeadlock)]));
    alone.ended().wait().expect("the stop goes on");
}

/// Waits for its own member in `apply` and in its view.
struct Impatient(Arc<Mutex<Option<Member<Erased>>>>);

impl Impatient {
    fn member(&self) -> Member<Erased> {
        self.0.lock().expect("no panic").clone().expect("it has started")
    }
}

impl StateMachine for Impatient {
    type Answer = ();

    fn apply(&mut self, _: Entry<'_>) {
        assert_eq!(self.member().read(|_| ()).wait(), Err(Error::WouldDeadlock));
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        Ok(self)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let member = self.member();
        Some(Box::new(move |_| match (member.backup().wait(), member.ended().wait()) {
            (Err(Error::WouldDeadlock | Error::Refused(Refusal::Ended)), Err(Failure::WouldDeadlock)) => {
                Ok(())
            }
            _ => Err(io::Error::other("the view has waited")),
        }))
    }
}

#[test]
fn apply_and_a_view_that_wait_for_their_own_member_get_an_error_and_stop_nothing() {
    let (site, handle) = (Site::new(1), Arc::<Mutex<_>>::default());
    let state = Erased::new(Impatient(Arc::clone(&handle)));
    let member = Member::open(site.dir(0), site.config(0), state).expect("a member");
    *handle.lock().expect("no panic") = Some(member.clone());
    assert_eq!(member.write("").wait(), Ok(()));
    member.backup().wait().expect("a backup");
    member.stop().wait().expect("no failure");
}
