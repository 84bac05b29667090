//! `stop` completes in time from every state and leaves no task, operation, block or descriptor behind.

mod setup;

use std::net::TcpListener;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{Application, CLUSTER, Member, app};
use raftring::{Config, Event, Placement, StopHandle, Transport};
use raftring_testkit::own_process::is_alone;
use raftring_testkit::wait_until;
use setup::{
    IN_TIME, alone, any, at_once, check, long_timeouts, member_with_long_timeouts, pair, pair_with_process,
    request, say, stop, wait_for_operations,
};

#[test]
fn stop_while_a_connect_gets_no_answer() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        let black_hole = DeadEndpoint::silent();
        let one = member_with_long_timeouts(cores);
        one.transport().add_peer(2, [black_hole.url()]).expect("a valid peer");
        wait_for_operations(cores, &one, 2);
        stop(&one);
    });
}

#[test]
fn stop_while_a_dial_waits_for_the_response() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        let silent = TcpListener::bind(any()).expect("a free port");
        let one = member_with_long_timeouts(cores);
        let url = format!("http://{}", silent.local_addr().expect("bound"));
        one.transport().add_peer(2, [url]).expect("a valid peer");
        let _accepted = [silent.accept().expect("a dial"), silent.accept().expect("a dial")];
        wait_for_operations(cores, &one, 2);
        stop(&one);
    });
}

#[test]
fn stop_while_a_handshake_is_incomplete() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        let one = member_with_long_timeouts(cores);
        let _halves = ["", "GET /raft", "POST /raft HTTP/1.1\r\n"].map(|half| say(&one, half));
        wait_for_operations(cores, &one, 3);
        stop(&one);
    });
}

#[test]
fn stop_while_a_write_is_stalled() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        let one = Member::start(1, cores, any(), |config| {
            long_timeouts(config);
            config.write_timeout = Duration::from_secs(1);
        });
        one.transport().add_peer(2, ["http://127.0.0.1:1"]).expect("a valid peer");
        let mut unread = Vec::new();
        let mut message = app(1, 1);
        message.entries[0].data = Some(vec![7; 64 << 10].into());
        wait_until("it is stalled", || {
            // On a slow machine the write may time out before the queue is long; then another stream is opened.
            if one.application.count(|event| matches!(event, Event::WriterDown { .. })) == unread.len() {
                unread.push(say(&one, &request("msgapp")));
                let up = || one.application.count(|event| matches!(event, Event::StreamUp { .. }));
                wait_until("it is up", || up() == unread.len());
            }
            one.transport().send(std::iter::repeat_n(message.clone(), 16));
            one.transport().queued(2).0 > 100
        });
        stop(&one);
    });
}

#[test]
fn stop_while_connections_are_handed_over() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        let one = Member::start(1, cores, any(), |config| {
            long_timeouts(config);
            config.placement = Placement::Core(0);
        });
        let far = cores.count() - 1;
        one.transport().add_peer_on(far, 2, ["http://127.0.0.1:1"]).expect("a valid peer");
        // The connections wait in the core's message queue while it is busy.
        let (go_on, waits) = channel::<()>();
        let busy = move || async move { _ = waits.recv() };
        cores.spawn(far, busy).expect("a core");
        let _streams = ["msgapp", "message"].map(|stream| say(&one, &request(stream)));
        std::thread::sleep(Duration::from_millis(100));
        let stopped = one.transport().stop();
        drop(go_on);
        assert!(stopped.wait(IN_TIME), "it stops");
    });
}

#[test]
fn stop_while_the_application_accepts_no_messages() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        let pair = pair_with_process(cores, |_| ());
        assert_eq!(pair.one.transport().send((1..=1_000).map(|index| app(index, 1))).accepted, 1_000);
        wait_until("the transport waits for the application", || {
            (0..cores.count()).any(|core| cores.stats(core).expect("a core").host_full_waits > 0)
        });
        stop(&pair.two);
        stop(&pair.one);
    });
}

#[test]
fn stop_from_inside_process() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        let transport: Arc<Mutex<Option<Transport>>> = Arc::default();
        let stop_handle: Arc<OnceLock<StopHandle>> = Arc::default();
        let (own, of_host) = (Arc::clone(&transport), Arc::clone(&stop_handle));
        let pair = pair_with_process(cores, move |messages| {
            messages.clear();
            if let Some(own) = own.lock().expect("no panic").take() {
                let _ = of_host.set(own.stop());
            }
        });
        *transport.lock().expect("no panic") = Some(pair.two.transport().clone());
        assert_eq!(pair.one.transport().send((1..=100).map(|index| app(index, 1))).accepted, 100);
        wait_until("it stops itself", || stop_handle.get().is_some_and(StopHandle::is_complete));
        stop(&pair.one);
    });
}

#[test]
fn two_concurrent_stops() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        let pair = pair(cores);
        at_once(|| stop(&pair.one), || stop(&pair.one));
        stop(&pair.two);
    });
}

#[test]
fn stop_while_a_peer_is_removed_or_moved() {
    if !is_alone() {
        return;
    }
    check(|cores| {
        for round in 0..10 {
            let pair = pair(cores);
            let one = pair.one.transport();
            at_once(
                || {
                    // If the transport stops first, there is nothing to move or remove.
                    let moved = one.move_peer(2, round % cores.count());
                    assert!(moved.map_or(true, |ending| ending.wait(IN_TIME)));
                    assert!(one.remove_peer(2).wait(IN_TIME));
                },
                || stop(&pair.one),
            );
            stop(&pair.two);
        }
    });
}

#[test]
fn cores_stopped_before_their_transports_run_until_the_last_one_stops() {
    if !is_alone() {
        return;
    }
    alone(|cores| {
        let pair = pair(cores);
        // The closure owns the pair, so a panic stops the transports and the thread ends.
        std::thread::scope(move |scope| {
            let ends = scope.spawn(|| cores.stop());
            wait_until("the cores accept no new transport", || {
                let refused = Transport::start(Config::new(9, CLUSTER), cores, Application::new());
                refused.map(|started| started.stop()).is_err()
            });
            pair.one.transport().send([app(1, 1)]);
            assert!(
                pair.two.application.next(IN_TIME).is_some(),
                "the cores run until the last transport stops"
            );
            stop(&pair.one);
            stop(&pair.two);
            ends.join().expect("the cores end with the last transport");
        });
    });
}

/// A core cannot wait for itself. That must not keep other threads from waiting for it.
#[test]
fn cores_have_ended_when_stop_returns_even_if_a_core_has_called_it_before() {
    if !is_alone() {
        return;
    }
    alone(|cores| {
        let (own, (stopped, is_stopped)) = (cores.clone(), channel());
        let stop_and_go_on = move || async move {
            own.stop();
            let _ = stopped.send(());
            std::thread::sleep(Duration::from_millis(100));
        };
        cores.spawn(0, stop_and_go_on).expect("a core");
        is_stopped.recv().expect("a core does not wait");
        cores.stop();
        assert!(cores.begin_stop().is_complete());
    });
}
