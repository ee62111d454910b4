//! One calendar of a schedule, matched against a local clock. Knows no time zones.

use jiff::civil::{Date, DateTime, time};
use temporalio_protos::temporal::api::schedule::v1::{Range, StructuredCalendarSpec};

use super::spec::YEAR_MAX;

/// Bit n is set when the value n matches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Calendar {
    seconds: u64,
    minutes: u64,
    hours: u64,
    days_of_month: u64,
    months: u64,
    days_of_week: u64,
    /// Ordered; empty: all.
    years: Vec<i16>,
}

/// How much of what surrounds a time matches as well.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stretch {
    Second,
    Minute,
    Hour,
    Day,
}

const ALL_OF_SIXTY: u64 = (1 << 60) - 1;
const ALL_HOURS: u64 = (1 << 24) - 1;

impl Calendar {
    pub(crate) fn new(spec: &StructuredCalendarSpec) -> Self {
        let mut years: Vec<i16> = spec.year.iter().flat_map(values).filter_map(|year| year.try_into().ok()).collect();
        years.sort_unstable();
        years.dedup();
        Self {
            seconds: bits(&spec.second),
            minutes: bits(&spec.minute),
            hours: bits(&spec.hour),
            days_of_month: bits(&spec.day_of_month),
            months: bits(&spec.month),
            days_of_week: bits(&spec.day_of_week),
            years,
        }
    }

    /// None: it does not match.
    pub(crate) fn stretch(&self, at: DateTime) -> Option<Stretch> {
        let has_time = has(self.hours, at.hour()) && has(self.minutes, at.minute()) && has(self.seconds, at.second());
        if !has_time || !self.matches_date(at.date()) {
            return None;
        }
        Some(if self.seconds != ALL_OF_SIXTY {
            Stretch::Second
        } else if self.minutes != ALL_OF_SIXTY {
            Stretch::Minute
        } else if self.hours != ALL_HOURS {
            Stretch::Hour
        } else {
            Stretch::Day
        })
    }

    /// The first matching time from `from` on. `looks` counts the years, months and days on the way.
    pub(crate) fn next(&self, from: DateTime, looks: &mut usize) -> Option<DateTime> {
        let fields = [self.seconds, self.minutes, self.hours, self.days_of_month, self.months, self.days_of_week];
        if fields.contains(&0) {
            return None;
        }
        let mut date = from.date();
        let mut at = (from.hour(), from.minute(), from.second());
        while i32::from(date.year()) <= YEAR_MAX {
            *looks += 1;
            let next = if !self.matches_year(date.year()) {
                let year = self.years.iter().find(|year| **year > date.year())?;
                Date::new(*year, 1, 1).ok()?
            } else if !has(self.months, date.month()) {
                date.last_of_month().tomorrow().ok()?
            } else {
                if self.matches_date(date)
                    && let Some((hour, minute, second)) = self.next_time_of_day(at)
                {
                    return Some(date.to_datetime(time(hour, minute, second, 0)));
                }
                date.tomorrow().ok()?
            };
            (date, at) = (next, (0, 0, 0));
        }
        None
    }

    fn matches_date(&self, date: Date) -> bool {
        has(self.days_of_month, date.day())
            && has(self.days_of_week, date.weekday().to_sunday_zero_offset())
            && has(self.months, date.month())
            && self.matches_year(date.year())
    }

    fn matches_year(&self, year: i16) -> bool {
        self.years.is_empty() || self.years.binary_search(&year).is_ok()
    }

    fn next_time_of_day(&self, (hour, minute, second): (i8, i8, i8)) -> Option<(i8, i8, i8)> {
        let (first_minute, first_second) = (next_bit(self.minutes, 0)?, next_bit(self.seconds, 0)?);
        if has(self.hours, hour) {
            if has(self.minutes, minute)
                && let Some(second) = next_bit(self.seconds, second)
            {
                return Some((hour, minute, second));
            }
            if let Some(minute) = next_bit(self.minutes, minute + 1) {
                return Some((hour, minute, first_second));
            }
        }
        Some((next_bit(self.hours, hour + 1)?, first_minute, first_second))
    }
}

fn has(bits: u64, value: i8) -> bool {
    bits >> value & 1 == 1
}

/// The first set bit from `from` on, which is at most 60.
fn next_bit(bits: u64, from: i8) -> Option<i8> {
    let rest = bits >> from;
    (rest != 0).then(|| from + i8::try_from(rest.trailing_zeros()).expect("below 64"))
}

fn bits(ranges: &[Range]) -> u64 {
    ranges.iter().flat_map(values).fold(0, |bits, value| bits | 1 << value)
}

/// The values of a checked range: it may leave out its end and its step.
fn values(range: &Range) -> impl Iterator<Item = i32> + use<> {
    let step = usize::try_from(range.step).unwrap_or(1).max(1);
    (range.start..=range.end.max(range.start)).step_by(step)
}
