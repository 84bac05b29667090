//! Links that compress.

use raftring::{Priority, StreamKind};

use super::{connected, delivered, settle, written};
use crate::chance::{ms, tally};
use crate::load::Topic;
use crate::plan::{Face, Plan};
use crate::wire::Fault;

const BULK: Topic = Topic::Bytes(Priority::Bulk);

fn plan() -> Plan {
    Plan { has_engines: true, compresses: [true, false, false], ..Plan::default() }
}

#[test]
fn messages_of_any_size_shrink_and_arrive_at_a_core_and_at_an_engine() {
    for face in [None, Some(Face::Thread)] {
        let run = move || {
            let world = connected(Plan { faces: [None, face, None], ..plan() });
            // The payloads of the first messages cannot be compressed.
            world.send(0, &[1], BULK, 16, 0);
            for bytes in [0, 200, 65_528, 65_529, 3 << 20] {
                world.send(0, &[1], BULK, 2, bytes);
            }
            settle(&world);
            assert_eq!(delivered(BULK), 26);
            assert!(tally()["bytes on the wire"] < 2 << 20 && world.nodes[0].saved_bytes() > 4 << 20);
        };
        std::thread::spawn(run).join().expect("it passes");
    }
}

/// The socket takes so many bytes, and the rest of the write is lost with the link.
#[test]
fn a_link_that_is_cut_at_any_byte_delivers_a_prefix_and_its_successor_has_a_new_history() {
    for cut in 1..400 {
        let run = move || {
            let world = connected(Plan { socket_bytes_max: Some(cut + 1_000), ..plan() });
            world.send(0, &[1], BULK, 16, 0);
            world.run_for(ms(1));
            let end = written(&world, StreamKind::Msgapp);
            end.with_pipe(|pipe| pipe.unacked += 1_000);
            for _ in 0..3 {
                world.send(0, &[1], BULK, 1, 600);
            }
            end.inject(Fault::Close);
            world.run_for(ms(500));
            let before = delivered(BULK);
            world.send(0, &[1], BULK, 1, 600);
            settle(&world);
            assert_eq!(delivered(BULK), before + 1, "{cut}");
            before - 16
        };
        assert!(std::thread::spawn(run).join().expect("it passes") <= cut / 50);
    }
}
