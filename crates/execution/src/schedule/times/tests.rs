//! Two witnesses: the official server's own times for generated specs, and a calendar that
//! looks at every minute.

use std::time::Duration;

use jiff::ToSpan as _;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage};
use temporalio_protos::temporal::api::enums::v1::ScheduleOverlapPolicy;
use temporalio_protos::temporal::api::schedule::v1::{
    BackfillRequest, Range, Schedule, ScheduleAction, SchedulePatch, StructuredCalendarSpec, schedule_action,
};
use temporalio_protos::temporal::api::workflow::v1::NewWorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1::CreateScheduleRequest;

use super::super::spec::canonical;
use super::super::{Command, Create, State, text};
use super::*;
use crate::kind::Kind as _;
use crate::{Limits, Rejection};

/// Lines in pairs: a spec as text, and `= start (to the next time[-jitter])*`, all in milliseconds, with `.` for the
/// end; or `! fault`. Made by the packages of the official server 1.32.1.
const OFFICIAL: &str = include_str!("../../../testdata/schedule/times.golden");
const SEED: &str = "11111111-2222-3333-4444-555555555555-schedule";

fn read(text: &str) -> ScheduleSpec {
    let descriptors: &[u8] = include_bytes!(env!("TEMPORAL_DESCRIPTORS"));
    thread_local!(static POOL: std::cell::OnceCell<DescriptorPool> = const { std::cell::OnceCell::new() });
    let spec = POOL.with(|pool| {
        let pool = pool.get_or_init(|| DescriptorPool::decode(descriptors).expect("descriptors"));
        pool.get_message_by_name("temporal.api.schedule.v1.ScheduleSpec").expect("a message")
    });
    let message = DynamicMessage::parse_text_format(spec, text).expect("a spec");
    ScheduleSpec::decode(message.encode_to_vec().as_slice()).expect("a spec")
}

/// The official server's times, written by us.
fn times_of(spec: &Times, expected: &str) -> String {
    let start: u64 = expected.split(' ').next().and_then(|start| start.parse().ok()).expect("a start");
    let mut text = start.to_string();
    let (mut at, mut search) = (Timestamp::from_millis(start), spec.search());
    for _ in expected.split(' ').skip(1) {
        let next = search.next(at);
        assert_eq!(next, spec.next(at), "a search that goes on, and a new one");
        // A search that is given up among exclusions is an end, too.
        let Ok(Some(next)) = next else {
            text += " .";
            break;
        };
        text += &format!(" {}", next.actual.since(at).as_millis());
        if next.actual != next.nominal {
            text += &format!("-{}", next.actual.since(next.nominal).as_millis());
        }
        at = next.actual;
    }
    text
}

#[test]
fn times_are_those_of_the_official_server() {
    let mut lines = OFFICIAL.lines();
    let (mut specs, mut wrong) = (0, Vec::new());
    while let (Some(spec), Some(expected)) = (lines.next(), lines.next()) {
        specs += 1;
        let compiled = canonical(read(spec)).and_then(|spec| Times::new(&spec, SEED.to_owned()));
        let ours = match (&compiled, expected.strip_prefix("= ")) {
            (Ok(times), Some(expected)) => format!("= {}", times_of(times, expected)),
            (Ok(_), None) => "a spec".to_owned(),
            (Err(fault), _) => format!("! {fault}"),
        };
        if ours != expected {
            wrong.push(format!("{spec}\n  official {expected}\n  ours     {ours}"));
        }
    }
    assert!(specs >= 2000, "{specs} specs");
    assert!(wrong.is_empty(), "{} of {specs}\n{}", wrong.len(), wrong.join("\n"));
}

