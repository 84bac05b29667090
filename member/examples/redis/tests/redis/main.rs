//! The example in real processes, with Redis's own clients. Some tests start `raftring-ctl`, which must be built beside it.

mod before_0_7;
mod cluster;
mod commands;
mod kept;
mod mixed;
mod operations;
mod released_0_5;
mod released_0_7;
mod resources;
mod secrets;
mod securing;
mod with_0_9;
