//! How much memory a request takes when it is decoded, told without decoding it. An empty command is two bytes on the wire and
//! more than a thousand in memory, so that the length of a request says little.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Of messages within each other: as deep as `prost` decodes.
pub const DEPTH_MAX: usize = 100;
/// A list or a map has room for so many as soon as it has one.
const FIRST_ROOM: usize = 4;

/// One that may take more than its bytes.
struct Field {
    number: u32,
    /// Bytes that each of its values takes outside of the message.
    room: usize,
    holds: Holds,
}

/// With places in `SHAPES`.
enum Holds {
    Bytes,
    Message(usize),
    /// Bytes that are decoded later, as one of these.
    Encoded(&'static [usize]),
}

include!(concat!(env!("OUT_DIR"), "/shapes.rs"));

/// In bytes, about, of a request of the RPC at that place of [`METHODS`](crate::METHODS). Of a malformed one: until the decoder gives up.
#[must_use]
pub fn footprint(method: usize, request: &[u8]) -> usize {
    request.len() + Walk { rest: request, room: 0, is_request: true }.room_of(method)
}

struct Walk<'a> {
    rest: &'a [u8],
    room: usize,
    /// What is encoded within the encoded is left as it is.
    is_request: bool,
}

impl Walk<'_> {
    fn room_of(mut self, shape: usize) -> usize {
        self.message(shape, 0, 0);
        self.room
    }

    /// It ends where `behind` bytes are left. None: it is malformed.
    ///
    /// A field that reaches beyond the end of its message is gone through: the decoder does that, too, before it complains.
    fn message(&mut self, shape: usize, behind: usize, depth: usize) -> Option<()> {
        let mut last = 0;
        while self.rest.len() > behind {
            let (number, wire_type) = decode_key(&mut self.rest).ok()?;
            let field = SHAPES[shape].iter().find(|field| field.number == number);
            let (Some(field), WireType::LengthDelimited) = (field, wire_type) else {
                skip_field(wire_type, number, &mut self.rest, DecodeContext::default()).ok()?;
                continue;
            };
            let length = usize::try_from(decode_varint(&mut self.rest).ok()?).ok()?;
            let (value, after) = self.rest.split_at_checked(length)?;
            self.room += field.room * if std::mem::replace(&mut last, number) == number { 1 } else { FIRST_ROOM };
            match field.holds {
                Holds::Message(_) if depth == DEPTH_MAX => return None,
                Holds::Message(inner) => self.message(inner, after.len(), depth + 1)?,
                Holds::Encoded(shapes) if self.is_request => {
                    let room_of = |shape: &usize| Walk { rest: value, room: 0, is_request: false }.room_of(*shape);
                    self.room += shapes.iter().map(room_of).max()?;
                }
                Holds::Encoded(_) | Holds::Bytes => {}
            }
            self.rest = after;
        }
        (self.rest.len() == behind).then_some(())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost::encoding::{encode_key, encode_varint};
    use temporalio_protos::temporal::api::command::v1::Command;
    use temporalio_protos::temporal::api::common::v1::{Link, Payload};
    use temporalio_protos::temporal::api::failure::v1::Failure;
    use temporalio_protos::temporal::api::history::v1::HistoryEvent;
    use temporalio_protos::temporal::api::workflowservice::v1::RespondWorkflowTaskCompletedRequest;

    use super::*;
    use crate::METHODS;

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
