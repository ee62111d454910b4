//! When a schedule acts: the union of its calendars and intervals, less what it excludes, plus
//! jitter.
//!
//! Calendars are matched against the local clock: a time that a clock change skips does not
//! happen, one that it repeats happens twice. The clock is looked at in *spans* between two
//! changes, in which it runs like any other.

use std::time::Duration;

use base::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use temporalio_protos::temporal::api::schedule::v1::{IntervalSpec, ScheduleSpec};

use super::calendar::{Calendar, Stretch};
use super::fingerprint::fingerprint;
use super::spec::YEAR_MAX;
use crate::policy::duration;

const NANOS: i64 = 1_000_000_000;
/// From the first second of the year 1, where the official server counts from, to 1970.
const SECONDS_TO_EPOCH: i64 = 62_135_596_800;
/// Times that are looked at and excluded, in search of one that is not: more than there are days until the last year.
const EXCLUDED_MAX: usize = 40_000;
/// Of a [`Search`], during which its shard stands still. A look is one at a part of the spec, or at a day or month of a
/// calendar.
const LOOKS_MAX: usize = 10_000_000;
/// What it counts for to find out how the local clock goes at some time.
const LOOKS_OF_SPAN: usize = 16;

/// A spec that is ready to be asked.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Times {
    zone: TimeZone,
    calendars: Vec<Calendar>,
    excluded: Vec<Calendar>,
    /// Seconds between two, and of the first.
    intervals: Vec<(i64, i64)>,
    /// Nanoseconds since the epoch.
    start: i64,
    end: Option<i64>,
    jitter: Duration,
    jitter_seed: String,
}

/// One time of action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ActionTime {
    /// As the spec says.
    pub(crate) nominal: Timestamp,
    /// With jitter.
    pub(crate) actual: Timestamp,
}

/// Why a search was given up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum GivenUp {
    #[error("the schedule calendar specification has too many exclusions. Please modify the specification.")]
    TooManyExclusions,
    #[error(
        "it takes too long to find the times of the schedule: use fewer calendars and exclusions, or ask for fewer times"
    )]
    TooCostly,
}

/// For some times, at a bounded cost for all of them together.
pub(crate) struct Search<'a> {
    times: &'a Times,
    /// The second behind which it has looked last.
    after: i64,
    /// Of each calendar: its first time behind that, unless this is no later. One that matches seldom is dear to ask.
    upcoming: Vec<i64>,
    looks: usize,
}

impl Times {
    /// Of a canonical spec. The seed makes schedules differ in their jitter.
    pub(crate) fn new(spec: &ScheduleSpec, jitter_seed: String) -> Result<Self, String> {
        let intervals = |interval: &IntervalSpec| {
            let seconds = |value| duration::signed_nanos(&value) / NANOS;
            let every = interval.interval.map_or(0, seconds).max(1);
            (every, interval.phase.map_or(0, seconds).max(0))
        };
        let nanos = |time: &prost_types::Timestamp| {
            time.seconds.saturating_mul(NANOS).saturating_add(i64::from(time.nanos)) //
        };
        Ok(Self {
            zone: zone(&spec.timezone_name, &spec.timezone_data)?,
            calendars: spec.structured_calendar.iter().map(Calendar::new).collect(),
            excluded: spec.exclude_structured_calendar.iter().map(Calendar::new).collect(),
            intervals: spec.interval.iter().map(intervals).collect(),
            start: spec.start_time.as_ref().map_or(0, nanos),
            end: spec.end_time.as_ref().map(nanos),
            jitter: duration::value(spec.jitter.as_ref()),
            jitter_seed,
        })
    }

    pub(crate) fn search(&self) -> Search<'_> {
        Search { times: self, after: i64::MIN, upcoming: vec![i64::MIN; self.calendars.len()], looks: 0 }
    }

    /// A search for one time.
    pub(crate) fn next(&self, after: Timestamp) -> Result<Option<ActionTime>, GivenUp> {
        self.search().next(after)
    }

    fn is_over(&self, seconds: i64) -> bool {
        let year = jiff::Timestamp::from_second(seconds).map_or(i16::MAX, |time| Offset::UTC.to_datetime(time).year());
        i32::from(year) > YEAR_MAX || self.end.is_some_and(|end| seconds.saturating_mul(NANOS) > end)
    }

    /// None also when the looks have run out.
    fn next_of_calendar(&self, calendar: &Calendar, after: i64, looks: &mut usize) -> Option<i64> {
        let mut from = after + 1;
        while *looks <= LOOKS_MAX {
            *looks += LOOKS_OF_SPAN;
            let span = self.span(from)?;
            let found = span.offset.to_timestamp(calendar.next(span.local(from)?, looks)?).ok()?.as_second();
            if span.end.is_none_or(|end| found < end) {
                return Some(found);
            }
            from = span.end?;
        }
        None
    }

    /// The last second of the excluded stretch around `at`; none: it is not excluded.
    fn excluded_until(&self, at: i64) -> Option<i64> {
        if self.excluded.is_empty() {
            return None;
        }
        let span = self.span(at)?;
        let local = span.local(at)?;
        let stretches = self.excluded.iter().filter_map(|calendar| calendar.stretch(local));
        let left = |stretch| {
            let (hour, minute, second) =
                (i64::from(local.hour()), i64::from(local.minute()), i64::from(local.second()));
            match stretch {
                Stretch::Second => 0,
                Stretch::Minute => 59 - second,
                Stretch::Hour => 3599 - 60 * minute - second,
                Stretch::Day => 86_399 - 3600 * hour - 60 * minute - second,
            }
        };
        let last = at + stretches.map(left).max()?;
        Some(span.end.map_or(last, |end| last.min(end - 1)))
    }

    /// The clock around `at`.
    fn span(&self, at: i64) -> Option<Span> {
        let time = jiff::Timestamp::from_second(at).ok()?;
        let end = self.zone.following(time).next().map(|change| change.timestamp().as_second());
        Some(Span { offset: self.zone.to_offset(time), end })
    }
}