const ZONES: [&str; 30] = [
    "UTC",
    "America/New_York",
    "America/Los_Angeles",
    "America/St_Johns",
    "America/Sao_Paulo",
    "America/Santiago",
    "America/Havana",
    "America/Caracas",
    "America/Nuuk",
    "Atlantic/Azores",
    "Europe/London",
    "Europe/Dublin",
    "Europe/Berlin",
    "Europe/Moscow",
    "Europe/Istanbul",
    "Africa/Cairo",
    "Africa/Casablanca",
    "Asia/Jerusalem",
    "Asia/Beirut",
    "Asia/Tehran",
    "Asia/Kolkata",
    "Asia/Kathmandu",
    "Asia/Pyongyang",
    "Asia/Tokyo",
    "Australia/Adelaide",
    "Australia/Sydney",
    "Australia/Lord_Howe",
    "Pacific/Auckland",
    "Pacific/Chatham",
    "Pacific/Apia",
];

/// As simple as it can be: is the clock on the wall at one of these times?
fn matches(spec: &StructuredCalendarSpec, zone: &TimeZone, second: i64) -> bool {
    let local = zone.to_datetime(jiff::Timestamp::from_second(second).expect("a time"));
    let is_in = |ranges: &[Range], value: i8| {
        let value = i32::from(value);
        ranges.iter().any(|range| {
            let last = range.end.max(range.start);
            (range.start..=last).contains(&value) && (value - range.start) % range.step.max(1) == 0
        })
    };
    is_in(&spec.second, local.second())
        && is_in(&spec.minute, local.minute())
        && is_in(&spec.hour, local.hour())
        && is_in(&spec.day_of_month, local.day())
        && is_in(&spec.month, local.month())
        && is_in(&spec.day_of_week, local.weekday().to_sunday_zero_offset())
}

/// Twenty years of clock changes, minute by minute around each of them.
#[test]
fn a_calendar_agrees_with_the_clock_on_the_wall() {
    let range = |start, end, step| vec![Range { start, end, step }];
    let calendars = [
        (range(0, 59, 7), range(0, 23, 0), range(0, 6, 0)),
        (range(30, 0, 0), range(0, 3, 0), range(0, 6, 0)),
        (range(0, 59, 15), range(1, 23, 3), range(0, 6, 2)),
    ];
    for name in ZONES {
        let zone = TimeZone::get(name).expect("a zone");
        let first: jiff::Timestamp = "2005-01-01T00:00:00Z".parse().expect("a time");
        let last = first.checked_add((20 * 365 * 24).hours()).expect("a time");
        let changes = zone.following(first).map(|change| change.timestamp()).take_while(|time| *time < last);
        for (index, change) in changes.enumerate() {
            let (minute, hour, day_of_week) = calendars[index % calendars.len()].clone();
            let calendar = StructuredCalendarSpec {
                second: range(0, 0, 0),
                minute,
                hour,
                day_of_month: range(1, 31, 0),
                month: range(1, 12, 0),
                day_of_week,
                ..StructuredCalendarSpec::default()
            };
            let spec = ScheduleSpec {
                structured_calendar: vec![calendar.clone()],
                timezone_name: name.to_owned(),
                ..ScheduleSpec::default()
            };
            let times = Times::new(&spec, String::new()).expect("a spec");
            let (from, to) = (change.as_second() - 26 * 3600, change.as_second() + 26 * 3600);
            let dumb = (from / 60 + 1..to / 60).map(|minute| 60 * minute);
            let dumb: Vec<i64> = dumb.filter(|second| matches(&calendar, &zone, *second)).collect();
            let mut at = Timestamp::from_nanos(u64::try_from(from / 60 * 60).expect("later than 1970") * 1_000_000_000);
            let ours = std::iter::from_fn(|| {
                at = times.next(at).expect("no exclusions")?.actual;
                i64::try_from(at.as_nanos() / 1_000_000_000).ok()
            });
            let ours: Vec<i64> = ours.take_while(|second| *second < to / 60 * 60).collect();
            assert_eq!(ours, dumb, "{name} around {change}");
        }
    }
}

