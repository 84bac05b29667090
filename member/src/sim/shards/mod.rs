//! Runs members with shards: their real workers, journal, own logs and coordinator, with 1 to 5 shards and 1 or 3 raft threads.
//! In half of the seeds the shards are on every one of three or four members, and in the others spread over five to seven.
//!
//! The root group is a member like those of the other simulation, so here a model stands in for it, whose table reaches each machine
//! late and is older after a restart. Each shard has the `history` of a whole cluster. `cases`, `moves` and `recoveries` have what a seed
//! seldom brings.

mod cases;
mod clients;
mod edits;
mod faults;
mod health;
mod losses;
mod mishaps;
mod moves;
mod network;
mod process;
mod recoveries;
mod restores;
mod root;
mod state;
mod world;

use self::world::{Tally, World};
use super::{Broken, seeds, without};
use crate::error::catching;
use crate::rules::Rule;

fn run(seed: u64, tally: &mut Tally) -> Result<(), Broken> {
    catching(|| Ok(World::new(seed, tally).run())).unwrap_or_else(|panic| Err(panic.to_string()))
}

#[test]
fn no_shard_loses_a_write_and_all_serve_again() {
    let (seeds, mut tally) = (seeds(), Tally::default());
    let broken =
        seeds.clone().filter_map(|seed| Some(format!("seed {seed}: {}", run(seed, &mut tally).err()?)));
    let broken: Vec<_> = broken.take(5).collect();
    println!("{tally:?}");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    assert!(seeds.count() < 40 || !format!("{tally:?}").contains(": 0"), "a part of the shards was not used");
}

/// The member with the call of `remove` is cut off until that removal has begun and was cancelled.
#[test]
fn a_removal_whose_table_its_member_has_skipped_is_not_refused() {
    assert_eq!(run(7_118, &mut Tally::default()), Ok(()));
}

#[test]
fn a_seed_repeats_its_run() {
    let runs = [(); 2].map(|()| {
        let mut tally = Tally::default();
        (run(1, &mut tally), tally)
    });
    assert_eq!(runs[0], runs[1]);
}

/// Each rule with a seed that notices it. `cases`, `moves` and `recoveries` have the other rules of shards.
const RULES: [(Rule, u64); 6] = [
    (Rule::LostRelayIsUnknown, 6),
    (Rule::WritesTakeOneWay, 74),
    (Rule::OutputsWaitForJournal, 17),
    (Rule::JournalIsRecycledLast, 1),
    (Rule::ReplacementIsFlushed, 333),
    (Rule::InstallIsReplayed, 28),
];

#[test]
#[ignore = "long"]
fn each_rule_that_is_switched_off_is_noticed() {
    let is_noticed = |(rule, first): &(Rule, u64)| {
        let found = (*first..first + super::SEARCHED_SEEDS).find_map(|seed| {
            let broken = without(*rule, || run(seed, &mut Tally::default())).err()?;
            run(seed, &mut Tally::default()).is_ok().then_some((seed, broken))
        });
        println!("{rule:?}: {found:?}");
        found.is_some()
    };
    assert_eq!(Vec::from_iter(RULES.into_iter().filter(|rule| !is_noticed(rule))), []);
}
