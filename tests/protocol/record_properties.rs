//! Properties of the TLS record layer for random records. The checks are shared with the fuzz target, whose corpus runs
//! here as an ordinary test.

use std::path::Path;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use raftring::internals::tls_records::Part;

#[path = "../fuzz/checks/tls.rs"]
mod checks;

use checks::DATA;

/// Types of records, and of the messages in those of a handshake.
const HANDSHAKE: u8 = 22;
const TICKET: u8 = 4;
const KEY_UPDATE: u8 = 24;

/// A handshake message that declares this length.
fn message(typ: u8, len: usize, body: &[u8]) -> Vec<u8> {
    let [.., a, b, c] = len.to_be_bytes();
    [&[typ, a, b, c], body].concat()
}

fn parts(records: &[(u8, Vec<u8>)]) -> Vec<Part<'_>> {
    records.iter().map(|(typ, contents)| Part::Record(*typ, contents)).collect()
}

/// The data and the error of a connection that receives these records.
fn receive(records: &[(u8, Vec<u8>)]) -> (Vec<u8>, Option<String>) {
    checks::check(&parts(records), &[])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    #[ignore = "long"]
    fn data_arrives_whole_between_messages_that_span_records(
        messages in vec((prop::sample::select(vec![KEY_UPDATE, TICKET, DATA]), vec(any::<u8>(), 0..=40_000)), 0..8),
        record_bytes in 1_usize..=16_384,
        read_bytes in vec(1_usize..40_000, 1..4),
    ) {
        let (mut records, mut sent) = (Vec::new(), Vec::new());
        for (kind, mut contents) in messages {
            let typ = if kind == DATA { DATA } else { HANDSHAKE };
            match kind {
                KEY_UPDATE => contents = vec![KEY_UPDATE, 0, 0, 1, 1],
                TICKET => contents = message(TICKET, contents.len(), &contents),
                _ => sent.extend_from_slice(&contents),
            }
            // Some thousand records are enough.
            let record_bytes = record_bytes.max(contents.len() / 500);
            records.extend(contents.chunks(record_bytes).map(|part| (typ, part.to_vec())));
        }
        prop_assert!(checks::check(&parts(&records), &read_bytes) == (sent, None));
    }
}

proptest! {
    #[test]
    fn any_records_are_opened_or_refused(bytes in vec(any::<u8>(), 0..600)) {
        checks::records(&bytes);
    }
}

#[test]
fn the_tls_fuzz_corpus_passes() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/corpus/records");
    let mut seeds = 0;
    for entry in std::fs::read_dir(folder).expect("the corpus is committed") {
        checks::records(&std::fs::read(entry.expect("readable").path()).expect("readable"));
        seeds += 1;
    }
    assert!(seeds >= 8, "{seeds} seeds");
}

#[test]
fn a_ticket_of_several_records_has_a_longest_length_and_no_other_records_inside() {
    const TICKET_BYTES_MAX: usize = 128 << 10;
    let ticket = |len| {
        let bytes = message(TICKET, len, &vec![7; len]);
        bytes.chunks(16_384).map(|part| (HANDSHAKE, part.to_vec())).collect::<Vec<_>>()
    };
    let data = (DATA, vec![1, 2, 3]);
    let longest = [ticket(TICKET_BYTES_MAX), vec![data.clone()]].concat();
    assert_eq!(receive(&longest), (vec![1, 2, 3], None));
    let (opened, error) = receive(&[vec![data.clone()], ticket(TICKET_BYTES_MAX + 1)].concat());
    assert!(opened == [1, 2, 3] && error.is_some());

    for inside in [data, (HANDSHAKE, Vec::new())] {
        let mut records = ticket(20_000);
        records.insert(1, inside);
        let (opened, error) = receive(&records);
        assert!(opened.is_empty() && error.is_some());
    }
}

#[test]
fn records_without_data_end_the_connection_when_there_are_too_many() {
    const WITHOUT_DATA_MAX: usize = 32;
    for empty in
        [(DATA, Vec::new()), (HANDSHAKE, message(TICKET, 0, &[])), (HANDSHAKE, vec![KEY_UPDATE, 0, 0, 1, 0])]
    {
        let some = vec![empty.clone(); WITHOUT_DATA_MAX];
        let data = vec![(DATA, vec![1])];
        assert_eq!(receive(&[&some[..], &data, &some, &data].concat()), (vec![1, 1], None), "{empty:?}");
        let (opened, error) = receive(&[&some[..], &[empty], &data].concat());
        assert!(opened.is_empty() && error.is_some());
    }
}