impl Search<'_> {
    /// The first time after `after`, if there is one. It costs least when each call is for a later time.
    pub(crate) fn next(&mut self, after: Timestamp) -> Result<Option<ActionTime>, GivenUp> {
        let times = self.times;
        let after = i64::try_from(after.as_nanos()).unwrap_or(i64::MAX);
        let mut after = after.max(times.start.saturating_sub(NANOS)).div_euclid(NANOS);
        for _ in 0..EXCLUDED_MAX {
            let Some(nominal) = self.next_nominal(after)?.filter(|nominal| !times.is_over(*nominal)) else {
                return Ok(None);
            };
            self.looks += LOOKS_OF_SPAN + times.excluded.len();
            match times.excluded_until(nominal) {
                Some(last) => after = last,
                None => return self.with_jitter(nominal).map(Some),
            }
        }
        Err(GivenUp::TooManyExclusions)
    }

    /// Excluded times among them.
    fn next_nominal(&mut self, after: i64) -> Result<Option<i64>, GivenUp> {
        let Times { calendars, intervals, .. } = self.times;
        if after < std::mem::replace(&mut self.after, after) {
            self.upcoming.fill(i64::MIN);
        }
        self.looks += calendars.len() + intervals.len();
        for (calendar, upcoming) in calendars.iter().zip(&mut self.upcoming).filter(|(_, known)| **known <= after) {
            *upcoming = self.times.next_of_calendar(calendar, after, &mut self.looks).unwrap_or(i64::MAX);
        }
        if self.looks > LOOKS_MAX {
            return Err(GivenUp::TooCostly);
        }
        let of_intervals = intervals.iter().map(|(every, phase)| ((after - phase) / every + 1) * every + phase);
        Ok(self.upcoming.iter().copied().filter(|time| *time != i64::MAX).chain(of_intervals).min())
    }

    /// Later by a part of the jitter that follows from the time and the schedule, and never as late as the next time.
    fn with_jitter(&mut self, nominal: i64) -> Result<ActionTime, GivenUp> {
        let Times { jitter, ref jitter_seed, .. } = *self.times;
        let time = Timestamp::from_nanos(u64::try_from(nominal.saturating_mul(NANOS)).unwrap_or(0));
        if jitter.is_zero() {
            return Ok(ActionTime { nominal: time, actual: time });
        }
        let gap = self.next_nominal(nominal)?.map(|next| Duration::from_secs((next - nominal).unsigned_abs()));
        let most = gap.map_or(jitter, |gap| gap.min(jitter)).as_millis();
        let most = u64::try_from(most).unwrap_or(u64::MAX).min(u64::from(u32::MAX));
        // How Go writes a time in UTC: a version, seconds, nanoseconds, no offset.
        let mut hashed = vec![1];
        hashed.extend((nominal + SECONDS_TO_EPOCH).to_be_bytes());
        hashed.extend([0, 0, 0, 0, 0xff, 0xff]);
        hashed.extend(jitter_seed.as_bytes());
        let millis = (u64::from(fingerprint(&hashed)) * most) >> 32;
        Ok(ActionTime { nominal: time, actual: time + Duration::from_millis(millis) })
    }
}

/// A stretch of time without a clock change.
struct Span {
    offset: Offset,
    /// The first second behind it.
    end: Option<i64>,
}

impl Span {
    fn local(&self, at: i64) -> Option<DateTime> {
        Some(self.offset.to_datetime(jiff::Timestamp::from_second(at).ok()?))
    }
}

fn zone(name: &str, data: &[u8]) -> Result<TimeZone, String> {
    if !data.is_empty() {
        return TimeZone::tzif(name, data).map_err(|_| "malformed time zone information".to_owned());
    }
    match name {
        // "Local" would be the server's own zone, which must not matter.
        "" | "UTC" | "Local" => Ok(TimeZone::UTC),
        name => TimeZone::get(name).map_err(|_| format!("unknown time zone {name}")),
    }
}

#[cfg(test)]
mod tests;
