//! The example in real processes, with Redis's own clients. Some tests start `raftring-ctl`, which must be built beside it.

mod cluster;
mod commands;
mod operations;
mod released_0_5;
mod resources;
