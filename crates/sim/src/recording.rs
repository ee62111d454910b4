//! What was recorded of a real cluster: one JSON object per line, each an [`Event`] with the time at
//! which its request was first sent and that at which it was answered, both by the one clock of the
//! tester. Messages are base64 of their protobuf bytes. The invariants are those of the simulation,
//! and what only such times can tell: whether reads were stale, timers early, workflows lost.

mod early;
mod lost;
mod stale;

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::invariants;
use crate::record::{Event, say};

/// An event in the tester's time.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Timed {
    /// Seconds since the beginning of the recording. What was done, was done after it...
    began: f64,
    /// ...and before that.
    ended: f64,
    /// Of a read: a worker had a workflow task when it began. What arrives meanwhile is shown behind the end of
    /// the task, and should the task's start be lost with a leader, no history tells of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    during_task: bool,
    #[serde(flatten)]
    event: Event,
}

/// What is printed, for whoever makes a report of it.
#[derive(Serialize)]
struct Verdict {
    good: bool,
    events: usize,
    invariants: Vec<Judged>,
}

#[derive(Serialize)]
struct Judged {
    name: &'static str,
    violations: Vec<String>,
}

/// Prints the verdict on a file. The exit code is 0 only when nothing is violated.
pub(crate) fn judge(file: &Path, skew: Duration) -> ExitCode {
    match read(file) {
        Ok(events) => {
            let verdict = verdict(&events, skew);
            say(&serde_json::to_string_pretty(&verdict).expect("a verdict is made of texts and numbers"));
            if verdict.good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            say(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn verdict(timed: &[Timed], skew: Duration) -> Verdict {
    let events: Vec<_> = timed.iter().map(|timed| timed.event.clone()).collect();
    let finals = invariants::finals(&events);
    let mut invariants = invariants::verdicts(&events, &finals);
    invariants.push(("nothing lost", lost::check(timed, &finals)));
    invariants.push(("reads never stale", stale::check(timed, &finals)));
    invariants.push(("timers never early by the tester's clock", early::check(timed, &finals, skew)));
    let invariants: Vec<_> = invariants.into_iter().map(|(name, violations)| Judged { name, violations }).collect();
    let good = invariants.iter().all(|judged| judged.violations.is_empty());
    Verdict { good, events: timed.len(), invariants }
}

fn read(file: &Path) -> anyhow::Result<Vec<Timed>> {
    let lines = BufReader::new(File::open(file).with_context(|| format!("cannot open {}", file.display()))?).lines();
    let parse = |(index, line): (usize, std::io::Result<String>)| {
        serde_json::from_str(&line?).with_context(|| format!("{}, line {}", file.display(), index + 1))
    };
    lines.enumerate().map(parse).collect()
}

/// A protobuf message in JSON.
mod message {
    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(message: &impl prost::Message, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64_STANDARD.encode(message.encode_to_vec()))
    }

    pub(super) fn deserialize<'a, M: prost::Message + Default, D: Deserializer<'a>>(from: D) -> Result<M, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(from)?).map_err(D::Error::custom)?;
        M::decode(bytes.as_slice()).map_err(D::Error::custom)
    }
}

/// An enum of the protocol as its number there.
pub(crate) mod number {
    use serde::de::{Error as _, Unexpected};
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<E: Copy + Into<i32>, S: Serializer>(value: &E, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_i32((*value).into())
    }

    pub(crate) fn deserialize<'a, E: TryFrom<i32>, D: Deserializer<'a>>(from: D) -> Result<E, D::Error> {
        let number = i32::deserialize(from)?;
        let unknown = |_| D::Error::invalid_value(Unexpected::Signed(number.into()), &"a number of this enum");
        E::try_from(number).map_err(unknown)
    }
}

/// Events as a `temporal.api.history.v1.History`.
pub(crate) mod history {
    use serde::{Deserializer, Serializer};
    use temporalio_protos::temporal::api::history::v1::{History, HistoryEvent};

    pub(crate) fn serialize<S: Serializer>(events: &[HistoryEvent], to: S) -> Result<S::Ok, S::Error> {
        super::message::serialize(&History { events: events.to_vec() }, to)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<HistoryEvent>, D::Error> {
        super::message::deserialize::<History, D>(from).map(|history| history.events)
    }
}

/// A `temporal.api.update.v1.Outcome`.
pub(crate) mod outcome {
    use serde::{Deserializer, Serializer};
    use temporalio_protos::temporal::api::update::v1::Outcome;

    #[expect(clippy::borrowed_box, reason = "serde hands over the field as it is")]
    pub(crate) fn serialize<S: Serializer>(outcome: &Box<Outcome>, to: S) -> Result<S::Ok, S::Error> {
        super::message::serialize(outcome.as_ref(), to)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Box<Outcome>, D::Error> {
        super::message::deserialize(from).map(Box::new)
    }
}

#[cfg(test)]
mod tests;
