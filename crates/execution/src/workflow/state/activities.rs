//! Pending activities: how they come, change and go, with their indexes.

use std::sync::Arc;

use base::Timestamp;
use prost::Message;
use temporalio_protos::temporal::api::history::v1::{ActivityTaskScheduledEventAttributes, HistoryEvent};

use crate::activity::{Activity, attempt};
use crate::stored;
use crate::workflow::state::deadlines::Due;
use crate::workflow::state::{Note, State};

/// Notes about anything else do nothing here.
pub(crate) fn apply_note(state: &mut State, note: &Note) {
    match note {
        Note::ActivityStarted(started) => {
            state.core.state_transition_count += 1;
            update(state, started.scheduled_event_id, |row| {
                attempt::start(row, started.time, &started.request_id, &started.identity);
            });
        }
        Note::ActivityRetried { scheduled_event_id, failed_time, scheduled_time, failure } => {
            update(state, *scheduled_event_id, |row| {
                attempt::retry(row, *failed_time, *scheduled_time, failure.as_deref());
            });
        }
        Note::ActivityReturned { scheduled_event_id } => update(state, *scheduled_event_id, attempt::give_back),
        Note::ActivityReady { scheduled_event_id } => update(state, *scheduled_event_id, |row| row.ready = true),
        Note::ActivitySet { scheduled_event_id, row } => {
            update(state, *scheduled_event_id, |stored| stored.clone_from(row));
        }
        Note::ActivityHeartbeat { scheduled_event_id, time, identity, details } => {
            update(state, *scheduled_event_id, |row| {
                attempt::heartbeat(row, *time, identity, details.as_ref());
            });
        }
        _ => {}
    }
}

/// `ActivityTaskScheduled`.
pub(crate) fn insert(state: &mut State, event: &HistoryEvent, input: &ActivityTaskScheduledEventAttributes) {
    let now = event.event_time.as_ref().map_or(0, |time| Timestamp::from_proto(time).as_nanos());
    let row = stored::Activity {
        scheduled_time: now,
        first_scheduled_time: now,
        attempt: 1,
        ready: true,
        ..stored::Activity::default()
    };
    put(state, event.event_id, Activity { input: Arc::new(input.clone()), row: Arc::new(row) });
}

pub(crate) fn put(state: &mut State, scheduled_event_id: i64, activity: Activity) {
    for (time, due) in activity.deadlines() {
        state.deadlines.insert_mut((time, Due::Activity(scheduled_event_id, due)));
    }
    let id = activity.input.activity_id.as_str();
    if state.activity_ids.get(id) != Some(&scheduled_event_id) {
        state.activity_ids.insert_mut(id.into(), scheduled_event_id);
    }
    if activity.is_offered() {
        state.activities_offered.insert_mut(scheduled_event_id);
    } else {
        state.activities_offered.remove_mut(&scheduled_event_id);
    }
    state.item_added(activity.row.encoded_len());
    state.activities.insert_mut(scheduled_event_id, activity);
}

/// References to attempts that did not start become stale.
pub(crate) fn offer_again(state: &mut State) {
    let waits = |activity: &Activity| activity.row.started_time == 0;
    let waiting = state.activities.iter().filter(|(_, activity)| waits(activity)).map(|(id, _)| *id);
    for scheduled_event_id in waiting.collect::<Vec<_>>() {
        update(state, scheduled_event_id, |row| row.stamp += 1);
    }
}

/// Nothing happens when it is gone.
pub(crate) fn update(state: &mut State, scheduled_event_id: i64, change: impl FnOnce(&mut stored::Activity)) {
    let Some(mut activity) = state.activities.get(&scheduled_event_id).cloned() else { return };
    forget_deadlines(state, scheduled_event_id, &activity);
    state.item_removed(activity.row.encoded_len());
    change(Arc::make_mut(&mut activity.row));
    put(state, scheduled_event_id, activity);
}

pub(crate) fn remove(state: &mut State, scheduled_event_id: i64) {
    let Some(activity) = state.activities.get(&scheduled_event_id).cloned() else { return };
    forget_deadlines(state, scheduled_event_id, &activity);
    state.item_removed(activity.row.encoded_len());
    // In a history that is folded again, the next one with this id may come before the end.
    if state.activity_ids.get(activity.input.activity_id.as_str()) == Some(&scheduled_event_id) {
        state.activity_ids.remove_mut(activity.input.activity_id.as_str());
    }
    state.activities.remove_mut(&scheduled_event_id);
    state.activities_offered.remove_mut(&scheduled_event_id);
}

fn forget_deadlines(state: &mut State, scheduled_event_id: i64, activity: &Activity) {
    for (time, due) in activity.deadlines() {
        state.deadlines.remove_mut(&(time, Due::Activity(scheduled_event_id, due)));
    }
}
