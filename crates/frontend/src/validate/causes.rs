//! A failure is the one message of the API that can hold itself, as its cause. Messages are decoded up to a depth of 100, here and in
//! most SDKs; and what just passes in a request is too deep within an event, a row, or a frame between nodes. So the
//! innermost causes of a very long chain are left out as it comes in.

use prost::{Message, Name};
use prost_types::Any;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::update::v1::{Rejection, Response, outcome};
use temporalio_protos::temporal::api::workflowservice::v1::RespondWorkflowTaskCompletedRequest;

/// A failure and its causes. The other 20 levels are for what is around it, and for the details of the last.
const CHAIN_MAX: usize = 80;

/// True: it was too long.
pub(crate) fn shorten_causes(failure: Option<&mut Failure>) -> bool {
    let last = failure.and_then(|first| (1..CHAIN_MAX).try_fold(first, |failure, _| failure.cause.as_deref_mut()));
    last.is_some_and(|last| last.cause.take().is_some())
}

/// Of the failures in its commands, in the answers to queries, and in those to updates.
pub(crate) fn shorten_all_causes(request: &mut RespondWorkflowTaskCompletedRequest) {
    for command in &mut request.commands {
        let failure = match &mut command.attributes {
            Some(Attributes::FailWorkflowExecutionCommandAttributes(command)) => &mut command.failure,
            Some(Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(command)) => &mut command.failure,
            Some(Attributes::RecordMarkerCommandAttributes(command)) => &mut command.failure,
            _ => continue,
        };
        shorten_causes(failure.as_mut());
    }
    for result in request.query_results.values_mut() {
        shorten_causes(result.failure.as_mut());
    }
    for body in request.messages.iter_mut().filter_map(|message| message.body.as_mut()) {
        shorten_within(body, |rejection: &mut Rejection| rejection.failure.as_mut());
        shorten_within(body, |response: &mut Response| match response.outcome.as_mut()?.value.as_mut()? {
            outcome::Value::Failure(failure) => Some(failure),
            outcome::Value::Success(_) => None,
        });
    }
}

/// A body that cannot be decoded is left to the shard, which fails the task for it.
fn shorten_within<M: Message + Name + Default>(body: &mut Any, failure_of: fn(&mut M) -> Option<&mut Failure>) {
    if body.type_url.rsplit('/').next() == Some(&M::full_name())
        && let Ok(mut message) = M::decode(&body.value[..])
        && shorten_causes(failure_of(&mut message))
    {
        body.value = message.encode_to_vec();
    }
}

#[cfg(test)]
mod tests {
    use prost_reflect::{DescriptorPool, MessageDescriptor};

    use super::*;
    use crate::handlers;

    /// The paths to failures, and to messages of any type. Panics if another message can hold itself.
    fn paths(message: &MessageDescriptor, depth: usize) -> Vec<String> {
        assert!(depth < 20, "{} is part of a cycle", message.full_name());
        if ["temporal.api.failure.v1.Failure", "google.protobuf.Any"].contains(&message.full_name()) {
            return vec![String::new()];
        }
        let inner = message.fields().filter_map(|field| Some((field.kind().as_message()?.clone(), field)));
        let inner = inner.flat_map(|(kind, field)| {
            paths(&kind, depth + 1).into_iter().map(move |path| format!(".{}{path}", field.name()))
        });
        inner.collect()
    }

    /// A new one needs a call of [`shorten_causes`], and a case in `server/tests/processes/causes.rs`.
    #[test]
    fn no_other_request_holds_a_failure() {
        let pool = DescriptorPool::decode(api::DESCRIPTORS).expect("the descriptors are sound");
        let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
        let built = methods.filter(|method| handlers::find(method.name()).is_some());
        let found =
            built.flat_map(|rpc| paths(&rpc.input(), 0).into_iter().map(move |path| format!("{}{path}", rpc.name())));
        let mut found: Vec<String> = found.collect();
        found.sort();
        let known = [
            "ExecuteMultiOperation.operations.start_workflow.continued_failure",
            "RespondActivityTaskFailed.failure",
            "RespondActivityTaskFailedById.failure",
            "RespondQueryTaskCompleted.failure",
            "RespondWorkflowTaskCompleted.commands.continue_as_new_workflow_execution_command_attributes.failure",
            "RespondWorkflowTaskCompleted.commands.fail_workflow_execution_command_attributes.failure",
            "RespondWorkflowTaskCompleted.commands.record_marker_command_attributes.failure",
            "RespondWorkflowTaskCompleted.messages.body",
            "RespondWorkflowTaskCompleted.query_results.value.failure",
            "RespondWorkflowTaskFailed.failure",
            // Never decoded.
            "RespondWorkflowTaskFailed.messages.body",
            "StartWorkflowExecution.continued_failure",
        ];
        assert_eq!(found, known);
    }

    #[test]
    fn the_outermost_are_kept() {
        let chain = |length: usize| {
            let failure = |cause: Option<Failure>, number: usize| {
                Some(Failure { message: number.to_string(), cause: cause.map(Box::new), ..Failure::default() })
            };
            (0..length).rev().fold(None, failure)
        };
        for (length, kept) in [(0, 0), (1, 1), (80, 80), (81, 80), (100, 80)] {
            let mut failure = chain(length);
            assert_eq!(shorten_causes(failure.as_mut()), kept < length);
            assert_eq!(failure, chain(kept));
        }
    }
}
