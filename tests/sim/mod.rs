//! See the top of `sim.rs`. One noun a file:
//!
//! ```text
//!   plan    what a seed decides             load    the messages to send
//!   world   the clock, the order of events  stamp   checksums and identity of messages
//!   node    the simulated members          send    queueing messages
//!   dial    the dialling side               serve   the serving side up to the attach
//!   read    stream readers                  write   stream writers
//!   wire    one direction of a connection   fault   when faults occur
//!   conn    a connection and its messages   ledger  the outcome of each message
//!   oracle  checks during the run          verdict checks at the end
//!   bug     writers with deliberate bugs
//!   links   members that use one connection for both directions, in a world of their own
//! ```

mod bug;
mod conn;
mod dial;
mod fault;
mod ledger;
mod links;
mod load;
mod node;
mod oracle;
mod plan;
mod read;
mod run;
mod send;
mod serve;
mod stamp;
mod tally;
mod verdict;
mod wire;
mod world;
mod write;

pub(super) use bug::Bug;
pub(super) use links::{LinkTally, Members, run_links};
pub(super) use run::{run_many, run_seed};
pub(super) use tally::Tally;
