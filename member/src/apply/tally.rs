//! Judges the replicas of one group by their digests at one index. `raftring-ctl check` and the simulator share these rules.
//!
//! A *copy* has any flaw that its source had, so their agreement shows nothing. A copy therefore adds no weight to its digest, has no
//! say while it agrees with a source that differs, and is never a majority alone. It is *independent* again once it disagrees with
//! its source, or once a check has compared all replicas and found it right.

use std::collections::{BTreeMap, BTreeSet};

use crate::rules::Rule;

/// A replica that has given its digest.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// The id is `None` if the replica has closed during the check.
    pub id: Option<u64>,
    /// The digest, in any form that is the same for all samples.
    pub digest: String,
    /// The replica counts as different already.
    pub is_marked: bool,
    /// The id of the replica of which this one is a copy. It is 0 if the source is not known.
    pub source: Option<u64>,
}

/// What a check says about one replica.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ruling {
    /// The replica disagrees with the majority, or the replicas disagree and have no majority.
    pub is_outvoted: bool,
    /// The replica stops counting as different.
    pub is_cleared: bool,
    /// The replica stops counting as a copy.
    pub is_vouched: bool,
}

/// Returns a ruling for each sample. `is_complete` says that the group has no other replica.
pub fn tally(samples: &[Sample], is_complete: bool) -> Vec<Ruling> {
    let is_unanimous = samples.iter().all(|it| it.digest == samples[0].digest);
    let majority = digest_of_majority(samples);
    let has_compared_all = is_complete && samples.len() > 1;
    let rule_on = |sample: &Sample| {
        let is_outvoted = !is_unanimous && majority != Some(&sample.digest);
        let may_clear = majority.is_some() || has_compared_all;
        let may_vouch = has_compared_all || is_independent(sample, samples);
        Ruling {
            is_outvoted,
            is_cleared: !is_outvoted && sample.is_marked && may_clear,
            is_vouched: !is_outvoted && sample.source.is_some() && may_vouch,
        }
    };
    samples.iter().map(rule_on).collect()
}

/// Returns the ids of the replicas that have missed the check, and differ nevertheless: a copy of each has just been outvoted. Such
/// a source would otherwise return as the only replica with a say.
pub fn doubted_sources(samples: &[Sample], rulings: &[Ruling]) -> BTreeSet<u64> {
    let is_contradicted = |copy: &Sample| samples.iter().any(|it| !it.is_marked && it.digest != copy.digest);
    let outvoted = samples.iter().zip(rulings).filter(|(it, ruling)| ruling.is_outvoted && !it.is_marked);
    let copies =
        outvoted.map(|(it, _)| it).filter(|it| is_contradicted(it) && source_of(it, samples).is_none());
    copies.filter_map(|it| it.source).filter(|&id| id != 0 && Rule::SourceSharesDoubt.holds()).collect()
}

fn source_of<'a>(copy: &Sample, samples: &'a [Sample]) -> Option<&'a Sample> {
    let source = copy.source?;
    samples.iter().find(|it| it.id == Some(source))
}

fn is_independent(sample: &Sample, samples: &[Sample]) -> bool {
    sample.source.is_none()
        || source_of(sample, samples).is_some_and(|source| source.digest != sample.digest)
        || !Rule::CopyIsNoEvidence.holds()
}

fn has_say(sample: &Sample, samples: &[Sample]) -> bool {
    let has_marked_source = source_of(sample, samples).is_some_and(|source| source.is_marked);
    !sample.is_marked && (!has_marked_source || is_independent(sample, samples))
}

/// The samples that have a say, and the same digest.
#[derive(Default)]
struct Side {
    all: usize,
    independent: usize,
}

impl Side {
    /// Copies alone can contradict a replica, however many they are.
    fn weight(&self) -> usize {
        self.independent.max(1)
    }
}

fn digest_of_majority(samples: &[Sample]) -> Option<&String> {
    let mut sides = BTreeMap::<&String, Side>::new();
    for sample in samples.iter().filter(|it| has_say(it, samples)) {
        let side = sides.entry(&sample.digest).or_default();
        side.all += 1;
        side.independent += usize::from(is_independent(sample, samples));
    }
    let total: usize = sides.values().map(Side::weight).sum();
    let (digest, side) = sides.into_iter().find(|(_, side)| 2 * side.weight() > total)?;
    let is_lone_copy = side.all == 1 && side.independent == 0;
    (!is_lone_copy).then_some(digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a replica, whose ids count from 1: its digest, then `!` if it is marked, or the id of its source. Returns the ids
    /// of the replicas whose ruling matches.
    fn ruled(replicas: &str, is_complete: bool, matches: fn(&Ruling) -> bool) -> Vec<u64> {
        let sample = |(word, id): (&str, u64)| Sample {
            id: Some(id),
            digest: word[..1].to_owned(),
            is_marked: word.ends_with('!'),
            source: word[1..].parse().ok(),
        };
        let rulings = tally(&Vec::from_iter(replicas.split(' ').zip(1..).map(sample)), is_complete);
        rulings.iter().zip(1..).filter(|(ruling, _)| matches(ruling)).map(|(_, id)| id).collect()
    }

    fn outvoted(replicas: &str) -> Vec<u64> {
        ruled(replicas, true, |it| it.is_outvoted)
    }

    #[test]
    fn a_majority_outvotes_the_others_and_marked_replicas_have_no_say() {
        assert_eq!(outvoted("x y x"), [2]);
        assert_eq!(outvoted("x y"), [1, 2]);
        assert_eq!(outvoted("x! y x! y!"), [1, 3]);
        assert_eq!(ruled("x! y x! y!", false, |it| it.is_cleared), [4]);
    }

    #[test]
    fn a_copy_supports_neither_its_source_nor_itself() {
        assert_eq!(outvoted("x y x1"), [1, 2, 3]);
        assert_eq!(outvoted("x! y! x1"), [1, 2, 3]);
        assert_eq!(outvoted("x! y! x9"), [1, 2, 3]);
        assert_eq!(outvoted("x! y x1"), [1, 3]);
        assert!(ruled("x! x1", false, |it| it.is_cleared).is_empty());
    }

    #[test]
    fn a_copy_is_independent_once_it_disagrees_with_its_source_or_all_agree() {
        assert_eq!(outvoted("x y y1"), [1]);
        assert_eq!(ruled("x y y1", false, |it| it.is_vouched), [3]);
        assert_eq!(ruled("x x x1", true, |it| it.is_vouched), [3]);
        assert!(ruled("x x1", false, |it| it.is_vouched).is_empty());
    }

    #[test]
    fn an_absent_source_differs_with_its_copy() {
        let doubted = |is_other_marked| {
            let other = Sample { id: Some(2), digest: "y".into(), is_marked: is_other_marked, source: None };
            let samples =
                [other, Sample { id: Some(3), digest: "x".into(), is_marked: false, source: Some(1) }];
            Vec::from_iter(doubted_sources(&samples, &tally(&samples, false)))
        };
        assert_eq!(doubted(false), [1]);
        assert!(doubted(true).is_empty(), "the operator may have chosen the source");
    }

    #[test]
    fn replicas_that_all_count_as_different_are_cleared_only_by_a_complete_check() {
        let cleared = |replicas, is_complete| ruled(replicas, is_complete, |it| it.is_cleared).len();
        assert_eq!([cleared("x! x!", false), cleared("x! x!", true), cleared("x!", true)], [0, 2, 0]);
    }
}
