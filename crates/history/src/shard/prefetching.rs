//! What the requests of a turn will read is asked for before the first is evaluated. See `docs/rfd/0069-prefetching.md`.

use api::internal::history_request::Request;
use api::internal::{ActivityTaskToken, HistoryRequest, TaskRef, WorkflowTaskToken};
use execution::workflow::State;
use smallvec::SmallVec;

use super::cache::Cache;
use super::input::Input;

/// What more of them read would push the first out of the processor's cache again.
const INPUTS_MAX: usize = 64;

/// The last of `pulled` comes first. Each step is made for all, and finds what the one before has asked for.
pub(super) fn prefetch(pulled: &[Input], cache: &Cache) {
    let requests = pulled.iter().rev().take(INPUTS_MAX).map(|input| &*input.ask.request);
    requests.clone().for_each(prefetch::value);
    let run_ids: SmallVec<[_; INPUTS_MAX]> = requests.filter_map(prefetch_parts).collect();
    let runs: SmallVec<[_; INPUTS_MAX]> = run_ids.iter().filter_map(|run_id| cache.guess(run_id)).collect();
    for &(run, entry) in &runs {
        prefetch::value(&**run);
        prefetch::value(entry);
    }
    for (run, entry) in &runs {
        prefetch::value(run.workflow.namespace_id.as_str());
        prefetch::value(run.workflow.workflow_id.as_str());
        prefetch::value(run.run_id.as_str());
        prefetch::value(run.encoded.get().map_or(&[][..], Vec::as_slice));
        prefetch::value(entry.recent.as_slices().0);
        entry.state.as_deref().into_iter().for_each(prefetch::value);
    }
    runs.iter().filter_map(|(_, entry)| entry.state.as_deref()).for_each(State::prefetch_parts);
}

/// Of the requests that each workflow makes. Gives the id of the run, if there is one yet.
fn prefetch_parts(request: &HistoryRequest) -> Option<&str> {
    prefetch::value(request.namespace_id.as_str());
    let ids = match request.request.as_ref()? {
        Request::Start(start) => {
            prefetch::value(&**start);
            return None;
        }
        Request::StartWorkflowTask(start) => ids_of(start.task.as_ref()?),
        Request::StartActivityTask(start) => ids_of(start.task.as_ref()?),
        Request::CompleteWorkflowTask(completion) => {
            prefetch::value(completion.request.as_ref()?.commands.as_slice());
            let WorkflowTaskToken { namespace_id, workflow_id, run_id, .. } = completion.token.as_ref()?;
            [namespace_id, workflow_id, run_id]
        }
        Request::CompleteActivity(completion) => {
            let ActivityTaskToken { namespace_id, workflow_id, run_id, .. } =
                completion.address.as_ref()?.token.as_ref()?;
            [namespace_id, workflow_id, run_id]
        }
        _ => return None,
    };
    let ids @ [.., run_id] = ids.map(String::as_str);
    ids.into_iter().for_each(prefetch::value);
    Some(run_id)
}

fn ids_of(task: &TaskRef) -> [&String; 3] {
    [&task.namespace_id, &task.workflow_id, &task.run_id]
}
