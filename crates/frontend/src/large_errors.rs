//! An error can have megabytes: that of a query has the worker's failure in it. Over gRPC it travels in headers, which wait for no
//! window, and for which a client ends its whole connection if they are too long. See `docs/rfd/0075-large-errors.md`.

use std::sync::Arc;

use api::{LARGE_ANSWER_BYTES_MIN, MESSAGE_BYTES_MAX};
use cluster::{Allowance, Terms};
use http::{HeaderMap, Response};
use tonic::Status;

use crate::grpc::{self, Encoding};

/// With less, a message would say nothing.
const TEXT_BYTES_MIN: usize = 100;
/// What HTTP/2 counts for each header beside its name and value.
const HEADER_BYTES: usize = 32;

/// Of a node. Its claims only lapse, since nobody tells when headers are written.
pub(crate) struct Ration(Arc<Allowance>);

impl Ration {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Allowance::new(Terms::of_answers(bytes_max, LARGE_ANSWER_BYTES_MIN)))
    }

    /// A large one is shortened once all is used. One that is too long for its client anyway uses nothing.
    pub(crate) fn pass(&self, status: Status, headers_bytes_max: usize) -> Status {
        let bytes = status.details().len();
        // In a header they are Base64.
        let may_fit = bytes / 3 * 4 < headers_bytes_max;
        let Some(claim) = may_fit.then(|| self.0.claim(bytes, || 1)).flatten() else { return status };
        if claim.is_granted() {
            claim.leave();
            return status;
        }
        metrics::ERRORS_SHORTENED.add(["ration"], 1);
        api::shortened(&status, MESSAGE_BYTES_MAX)
    }
}

/// All of the answer to a call that has failed, for a client that takes fewer than `bytes_max` of headers.
pub(crate) fn head(status: &Status, bytes_max: usize) -> Response<()> {
    let head_of = |status: &Status| {
        let mut head = grpc::head(Encoding::Identity);
        status.add_header(head.headers_mut()).expect("its texts are escaped");
        head
    };
    let (mut head, mut text_bytes_max) = (head_of(status), MESSAGE_BYTES_MAX);
    while list_bytes(head.headers()) >= bytes_max && text_bytes_max >= TEXT_BYTES_MIN {
        head = head_of(&api::shortened(status, text_bytes_max));
        text_bytes_max /= 2;
    }
    if text_bytes_max < MESSAGE_BYTES_MAX {
        metrics::ERRORS_SHORTENED.add(["headers"], 1);
    }
    head
}

/// As RFC 9113 counts them in section 6.5.2.
fn list_bytes(headers: &HeaderMap) -> usize {
    let fields = headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    fields.chain([":status200".len()]).map(|bytes| bytes + HEADER_BYTES).sum()
}

#[cfg(test)]
mod tests {
    use api::Error;
    use prost::Message as _;
    use temporalio_protos::temporal::api::failure::v1::Failure;

    use super::*;

    fn failed(bytes: usize) -> Status {
        let failure = Failure { stack_trace: "x".repeat(bytes), ..Failure::default() }.encode_to_vec();
        Error::QueryFailed { message: "bad".to_owned(), failure }.into()
    }

    #[tokio::test(start_paused = true)]
    async fn large_errors_are_whole_while_the_ration_lasts() {
        let ration = Ration::new(150_000);
        let is_whole = |bytes| ration.pass(failed(bytes), usize::MAX).details().len() > bytes;
        let half = || tokio::time::sleep(cluster::ANSWER_LAPSES_AFTER / 2);
        assert!(is_whole(100_000));
        half().await;
        assert_eq!([100_000, 100_000, 30_000].map(is_whole), [true, false, true]);
        half().await;
        assert_eq!([100_000, 100_000].map(is_whole), [true, false], "only the first has lapsed");
        half().await;
        assert_eq!([1 << 20, 100_000].map(is_whole), [true, false]);
    }

    #[test]
    fn what_its_client_would_not_take_uses_no_ration() {
        let ration = Ration::new(150_000);
        (0..10).for_each(|_| drop(ration.pass(failed(100_000), 16 << 10)));
        assert!(ration.pass(failed(100_000), 1 << 20).details().len() > 100_000);
    }
}
