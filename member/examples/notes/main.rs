//! The program of the guide. It is in a file of its own, which is printed there and in the crate's documentation.

include!("program.rs");
