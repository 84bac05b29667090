//! No other task on tokio starves an engine, or holds its messages back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc;
use std::task::{Context, Waker};

use raftring::{Input, Inputs, Priority, TokioInputs};
use raftring_testkit::PATIENCE;

use super::{config, connect};
use crate::common::peer_stats;

/// This is several times tokio's budget of a task, and too few to fill a queue.
const CALLS: usize = 1_000;

/// Checks that another task gets its turn during a loop of calls that complete at once.
async fn assert_yields(call: impl AsyncFn()) {
    let has_run = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_run);
    tokio::spawn(async move { flag.store(true, SeqCst) });
    for _ in 0..CALLS {
        call().await;
    }
    assert!(has_run.load(SeqCst));
}

#[tokio::test]
async fn calls_that_complete_at_once_let_other_tasks_run() {
    let (one, mut inputs) = TokioInputs::<()>::start(config(1)).await.expect("it starts");
    let (two, _its_inputs) = TokioInputs::<()>::start(config(2)).await.expect("it starts");
    connect("http", &one, &two);
    while !matches!(inputs.recv().await, Some(Input::Connected { priority: Priority::Bulk, .. })) {}
    let sender = inputs.sender();
    assert_yields(async || one.send(2, Priority::Bulk, "a").await.expect("it is connected")).await;
    assert_yields(async || sender.send(()).await.expect("the engine runs")).await;
    let removed = one.remove_peer(3);
    removed.clone().await;
    assert_yields(async || _ = removed.clone().await).await;
}

#[test]
fn an_engine_writes_its_messages_while_a_task_that_has_sent_is_busy() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    let (one, mut inputs) = runtime.block_on(TokioInputs::<()>::start(config(1))).expect("it starts");
    let (two, mut its_inputs) = Inputs::<()>::start(config(2)).expect("it starts");
    connect("http", &one, &two);
    runtime.block_on(async {
        while !matches!(inputs.recv().await, Some(Input::Connected { priority: Priority::Bulk, .. })) {}
    });

    // The busy task keeps the flusher in the LIFO slot of its worker, until this test ends.
    let (_release, released) = mpsc::channel::<()>();
    let (has_sent, sent) = mpsc::channel();
    let peers = one.clone();
    runtime.spawn(async move {
        peers.try_send(2, Priority::Bulk, "busy").expect("it is connected");
        peers.flush();
        has_sent.send(()).expect("the test runs");
        released.recv()
    });
    sent.recv().expect("the task runs");

    let _context = runtime.enter();
    one.try_send(2, Priority::Bulk, "engine").expect("it is connected");
    while inputs.poll_recv(&mut Context::from_waker(Waker::noop())).is_ready() {}
    // Otherwise only the core's next tick would write the message.
    assert_eq!(peer_stats(one.transport(), 2).msgapp.unflushed_bytes, 0);
    let mut next = || its_inputs.recv_timeout(PATIENCE).expect("an input");
    while !matches!(next(), Input::Message { bytes, .. } if bytes == "engine") {}
}
