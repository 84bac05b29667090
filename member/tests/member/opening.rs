//! A state machine that is opened under the lock of the data directory.

use std::io::{self, BufRead, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};

use raftring_member::{Config, Entry, Failure, Member, StartProgress, StateMachine};

use crate::cluster::{Site, Words};
use crate::erased::Erased;

/// A second member does not open its state in a locked directory.
fn is_locked(dir: &Path) -> bool {
    let config = Config::new("other", "http://localhost:1", ["http://localhost:1"]);
    match Member::<Words>::open_with(dir, config, |_| Err(io::Error::other("it is free"))) {
        Err(Failure::Locked) => true,
        Err(Failure::Open(_)) => false,
        other => panic!("{other:?}"),
    }
}

/// Reports whether the directory is locked when it is opened, and when it is dropped.
struct Witness(Box<Path>, Sender<bool>);

impl Witness {
    fn open(dir: &Path, reports: Sender<bool>) -> io::Result<Erased> {
        reports.send(dir.is_dir() && is_locked(dir)).map_err(io::Error::other)?;
        Ok(Erased::new(Self(dir.into(), reports)))
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        let _ = self.1.send(is_locked(&self.0));
    }
}

impl StateMachine for Witness {
    type Answer = ();

    fn apply(&mut self, _: Entry<'_>) {}

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        Ok(self)
    }
}

#[test]
fn the_lock_is_held_from_before_the_state_is_opened_until_it_is_dropped() {
    let site = Site::new(1);
    let run = |config| {
        let (reports, locks) = channel();
        let outcome = Member::open_with(site.dir(0), config, |dir| Witness::open(dir, reports)).map(drop);
        assert_eq!(locks.try_iter().collect::<Vec<_>>(), [true, true], "{outcome:?}");
        assert!(!is_locked(&site.dir(0)));
        outcome
    };
    run(site.config(0)).expect("a member");
    assert!(matches!(run(site.config(1)), Err(Failure::OtherUrl(_) | Failure::Config { .. })));
    let _in_use = TcpListener::bind(site.url(0).trim_start_matches("http://")).expect("a port");
    assert!(matches!(run(site.config(0)), Err(Failure::Start(_))));
}

#[test]
fn an_error_or_a_panic_of_the_function_fails_only_that_start() {
    let site = Site::new(1);
    let open = |open: fn(&Path) -> io::Result<Words>| {
        let blocking = Member::open_with(site.dir(0), site.config(0), open).map(drop);
        [blocking, Member::start_with(site.dir(0), site.config(0), open).wait().map(drop)]
            .map(|outcome| outcome.map_err(|failure| failure.to_string()))
    };
    let twice = |text: &str| [Err(text.to_owned()), Err(text.to_owned())];
    assert_eq!(
        open(|_| Err(io::Error::other("no key"))),
        twice("the state machine cannot be opened: no key; keep the directory, and correct that cause")
    );
    assert_eq!(open(|_| panic!("no key")), twice("the member has panicked: no key"));
    assert_eq!(open(|_| Ok(Words::default())), [Ok(()), Ok(())]);
}

#[test]
fn a_start_that_is_cancelled_while_it_opens_drops_the_state_and_writes_nothing() {
    let (site, (reports, locks), (release, released)) = (Site::new(1), channel(), channel::<()>());
    let open = move |dir: &Path| Witness::open(dir, reports).inspect(|_| _ = released.recv());
    let starting = Member::start_with(site.dir(0), site.config(0), open);
    let watch = starting.watch();
    assert_eq!((locks.recv(), watch.progress()), (Ok(true), StartProgress::OpeningState));
    let cancelled = starting.cancel();
    drop(release);
    cancelled.wait().expect("no failure");
    assert_eq!((locks.try_recv(), watch.progress()), (Ok(true), StartProgress::Cancelled));
    assert!(site.files(0).is_empty() && !is_locked(&site.dir(0)));
}
