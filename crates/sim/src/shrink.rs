//! Makes a run that fails as small as possible: with as few troubles, stories and nodes as still
//! violate the same invariant. What is left prints as a test.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use base::Planted;

use crate::case::Case;
use crate::record::say;
use crate::seeds::{Job, Ran, run};
use crate::users;

/// Stands for the invariant of a run that fails and names none.
const NO_VERDICT: &str = "no verdict";

pub(crate) fn shrink(seed: u64, planted: Option<Planted>) -> anyhow::Result<ExitCode> {
    let path = std::env::temp_dir().join(format!("sim-{}-{seed}.txt", std::process::id()));
    let shrunk = Shrinking { path: &path, planted }.shrink(seed);
    let _ = std::fs::remove_file(&path);
    shrunk
}

struct Shrinking<'a> {
    /// Where the run that is tried is written.
    path: &'a Path,
    planted: Option<Planted>,
}

impl Shrinking<'_> {
    fn shrink(&self, seed: u64) -> anyhow::Result<ExitCode> {
        let whole = Case { stories: users::names(), ..Case::of(seed) };
        let first = self.run(&whole)?;
        if first.is_good {
            say(&format!("seed {seed} does not fail"));
            return Ok(ExitCode::SUCCESS);
        }
        let wanted = invariant(&first).to_owned();
        say(&format!(
            "seed {seed} violates {wanted:?} with {} troubles, {} stories",
            whole.troubles.len(),
            whole.stories.len()
        ));
        let fails = |case: &Case| Ok::<_, anyhow::Error>(invariant(&self.run(case)?) == wanted);
        let mut case = whole;
        let alone = Case { moves: None, troubles: within(&case), ..case.clone() };
        if case.moves.is_some() && fails(&alone)? {
            case = alone;
        }
        case.troubles = fewest(case.troubles.clone(), |troubles| fails(&Case { troubles, ..case.clone() }))?;
        let stories: Vec<_> = case.stories.iter().cloned().collect();
        let stories = fewest(stories, |stories| {
            // No story at all would mean all of them.
            let stories = stories.into_iter().collect::<std::collections::BTreeSet<_>>();
            Ok(!stories.is_empty() && fails(&Case { stories, ..case.clone() })?)
        })?;
        case.stories = stories.into_iter().collect();
        let last = self.run(&case)?;
        say(&format!(
            "\nTo keep it as a test, put this into crates/sim/testdata/NAME.txt:\n\n# {:.300}\n{case}",
            last.verdict().unwrap_or(NO_VERDICT)
        ));
        Ok(ExitCode::FAILURE)
    }

    fn run(&self, case: &Case) -> anyhow::Result<Ran> {
        std::fs::write(self.path, case.to_string()).context("cannot write the case that is tried")?;
        Ok(run(&Job::Case(self.path.to_owned()), self.planted, true))
    }
}

/// The troubles that need no node beside the founders.
fn within(case: &Case) -> Vec<crate::nemesis::Trouble> {
    let founders = crate::run::FOUNDERS;
    let troubles = case.troubles.iter().filter(|trouble| trouble.node < founders && trouble.other < founders);
    troubles.copied().collect()
}

/// What is violated, without the details.
fn invariant(ran: &Ran) -> &str {
    if ran.is_good { "" } else { ran.verdict().unwrap_or(NO_VERDICT).split(" violated: ").next().unwrap_or_default() }
}

/// As few of `parts` as still fail: leaves out halves, then quarters, then single ones.
fn fewest<T: Clone>(mut parts: Vec<T>, fails: impl Fn(Vec<T>) -> anyhow::Result<bool>) -> anyhow::Result<Vec<T>> {
    let mut size = parts.len().div_ceil(2);
    while size > 0 {
        let mut start = 0;
        while start < parts.len() {
            let mut left = parts.clone();
            left.drain(start..(start + size).min(parts.len()));
            if fails(left.clone())? {
                parts = left;
            } else {
                start += size;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_matters_is_left() {
        let fails = |parts: Vec<u32>| Ok(parts.contains(&3) && parts.contains(&17));
        assert_eq!(fewest((0..20).collect(), fails).unwrap(), [3, 17]);
        assert_eq!(fewest((0..20).collect(), |_| Ok(true)).unwrap(), [0; 0]);
        assert_eq!(fewest(vec![1, 2, 3], |_| Ok(false)).unwrap(), [1, 2, 3]);
    }
}
