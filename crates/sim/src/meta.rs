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
    Planted::AckBeforeSync,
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
    Planted::SkipEventBackwards,
    Planted::FrontTooFar,
    Planted::ResetMissesLatecomers,
    Planted::ResetForgetsSignals,
];
/// Seeds that have found what the first ones do not: they are tried before the others.
const HINTS: &[(Planted, u64)] = &[
    (Planted::OneZone, 44),
    (Planted::VoteTooSoon, 36),
    (Planted::ListUnproved, 65),
    (Planted::AckBeforeQuorum, 29),
    (Planted::ReadUncommitted, 43),
    (Planted::FrontTooFar, 12),
];
/// The invariants which say that something never happens,
const STANDSTILL: &[&str] = &["liveness", "time passes"];
/// that what was acknowledged is lost,
const LOSS: &[&str] = &["started once", "signals exactly once", "updates exactly once", "history immutable"];
/// and that a node has noticed a loss, and does not serve without.
const REFUSAL: &[&str] = &["a node starts again"];
/// A node or a user has ended of something, which may be anything.
const ERRORS: &[&str] = &["no errors"];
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
    let (mut found, mut failed) = (None, 0);
    let hints = HINTS.iter().filter(|(found, _)| *found == planted).map(|(_, seed)| *seed);
    run_all(hints.chain(1..=SEEDS_MAX).map(Job::Seed), Some(planted), |ran| {
        failed += u32::from(!ran.is_good);
        found = found.take().or_else(|| judged(planted, &ran));
        found.is_none()
    });
    found.unwrap_or_else(|| Err(format!("NOT found in {SEEDS_MAX} seeds, of which {failed} failed for something else")))
}

/// A run that fails has found a defect only if it names the harm that this does. None: the next run may.
fn judged(planted: Planted, ran: &Ran) -> Option<Result<String, String>> {
    if !ran.is_good && ran.verdict().is_none() {
        return Some(Err(format!("NOT found: {:?} ended without a verdict:\n{}", ran.job, ran.text)));
    }
    let harm = ran.violations().find(|violation| is_harm_of(planted, violation))?;
    Some(Ok(format!("found with {:?}: {harm:.200}", ran.job)))
}

fn is_harm_of(planted: Planted, violation: &str) -> bool {
    let is_of = |invariants: &[&str]| invariants.iter().any(|name| violation.starts_with(name));
    match planted {
        Planted::ForgetTimers | Planted::ForgetTasks | Planted::DropErrand => is_of(STANDSTILL),
        // They do other harm, too, which does not show that a loss would be seen.
        Planted::AckBeforeQuorum | Planted::AnswerBeforeCommit => is_of(LOSS),
        Planted::SkipFsync | Planted::PurgeEarly => is_of(REFUSAL),
        _ => ![STANDSTILL, REFUSAL, ERRORS].into_iter().any(is_of),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_only_save_time() {
        assert!(HINTS.iter().all(|(_, seed)| (1..=SEEDS_MAX).contains(seed)), "make the defect more common instead");
    }

    fn failed(planted: Planted, text: &str) -> Option<Result<String, String>> {
        judged(planted, &Ran { job: Job::Seed(1), is_good: false, text: text.to_owned() })
    }

    #[test]
    fn a_run_that_only_dies_has_found_nothing() {
        let failed = |text| failed(Planted::AckBeforeQuorum, text).unwrap();
        assert!(failed("").is_err());
        assert!(failed("error: unexpected argument '--planted'").is_err());
        assert_eq!(failed("started once violated: twice").unwrap(), "found with Seed(1): started once violated: twice");
    }

    #[test]
    fn a_defect_is_found_by_its_own_harm() {
        let (stands, wrong) = ("liveness violated: 1\n", "chains whole violated: 2\n");
        let (lost, refused) = ("started once violated: 3\n", "a node starts again violated: 4\n");
        let finds = |lines: &[&str]| {
            let found = [Planted::ForgetTimers, Planted::HandOutTwice, Planted::AckBeforeQuorum, Planted::SkipFsync];
            found.map(|planted| failed(planted, &lines.concat()).and_then(|found| found.unwrap().pop()))
        };
        assert_eq!(finds(&[stands]), [Some('1'), None, None, None]);
        assert_eq!(finds(&[wrong]), [None, Some('2'), None, None]);
        assert_eq!(finds(&[refused]), [None, None, None, Some('4')]);
        assert_eq!(finds(&["no errors violated: 5\n"]), [None; 4]);
        assert_eq!(finds(&[stands, wrong, lost, refused]), [Some('1'), Some('2'), Some('3'), Some('4')]);
    }

    #[test]
    fn losses_are_named_by_invariants_that_there_are() {
        let all = crate::invariants::verdicts(&[], &crate::invariants::Finals::new());
        assert!(LOSS.iter().all(|wanted| all.iter().any(|(name, _)| name == wanted)));
    }
}
