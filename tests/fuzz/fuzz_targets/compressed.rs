//! The compressed frames of a link.
#![no_main]

#[path = "../checks/codec.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| checks::compressed(bytes));
