use rand::rngs::SmallRng;
use rand::{RngCore, SeedableRng};
use zstd_safe::CParameter;

use super::*;

static BUDGET: Budget = Budget::new();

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
    let mut decompressor = Decompressor::new(&BUDGET);
    let record = noise(0, 2_000);
    for _ in 0..500 {
        assert!(send(&mut compressor, &mut decompressor, &record));
    }
    assert!(send(&mut compressor, &mut decompressor, &record.repeat(500).into()));
    let sizes = compressor.take_sizes();
    assert!(sizes.before == 2_000_000 && sizes.after < 50_000, "{sizes:?}");

    let of_sender = compressor.encoder.expect("it has one").0.sizeof();
    let of_receiver = decompressor.decoder.expect("it has one").context.sizeof() + 2 * PIECE_BYTES;
    assert!(of_sender <= 5 << 18 && of_receiver <= DECOMPRESSOR_BYTES, "{of_sender}, {of_receiver}");
}

#[test]
fn noise_is_soon_sent_as_it_is_and_text_is_compressed_again() {
    for bytes in [1_000, PIECE_BYTES, 1 << 20] {
        let mut compressor = Compressor::default();
        let mut decompressor = Decompressor::new(&BUDGET);
        let writes = (8 << 20) / bytes;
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
        assert_eq!(Decompressor::new(&BUDGET).decompress(&body).is_ok(), is_valid, "{window_log}, {bytes}");
    }
}

#[test]
fn a_history_waits_for_room_in_the_budget_and_leaves_the_slot_to_large_frames() {
    static FULL: Budget = Budget::new();
    let mut shares = Vec::from([(); 4].map(|()| Share::of(&FULL)));
    for share in &mut shares {
        share.resize(64 << 20).expect("room");
    }
    let frame = Compressor::default().compress(&Bytes::from("text").into(), 4).expect("it compresses");
    let mut decompressor = Decompressor::new(&FULL);
    assert_eq!(decompressor.decompress(&frame[HEAD_BYTES..]), Err(Unreadable::NoRoom));
    shares.pop();
    assert_eq!(decompressor.decompress(&frame[HEAD_BYTES..]), Ok("text".into()));
}
