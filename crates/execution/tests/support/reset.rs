//! The steps of a reset, in the order in which the shard takes them.

use execution::workflow::{Change, Command, Displace, Excluded, Fork, Rebuild, Rebuilt};
use execution::{Limits, Rejection};
use temporalio_protos::temporal::api::enums::v1::{
    ResetReapplyExcludeType, ResetReapplyType, WorkflowExecutionStatus as Status,
};
use temporalio_protos::temporal::api::history::v1::HistoryEvent;

use super::script::Call;
use super::world::World;

/// The new run, and what changed in the base and in the new run.
pub(crate) struct Outcome {
    pub(crate) new: World,
    pub(crate) base_changes: Vec<Change>,
    pub(crate) new_changes: Vec<Change>,
}

/// Resets `base`, which is the current run too.
pub(crate) fn reset(base: &mut World, call: &Call, run_id: &str) -> Result<Outcome, Rejection> {
    let fork: i64 = call.number("at").expect("at=<event id>");
    let Rebuilt { state, rows, reset, mut reapplier } = rebuild(base, fork, run_id, call);
    let mut new = World::rebuilt(state, &rows, base);
    let mut new_changes = new.step(&Command::Reset(Box::new(reset)))?.changes;
    let mut behind: Vec<HistoryEvent> = base.history.iter().filter(|event| event.event_id >= fork).cloned().collect();
    let mut base_changes = base.step(&Command::ResetTo(run_id.to_owned()))?.changes;
    if base.state.status() == Status::Running {
        let displace =
            Displace { reason: call.text("reason"), by_chain: base.state.first_execution_run_id().to_owned() };
        base_changes.extend(base.step(&Command::Displace(Box::new(displace)))?.changes);
        behind.extend(base_changes.iter().filter_map(|change| match change {
            Change::Event(event) => Some((**event).clone()),
            _ => None,
        }));
    }
    if let Some(reapplied) = reapplier.keep(&base.state.execution().run_id, behind.into_iter()) {
        new_changes.extend(new.step(&Command::Reapply(reapplied))?.changes);
    }
    new_changes.extend(new.step(&Command::FinishReset(Box::new(reapplier.finish())))?.changes);
    Ok(Outcome { new, base_changes, new_changes })
}

fn rebuild(base: &World, fork: i64, run_id: &str, call: &Call) -> Rebuilt {
    let (request_id, reason, excluded) = (call.text("request"), call.text("reason"), excluded(call));
    let mut rebuild =
        Rebuild::new(&base.state, Fork { run_id: run_id.into(), request_id, reason, excluded, now: base.now });
    for event in base.history.iter().filter(|event| event.event_id < fork) {
        rebuild.fold(event.clone(), &Limits::default());
    }
    rebuild.finish()
}

fn excluded(call: &Call) -> Excluded {
    use ResetReapplyExcludeType as E;
    let kinds = call.text("exclude");
    let kinds = kinds.split(',').filter(|kind| !kind.is_empty()).map(|kind| match kind {
        "signal" => E::Signal,
        "update" => E::Update,
        kind => panic!("exclude={kind}"),
    });
    Excluded::new(kinds, ResetReapplyType::AllEligible)
}
