//! How much memory what comes from outside takes when it is decoded.

use prost::Message;
use temporalio_protos::temporal::api::worker::v1::WorkerHeartbeat;

use crate::METHODS;

include!(concat!(env!("OUT_DIR"), "/shapes.rs"));

/// In bytes, about, of a request of the RPC at that place of [`METHODS`]. Of a malformed one: until the decoder gives up.
#[must_use]
pub fn footprint(method: usize, request: &[u8]) -> usize {
    SHAPES.footprint(method, request)
}

/// In bytes, about.
#[must_use]
pub fn heartbeat_footprint(heartbeat: &WorkerHeartbeat) -> usize {
    size_of::<WorkerHeartbeat>() + SHAPES.footprint(METHODS.len(), &heartbeat.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use prost::encoding::{WireType, encode_key, encode_varint};
    use temporalio_protos::temporal::api::command::v1::Command;
    use temporalio_protos::temporal::api::common::v1::{Link, Payload};
    use temporalio_protos::temporal::api::failure::v1::Failure;
    use temporalio_protos::temporal::api::history::v1::HistoryEvent;
    use temporalio_protos::temporal::api::workflowservice::v1::RespondWorkflowTaskCompletedRequest;

    use super::*;

    fn field(number: u32, value: &[u8]) -> Vec<u8> {
        let mut encoded = Vec::new();
        encode_key(number, WireType::LengthDelimited, &mut encoded);
        encode_varint(value.len() as u64, &mut encoded);
        [&encoded, value].concat()
    }

    /// 1,000 empty values of the last field, within the others.
    fn many(path: &[u32]) -> Vec<u8> {
        let (last, outer) = path.split_last().expect("a field");
        outer.iter().rev().fold(field(*last, &[]).repeat(1000), |inner, number| field(*number, &inner))
    }

    fn room(rpc: &str, request: &[u8]) -> usize {
        footprint(METHODS.iter().position(|method| method.name == rpc).expect("an RPC"), request) - request.len()
    }

    #[test]
    fn each_value_of_a_list_or_a_map_counts_with_its_size_in_memory() {
        for (rpc, path, each) in [
            ("RespondWorkflowTaskCompleted", &[2][..], size_of::<Command>()),
            ("SignalWorkflowExecution", &[10], size_of::<Link>()),
            ("SignalWorkflowExecution", &[4, 1], size_of::<Payload>()),
            // The fields of the memo, and the names of errors that are not retried.
            ("StartWorkflowExecution", &[14, 1], size_of::<(String, Payload)>()),
            ("StartWorkflowExecution", &[12, 5], size_of::<String>()),
            // Within the token of a page.
            ("GetWorkflowExecutionHistory", &[4, 5], size_of::<HistoryEvent>()),
            ("GetWorkflowExecutionHistoryReverse", &[4, 5], size_of::<HistoryEvent>()),
            ("SignalWorkflowExecution", &[3], 0),
            ("SignalWorkflowExecution", &[99, 1], 0),
        ] {
            assert_eq!(room(rpc, &many(path)), 1003 * each, "{rpc} {path:?}");
        }
    }

    #[test]
    fn the_result_of_an_update_counts_within_its_message() {
        assert!(room("RespondWorkflowTaskCompleted", &many(&[11, 5, 2, 2, 1, 1])) > 1000 * size_of::<Payload>());
    }

    #[test]
    fn causes_count_as_deep_as_they_are_decoded() {
        let chain = |causes: usize| field(2, &(0..causes).fold(Vec::new(), |inner, _| field(4, &inner)));
        let room = |causes| room("RespondActivityTaskFailed", &chain(causes));
        assert!(room(50) >= 50 * size_of::<Failure>());
        assert_eq!(room(5000), room(100));
    }

    #[test]
    fn what_the_decoder_goes_through_is_not_hidden_by_what_is_malformed() {
        let commands = many(&[2]);
        // An unknown group before them; and behind them, half a field.
        let in_between = [&[0xa3, 0x06, 0xa4, 0x06], &commands[..], &[0x12]].concat();
        let mut decoded = RespondWorkflowTaskCompletedRequest::default();
        assert!(decoded.merge(&in_between[..]).is_err() && decoded.commands.len() == 1000);
        assert_eq!(room("RespondWorkflowTaskCompleted", &in_between), room("RespondWorkflowTaskCompleted", &commands));
        // An input of one byte, whose first payload has much more.
        let beyond = [&[0x22, 1], &many(&[1, 3])[..]].concat();
        assert!(room("SignalWorkflowExecution", &beyond) > 1000);
    }
}
