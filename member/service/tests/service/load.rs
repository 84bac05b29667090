//! Writers behind a load balancer.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use raftring_testkit::wait_for;
use serde_json::Value;

use crate::cluster::{Host, send};

const WRITERS: usize = 4;

#[derive(Default)]
struct Shared {
    /// The member that gets no new connections.
    excluded: Mutex<Option<usize>>,
    acknowledged: Mutex<Vec<String>>,
    failures: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

/// Each write has a new key, which is also its value. No write is repeated.
pub(crate) struct Load(Arc<Shared>, Vec<JoinHandle<()>>);

impl Load {
    pub(crate) fn start(host: &Host) -> Self {
        let shared = Arc::new(Shared::default());
        let spawn = |writer| {
            let (shared, host) = (Arc::clone(&shared), *host);
            thread::spawn(move || write(&shared, &host, writer))
        };
        let writers = (0..WRITERS).map(spawn).collect();
        Self(shared, writers)
    }

    /// Connections that are open already go on.
    pub(crate) fn exclude(&self, member: Option<usize>) {
        *self.0.excluded.lock().expect("no panic") = member;
    }

    /// Waits for more writes, and returns the keys of all acknowledged ones.
    pub(crate) fn go_on(&self) -> Vec<String> {
        let acknowledged = || self.0.acknowledged.lock().expect("no panic");
        let goal = acknowledged().len() + 30;
        wait_for("writes", || Some(acknowledged()).filter(|keys| keys.len() >= goal).map(|keys| keys.clone()))
    }

    /// Returns the keys of the acknowledged writes, and the errors of the others.
    pub(crate) fn finish(mut self) -> (Vec<String>, Vec<String>) {
        self.0.is_over.store(true, Relaxed);
        self.1.drain(..).for_each(|writer| writer.join().expect("no panic"));
        let all = |list: &Mutex<Vec<String>>| list.lock().expect("no panic").clone();
        (all(&self.0.acknowledged), all(&self.0.failures))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
    }
}

fn write(shared: &Shared, host: &Host, writer: usize) {
    for number in (writer..).take_while(|_| !shared.is_over.load(Relaxed)) {
        let (at, key) = (number % 3, format!("{writer}-{number}"));
        let excluded = shared.excluded.lock().expect("no panic");
        if *excluded == Some(at) {
            continue;
        }
        let socket = host.connect(at);
        drop(excluded);
        let (list, item) = match socket.and_then(|socket| send(socket, &format!("PUT /kv/{key}"), "", &key)) {
            Ok(response) if response.status == 200 => (&shared.acknowledged, key),
            failed => (&shared.failures, format!("{key} at {at}: {:?}", failed.map(|it| it.text()))),
        };
        list.lock().expect("no panic").push(item);
    }
}

#[track_caller]
pub(crate) fn assert_has(records: &[Value], keys: &[String]) {
    for key in keys {
        let at = records.binary_search_by_key(&Some(&**key), |record| record["key"].as_str());
        assert!(at.is_ok_and(|at| records[at]["value"] == *key), "{key} is lost");
    }
}
