//! Starts that are awaited, watched and cancelled.

use std::io::{self, BufRead, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use raftring_member::{Config, Entry, Failure, Member, StartProgress, StartWatch, Starting, StateMachine};
use raftring_testkit::eventually;

use crate::cluster::{Site, Words, together, words};
use crate::erased::Erased;

/// Several times what `restore` gets from one read of the file.
const STATE_BYTES: u64 = 2 << 20;

/// Counts its writes. `restore` and `apply` block while their gates are locked.
#[derive(Clone, Default)]
struct Gated(Arc<Gates>);

#[derive(Default)]
struct Gates {
    restore: Mutex<()>,
    apply: Mutex<()>,
    restores_begun: AtomicUsize,
    restores_finished: AtomicUsize,
    applies: AtomicUsize,
}

impl StateMachine for Gated {
    type Answer = ();

    fn apply(&mut self, _: Entry<'_>) {
        self.0.applies.fetch_add(1, SeqCst);
        drop(self.0.apply.lock());
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&vec![7; STATE_BYTES as usize])
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        self.0.restores_begun.fetch_add(1, SeqCst);
        drop(self.0.restore.lock());
        assert_eq!(io::copy(from, &mut io::sink())?, STATE_BYTES);
        self.0.restores_finished.fetch_add(1, SeqCst);
        Ok(self)
    }
}

fn start(site: &Site, at: usize) -> Starting<Words> {
    Member::start(site.dir(at), site.config(at), Words::default())
}

#[track_caller]
fn wait_for(watch: &StartWatch, text: &str) {
    eventually(|| watch.progress().to_string().contains(text));
}

fn listen(site: &Site, at: usize) -> TcpListener {
    TcpListener::bind(&site.url(at)["http://".len()..]).expect("a free port")
}

#[test]
fn one_async_thread_starts_three_members() {
    let site = Site::new(3);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let starts = [0, 1, 2].map(|at| start(&site, at));
    let watch = starts[0].watch();
    let task = runtime.spawn(async {
        let mut members = Vec::new();
        for mut starting in starts {
            members.push((&mut starting).await.expect("a member"));
            starting.cancel().await.expect("there is nothing to cancel");
        }
        members
    });
    let members = runtime.block_on(task).expect("no panic");
    assert_eq!((members[0].write("a").wait(), words(&members[2])), (Ok(1), vec!["a".to_owned()]));
    assert_eq!(watch.progress(), StartProgress::Started);
    assert!(watch.metrics_text().contains("raftring_member_applied_index"));
}

#[test]
fn a_failure_reaches_the_caller_and_the_watch() {
    let site = Site::new(1);
    let starting = Member::start(site.dir(0), Config::new("", site.url(0), [""; 0]), Words::default());
    let watch = starting.watch();
    let failure = starting.wait().expect_err("no name");
    assert!(matches!(failure, Failure::Config { setting: "name", .. }));
    assert_eq!(watch.progress(), StartProgress::Failed(failure.to_string()));
}

#[test]
fn a_start_names_the_missing_member_and_is_cancelled() {
    let site = Site::new(2);
    // It accepts connections, and never responds.
    let silent = listen(&site, 1);
    let starting = start(&site, 0);
    let watch = starting.watch();
    wait_for(&watch, &format!("finding the cluster: {} does not answer", site.url(1)));
    assert_eq!(watch.metrics_text(), "");
    starting.cancel().wait().expect("it is released");
    assert_eq!(watch.progress(), StartProgress::Cancelled);
    drop((silent, listen(&site, 0)));
    let [one, _two] = together(|at| site.open(at));
    assert_eq!(one.write("a").wait(), Ok(1));
}

#[test]
fn a_start_that_is_not_admitted_has_metrics_and_is_cancelled() {
    let site = Site::new(2);
    let [one, _two] = together(|at| {
        let mut config = site.config(at);
        config.require_allow = true;
        site.try_open(at, config).expect("a member")
    });
    let starting = start(&site, 2);
    wait_for(&starting.watch(), "joining the cluster: no leader has admitted it");
    assert!(!starting.watch().metrics_text().is_empty());
    // The member's own metrics begin with the first report of the Raft thread, which the start does not wait for.
    eventually(|| starting.watch().metrics_text().contains("raftring_member_"));
    starting.cancel().wait().expect("it is released");
    one.allow(&site.url(2)).wait().expect("a leader");
    assert_eq!(start(&site, 2).wait().expect("a member").write("a").wait(), Ok(1));
}

#[test]
fn a_cancellation_interrupts_the_restore_of_a_received_or_an_own_snapshot() {
    let site = Site::new(2);
    let start = |at, state: &Gated| Member::start(site.dir(at), site.config(at), Erased::new(state.clone()));
    let _members = [0, 1].map(|at| start(at, &Gated::default())).map(|it| it.wait().expect("a member"));
    let is_received = |progress| progress == StartProgress::Restoring { bytes_left: STATE_BYTES };
    let is_own = |progress| matches!(progress, StartProgress::Replaying { bytes } if bytes >= STATE_BYTES);
    for is_expected in [is_received as fn(StartProgress) -> bool, is_own] {
        let state = Gated::default();
        let gate = state.0.restore.lock();
        let starting = start(2, &state);
        eventually(|| state.0.restores_begun.load(SeqCst) == 1 && is_expected(starting.watch().progress()));
        let released = starting.cancel();
        drop(gate);
        released.wait().expect("it is released");
        assert_eq!((state.0.restores_finished.load(SeqCst), Arc::strong_count(&state.0)), (0, 1));
    }
    assert_eq!(start(2, &Gated::default()).wait().expect("a member").write("").wait(), Ok(()));
}

#[test]
fn dropping_a_start_waits_for_no_state_machine_and_skips_the_rest_of_the_log() {
    const WRITES: usize = 3_000;
    let site = Site::new(1);
    let start = |state: &Gated| {
        let mut config = site.config(0);
        config.log_bytes = 64 << 20;
        Member::start(site.dir(0), config, Erased::new(state.clone()))
    };
    let member = start(&Gated::default()).wait().expect("a member");
    let writes: Vec<_> = (0..WRITES).map(|_| member.write("")).collect();
    assert!(writes.into_iter().all(|write| write.wait().is_ok()));
    drop(member);

    let state = Gated::default();
    let gate = state.0.apply.lock();
    let starting = start(&state);
    let watch = starting.watch();
    eventually(|| watch.progress() == StartProgress::Started && state.0.applies.load(SeqCst) > 0);
    drop(starting);
    assert!(matches!(start(&Gated::default()).wait(), Err(Failure::Locked)));
    drop(gate);
    eventually(|| watch.progress() == StartProgress::Cancelled);
    assert!(state.0.applies.load(SeqCst) < WRITES);

    let state = Gated::default();
    let member = start(&state).wait().expect("a member");
    assert_eq!(member.read(|state| state.get::<Gated>().0.applies.load(SeqCst)).wait(), Ok(WRITES));
}
