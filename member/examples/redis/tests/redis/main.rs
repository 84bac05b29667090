//! The example in real processes, with Redis's own clients. Some tests start `raftring-ctl`, which must be built beside it.

mod cluster;
mod commands;
mod kept;
mod mixed;
mod operations;
mod resources;
mod rolling_upgrade;
mod secrets;
mod securing;
mod stored;
