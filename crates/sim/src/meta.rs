//! The simulator's tests of itself: a seed twice is the same run, and the defects that are planted in
//! the server are found.

use std::process::ExitCode;

use base::Planted;

use crate::record::say;
use crate::seeds::{Job, Ran, run, run_all};

/// Within this many seeds a planted defect must be found.
const SEEDS_MAX: u64 = 200;
/// Those that one of the first seeds finds, or a hint, so that the gate has the time to look. The others
/// have to be found, too, by `--all`.
const QUICK: &[Planted] = &[
    Planted::OneZone,
    Planted::ReuseReplicaId,
    Planted::PurgeEarly,
    Planted::AckBeforeQuorum,
    Planted::SkipFsync,
    Planted::KeepOldCache,
    Planted::ForgetVote,
    Planted::TrustStaleLease,
    Planted::WelcomeWiped,
    Planted::AppliedAheadOfData,
    Planted::SnapshotWithoutTail,
    Planted::AnswerBeforeCommit,
    Planted::ReadUncommitted,
    Planted::ForgetRequests,
    Planted::ForgetCurrentRun,
    Planted::ForgetTimers,
    Planted::ForgetTasks,
    Planted::DropErrand,
    Planted::DoubleErrand,
    Planted::RoundTimerDown,
    Planted::HandOutTwice,
    Planted::ForgetDeserted,
    Planted::ForgetFence,
    Planted::RemoveCurrent,
    Planted::LeaveHistory,
    Planted::TrustOldWishes,
    Planted::ListUnproved,
    Planted::RemoveUnarchived,
    Planted::QueryAhead,
    Planted::PatchTwice,
    Planted::IgnoreConflictToken,
    Planted::OverlapActions,
    Planted::JobSignalsTwice,
    Planted::ListEdgeTwice,
    Planted::SkipEventsMeanwhile,
];
/// Seeds that have found what the first ones do not: they are tried before the others.
const HINTS: &[(Planted, u64)] = &[(Planted::OneZone, 44), (Planted::VoteTooSoon, 36), (Planted::ListUnproved, 65)];
/// Seeds whose trace is compared with itself.
const REPEATED_SEEDS: [u64; 3] = [1, 2, 3];

/// As people write it: `SkipFsync` is `skip-fsync`.
pub(crate) fn name_of(planted: Planted) -> String {
    let mut name = String::new();
    for letter in format!("{planted:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.extend(letter.to_lowercase());
    }
    name
}

pub(crate) fn planted(name: &str) -> Result<Planted, String> {
    let found = Planted::ALL.iter().copied().find(|planted| name_of(*planted) == name);
    found.ok_or_else(|| {
        format!("one of {}", Planted::ALL.iter().map(|one| name_of(*one)).collect::<Vec<_>>().join(", "))
    })
}

pub(crate) fn meta(has_time: bool) -> ExitCode {
    let mut is_good = REPEATED_SEEDS.iter().all(|seed| is_repeatable(*seed));
    say(&format!("simulation: {} seeds give the same trace twice: {is_good}", REPEATED_SEEDS.len()));
    let wanted = Planted::ALL.iter().filter(|planted| has_time || QUICK.contains(planted));
    for planted in wanted {
        let found = find(*planted);
        is_good &= found.is_ok();
        say(&format!("simulation: planted {planted:?} {}", found.unwrap_or_else(|missed| missed)));
    }
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn is_repeatable(seed: u64) -> bool {
    let [one, two] = [0, 1].map(|_| run(&Job::Seed(seed), None, false).text);
    if one != two {
        let first = one.lines().zip(two.lines()).find(|(one, two)| one != two);
        say(&format!("seed {seed} differs from itself, first here: {first:?}"));
    }
    one == two && !one.is_empty()
}

/// How it was found, or why not.
fn find(planted: Planted) -> Result<String, String> {
    let mut found = None;
    let hints = HINTS.iter().filter(|(found, _)| *found == planted).map(|(_, seed)| *seed);
    run_all(hints.chain(1..=SEEDS_MAX).map(Job::Seed), Some(planted), |ran| {
        if !ran.is_good {
            found.get_or_insert(ran);
        }
        found.is_none()
    });
    judged(&found.ok_or_else(|| format!("NOT found in {SEEDS_MAX} seeds"))?)
}

/// A run that fails has found something only if it says what.
fn judged(ran: &Ran) -> Result<String, String> {
    match ran.verdict() {
        Some(verdict) => Ok(format!("found with {:?}: {verdict:.200}", ran.job)),
        None => Err(format!("NOT found: {:?} ended without a verdict:\n{}", ran.job, ran.text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_only_save_time() {
        assert!(HINTS.iter().all(|(_, seed)| (1..=SEEDS_MAX).contains(seed)), "make the defect more common instead");
    }

    #[test]
    fn a_run_that_only_dies_has_found_nothing() {
        let failed = |text: &str| judged(&Ran { job: Job::Seed(1), is_good: false, text: text.to_owned() });
        assert!(failed("").is_err());
        assert!(failed("error: unexpected argument '--planted'").is_err());
        assert_eq!(failed("started once violated: twice").unwrap(), "found with Seed(1): started once violated: twice");
    }
}
