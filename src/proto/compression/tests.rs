use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use zstd_safe::CParameter;

use super::*;

fn noise(seed: u64, bytes: usize) -> Bytes {
    let mut noise = vec![0; bytes];
    SmallRng::seed_from_u64(seed).fill_bytes(&mut noise);
    noise.into()
}

/// Sends one write as a link does, and checks what arrives. Returns true if it was compressed.
fn send(compressor: &mut Compressor, decompressor: &mut Decompressor, write: &Bytes) -> bool {
    let mut chain = Chain::from(write.slice(..write.len() / 3));
    chain.push_payload(write.slice(write.len() / 3..));
    if !compressor.wants(&chain) {
        return false;
    }
    for piece in write.chunks(PIECE_BYTES) {
        let frame = compressor.compress(&chain, piece.len()).expect("it compresses");
        chain.advance(piece.len());
        assert!(frame.len() <= HEAD_BYTES + BODY_BYTES_MAX);
        assert!(decompressor.decompress(&frame[HEAD_BYTES..]).is_ok_and(|got| got == piece));
    }
    true
}

#[test]
fn a_write_shrinks_by_what_earlier_writes_have_said_in_the_stated_memory() {
    let mut compressor = Compressor::default();
    let mut decompressor = Decompressor::default();
    let record = noise(0, 2_000);
    for _ in 0..500 {
        assert!(send(&mut compressor, &mut decompressor, &record));
    }
    assert!(send(&mut compressor, &mut decompressor, &record.repeat(500).into()));
    let sizes = compressor.take_sizes();
    assert!(sizes.before == 2_000_000 && sizes.after < 50_000, "{sizes:?}");

    let of_sender = compressor.encoder.expect("it has one").0.sizeof();
    let of_receiver = decompressor.decoder.expect("it has one").context.sizeof() + 2 * PIECE_BYTES;
    assert!(of_receiver <= DECOMPRESSOR_BYTES, "{of_receiver}");
    let quarters = (of_sender + of_receiver).div_ceil(1 << 18);
    let claim = format!("takes up to {} MiB at each end", quarters as f64 / 4.0);
    assert!(include_str!("../../../docs/transport/runtime.md").contains(&claim), "{claim}");
}

#[test]
fn noise_is_soon_sent_as_it_is_and_text_is_compressed_again() {
    for bytes in [1_000, PIECE_BYTES, 1 << 20] {
        let mut compressor = Compressor::default();
        let mut decompressor = Decompressor::default();
        let writes = (64 << 20) / bytes;
        let tried =
            (0..writes).filter(|seed| send(&mut compressor, &mut decompressor, &noise(*seed as u64, bytes)));
        assert!(tried.count() <= writes / 16, "{bytes}");
        let text = Bytes::from(vec![b'a'; bytes]);
        assert!((0..=SKIPPED_BYTES_MAX / bytes + 1).any(|_| send(&mut compressor, &mut decompressor, &text)));
    }
}

#[test]
fn a_piece_or_a_window_beyond_the_limits_is_refused() {
    for (window_log, bytes, is_valid) in [
        (WINDOW_LOG, PIECE_BYTES, true),
        (WINDOW_LOG, PIECE_BYTES + 1, false),
        (WINDOW_LOG, 8 << 20, false),
        (27, 1, false),
    ] {
        let mut encoder = zstd::Encoder::new().expect("memory");
        encoder.0.set_parameter(CParameter::WindowLog(window_log)).expect("it is valid");
        let mut body = Vec::with_capacity(BODY_BYTES_MAX);
        encoder.compress([&vec![0; bytes][..]].into_iter(), &mut body).expect("it compresses");
        assert_eq!(Decompressor::default().decompress(&body).is_ok(), is_valid, "{window_log}, {bytes}");
    }
}

/// A line of a log, with about 70 bytes.
fn record(random: &mut SmallRng) -> Vec<u8> {
    let [second, package, version] = [60, 500, 20].map(|limit| random.random_range(0..limit));
    format!("2027-01-03 10:15:{second:02} status half-installed libexample{package}:amd64 1.{version}-2\n")
        .into()
}

#[test]
#[ignore = "long"]
fn random_values_do_not_turn_compression_off_for_the_records_between_them() {
    let mut random = SmallRng::seed_from_u64(1);
    for value_bytes in [2 << 10, 64 << 10, 1 << 20] {
        let mut messages = Vec::new();
        for seed in 0..(4 << 20) / value_bytes {
            messages.push(noise(seed as u64, value_bytes));
            messages.extend(
                (0..value_bytes >> 11).map(|_| Bytes::from([(); 29].map(|()| record(&mut random)).concat())),
            );
        }
        let bursts =
            [1, 7, 64, 256].map(|count| Vec::from_iter(messages.chunks(count).map(<[Bytes]>::concat)));
        let snapshot = Vec::from_iter(messages.concat().chunks(PIECE_BYTES).map(<[u8]>::to_vec));
        for writes in bursts.into_iter().chain([snapshot]) {
            let mut link = Compressor::default();
            let mut decompressor = Decompressor::default();
            let mut without_pauses = Compressor::default();
            for write in writes.into_iter().map(Bytes::from) {
                send(&mut link, &mut decompressor, &write);
                for piece in write.chunks(PIECE_BYTES) {
                    without_pauses
                        .compress(&write.slice_ref(piece).into(), piece.len())
                        .expect("it compresses");
                }
            }
            let ratio = link.take_sizes().after as f64 / without_pauses.take_sizes().after as f64;
            assert!(ratio <= 1.1, "{ratio} with values of {value_bytes} bytes");
        }
    }
}

#[test]
fn single_short_records_save_a_tenth_of_their_packets() {
    const RECORDS: usize = 2_000;
    const HEADER_BYTES: usize = RECORDS * 52;
    let mut random = SmallRng::seed_from_u64(1);
    let mut compressor = Compressor::default();
    let mut decompressor = Decompressor::default();
    for _ in 0..RECORDS {
        send(&mut compressor, &mut decompressor, &record(&mut random).into());
    }
    let Sizes { before, after } = compressor.take_sizes();
    assert!(after + HEADER_BYTES < (before + HEADER_BYTES) * 9 / 10, "{before} bytes became {after}");
}
