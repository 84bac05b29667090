//! The conventions of a channel, and questions to a seed.

use std::sync::mpsc::{RecvTimeoutError, SendError, TryRecvError};
use std::thread;
use std::time::Duration;

use raftring::{AskError, GetOptions, Input, Inputs, MemberId, blocking_ask};
use raftring_testkit::PATIENCE;

use super::config;

#[test]
fn a_client_waits_for_room_and_a_stop_ends_both_sides() {
    let (peers, mut inputs) = Inputs::start(config(1)).expect("it starts");
    assert!(matches!(inputs.try_recv(), Err(TryRecvError::Empty)));
    assert!(matches!(inputs.recv_timeout(Duration::ZERO), Err(RecvTimeoutError::Timeout)));
    let sender = inputs.sender();
    let full = (0_u64..).find(|number| sender.try_send(*number).is_err()).expect("a limit");
    let client = thread::spawn(move || (full..).try_for_each(|number| sender.blocking_send(number)));
    assert!(matches!(inputs.recv_timeout(Duration::ZERO), Ok(Input::Local(0))));
    let mut taken = 1;
    while let Some(input) = inputs.recv() {
        assert!(matches!(input, Input::Local(number) if number == taken));
        taken += 1;
        if taken == 3 * full {
            assert!(peers.stop().wait());
        }
    }
    assert_eq!(client.join().expect("no panic"), Err(SendError(taken)));
    assert!(matches!(inputs.try_recv(), Err(TryRecvError::Disconnected)));
    assert!(matches!(inputs.recv_timeout(Duration::MAX), Err(RecvTimeoutError::Disconnected)));
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn a_task_polls_and_collects_until_the_stop() {
    let (peers, mut inputs) = raftring::TokioInputs::start(config(1)).await.expect("it starts");
    let sender = inputs.sender();
    let client = tokio::spawn(async move {
        for number in 0..200_000 {
            sender.send(number).await.expect("the engine runs");
        }
        peers.stop().await
    });
    assert!(matches!(std::future::poll_fn(|cx| inputs.poll_recv(cx)).await, Some(Input::Local(0))));
    let mut rest = Vec::new();
    while let count @ 1.. = inputs.recv_many(&mut rest, 1_000).await {
        assert!(count <= 1_000);
    }
    assert_eq!(rest.len(), 199_999);
    assert!(inputs.recv().await.is_none() && client.await.expect("no panic"));
}

#[test]
fn a_program_that_calls_receive_declines_questions_without_seeing_them() {
    let mut config = config(1);
    config.route_timeout = PATIENCE;
    let (peers, mut inputs) = Inputs::<()>::start(config).expect("it starts");
    let seed = format!(" {}/", peers.local_addrs()[0]);
    let engine = thread::spawn(move || inputs.receive(None));
    let ask = |bytes| blocking_ask(&seed, vec![0; bytes], &GetOptions::within(PATIENCE));
    assert_eq!([16_384, 16_385].map(ask), [Err(AskError::Declined), Err(AskError::TooLarge)]);
    peers.stop();
    assert!(matches!(engine.join(), Ok(Some(Input::Stopped))));
}

#[test]
fn the_refusal_of_a_url_has_no_password() {
    let error =
        blocking_ask("user:secret@127.0.0.1:1", "", &GetOptions::default()).expect_err("it has a user");
    assert!(error.to_string().contains("\"http://***@127.0.0.1:1\""), "{error}");
}

#[test]
fn the_id_of_a_name_never_changes() {
    assert_eq!(MemberId::from_name("abc"), MemberId(0xa999_3e36_4706_816a));
}
