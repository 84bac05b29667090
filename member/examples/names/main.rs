//! The program of the guide to shards. It is in its own file, which is printed there and in the crate's documentation.

include!("program.rs");