#[test]
fn a_zone_may_come_as_a_file() {
    // A header without transitions, twice, and one kind of local time: two hours ahead.
    let header = |kinds: u8| [b"TZif2".as_slice(), &[0; 15], &[0; 19], &[kinds, 0, 0, 0, 4 * kinds]].concat();
    let kind = [0, 0, 0x1c, 0x20, 0, 0, b'+', b'0', b'2', 0];
    let file = [header(1), kind.to_vec(), header(1), kind.to_vec(), b"\n<+02>-2\n".to_vec()].concat();
    let noon = text::cron("0 12 * * *").map(|cron| cron.meaning);
    let Ok(text::Meaning::Calendar(noon)) = noon else { panic!("a calendar") };
    let spec = |data: &[u8]| ScheduleSpec {
        structured_calendar: vec![noon.clone()],
        timezone_data: data.to_vec(),
        ..ScheduleSpec::default()
    };
    let ten = Timestamp::from_millis(10 * 3_600_000);
    let times = Times::new(&spec(&file), String::new()).expect("a zone");
    assert_eq!(times.next(Timestamp::ZERO), Ok(Some(ActionTime { nominal: ten, actual: ten })));
    assert_eq!(Times::new(&spec(b"nonsense"), String::new()), Err("malformed time zone information".to_owned()));
}

#[test]
fn a_search_among_exclusions_ends() {
    let all = |start, end| vec![Range { start, end, step: 0 }];
    let never = StructuredCalendarSpec {
        second: all(0, 59),
        minute: all(0, 59),
        hour: all(0, 23),
        day_of_month: all(1, 31),
        month: all(1, 12),
        day_of_week: all(0, 6),
        ..StructuredCalendarSpec::default()
    };
    let every_second = IntervalSpec { interval: Some(duration::proto(Duration::from_secs(1))), phase: None };
    let mut spec = ScheduleSpec {
        interval: vec![every_second],
        exclude_structured_calendar: vec![never],
        ..ScheduleSpec::default()
    };
    let next = |spec: &ScheduleSpec| Times::new(spec, String::new()).expect("a spec").next(Timestamp::from_millis(0));
    assert_eq!(next(&spec), Err(GivenUp::TooManyExclusions));
    spec.exclude_structured_calendar[0].year = all(1970, 1980);
    let year_1981 = Timestamp::from_millis(347_155_200_000);
    assert_eq!(next(&spec), Ok(Some(ActionTime { nominal: year_1981, actual: year_1981 })));
}

const EVERY_MINUTE: &str = "interval { interval { seconds: 60 } }";
const NEVER: &str = r#"calendar { month: "2" day_of_month: "30" }"#;
const ALL_EXCLUDED: &str = r#"exclude_calendar { second: "*" minute: "*" hour: "*" }"#;
const IN_2027: Timestamp = Timestamp::from_millis(1_800_000_000_000);

fn compiled(parts: &[&str]) -> Times {
    Times::new(&canonical(read(&parts.join(" "))).expect("a spec"), String::new()).expect("a zone")
}

#[test]
fn a_calendar_that_matches_seldom_is_not_asked_again_for_each_excluded_time() {
    let looks = |parts: &[&str]| {
        let times = compiled(parts);
        let mut search = times.search();
        assert_eq!(search.next(IN_2027), Ok(None));
        search.looks
    };
    let plain = looks(&[EVERY_MINUTE, ALL_EXCLUDED]);
    for seldom in [NEVER, r#"calendar { year: "2099" } timezone_name: "Europe/Berlin""#] {
        assert!(looks(&[EVERY_MINUTE, ALL_EXCLUDED, seldom]) < plain + plain / 10, "{seldom}");
    }
}

#[test]
fn a_search_may_go_back() {
    let times = compiled(&[r#"cron_string: "0 12 * * *""#]);
    let mut search = times.search();
    for days in [5, 0, 9, 9, 8] {
        let at = IN_2027 + Duration::from_hours(24 * days);
        assert_eq!(search.next(at), times.next(at));
    }
}

#[test]
fn a_search_has_so_many_looks_whatever_they_are_spent_on() {
    let one_minute_a_month = [
        "interval { interval { seconds: 120 } }",
        r#"exclude_calendar { minute: "*" hour: "*" day_of_month: "2-31" }"#,
        r#"exclude_calendar { minute: "*" hour: "1-23" } exclude_calendar { minute: "1-59" }"#,
    ];
    let (calendars, exclusions) = (NEVER.repeat(5000), ALL_EXCLUDED.repeat(1000));
    for (parts, found) in
        [(&one_minute_a_month[..], 10..100), (&[&calendars], 0..1), (&[EVERY_MINUTE, &exclusions], 0..1)]
    {
        let times = compiled(parts);
        let (mut search, mut at, mut count) = (times.search(), IN_2027, 0);
        let end = loop {
            let next = search.next(at);
            let Ok(Some(next)) = next else { break next };
            (at, count) = (next.actual, count + 1);
        };
        assert!(end == Err(GivenUp::TooCostly) && found.contains(&count), "{end:?} after {count}");
        assert!(search.looks < LOOKS_MAX + LOOKS_MAX / 100);
    }
}

fn create(spec: &[&str], backfill_request: Vec<BackfillRequest>) -> Command {
    let workflow = NewWorkflowExecutionInfo { workflow_id: "w".into(), ..Default::default() };
    let action = Some(ScheduleAction { action: Some(schedule_action::Action::StartWorkflow(workflow)) });
    let request = CreateScheduleRequest {
        schedule_id: "s".into(),
        schedule: Some(Schedule { spec: Some(read(&spec.join(" "))), action, ..Default::default() }),
        initial_patch: Some(SchedulePatch { backfill_request, ..Default::default() }),
        ..Default::default()
    };
    let [namespace_id, namespace, incarnation] = ["11111111-2222-3333-4444-555555555555", "ns", "0"].map(String::from);
    Command::Create(Box::new(Create { namespace_id, namespace, incarnation, request }))
}

#[test]
fn a_schedule_whose_first_time_is_too_costly_is_refused() {
    let command = create(&[EVERY_MINUTE, &ALL_EXCLUDED.repeat(1000)], Vec::new());
    let refused = State::default().decide(command, IN_2027, &Limits::default()).err();
    assert!(matches!(&refused, Some(Rejection::InvalidArgument(why)) if why.contains("takes too long")), "{refused:?}");
}

#[test]
fn a_schedule_with_jitter_is_created() {
    let command = create(&[EVERY_MINUTE, "jitter { seconds: 10 }"], Vec::new());
    assert_eq!(State::default().decide(command, IN_2027, &Limits::default()).err(), None);
}

#[test]
fn a_backfill_is_given_up_only_for_what_it_costs_itself() {
    // Each day until 2026 takes 1,200 looks: those from 2005 on are just within the bound.
    let years = r#"exclude_calendar { second: "*" minute: "*" hour: "*" year: "2000-2025" }"#;
    let ballast = r#"exclude_calendar { hour: "23" second: "1" }"#.repeat(1200);
    let backfill = |days_before: u64| {
        let end = Timestamp::from_millis(1_767_225_600_000);
        BackfillRequest {
            start_time: Some((end - Duration::from_hours(24 * days_before)).to_proto()),
            end_time: Some(end.to_proto()),
            overlap_policy: ScheduleOverlapPolicy::AllowAll.into(),
        }
    };
    let mut command = create(&[EVERY_MINUTE, years, &ballast], [7600, 9000, 7600].map(backfill).into());
    let (mut state, mut left) = (State::default(), Vec::new());
    for seconds in 0..3 {
        let decision = state.decide(command, IN_2027 + Duration::from_secs(seconds), &Limits::default());
        decision.expect("it is not refused").changes.iter().for_each(|change| state.apply(change));
        left.push(state.progress.backfills.len());
        command = Command::Wake;
    }
    assert_eq!(left, [2, 1, 0]);
    assert_eq!(state.progress.buffered.len() + state.progress.starting.len(), 2);
}
