//! An error can have megabytes: that of a query has the worker's failure in it. Over gRPC it travels in headers, which wait for no
//! window, and for which a client ends its whole connection if they are too long. See `docs/rfd/0075-large-errors.md`.

use std::sync::Mutex;
use std::time::Duration;

use api::{LARGE_ANSWER_BYTES_MIN, MESSAGE_BYTES_MAX};
use http::{HeaderMap, Response};
use tokio::time::Instant;
use tonic::Status;

use crate::grpc::{self, Encoding};

/// As long as a large answer counts at most.
const PERIOD: Duration = cluster::ANSWER_LAPSES_AFTER;
/// With less, a message would say nothing.
const TEXT_BYTES_MIN: usize = 100;
/// What HTTP/2 counts for each header beside its name and value.
const HEADER_BYTES: usize = 32;

/// Of a node, for each period. It goes by the time, since nobody tells when headers are written.
pub(crate) struct Ration {
    bytes_max: usize,
    /// Since when, and how many.
    used: Mutex<Option<(Instant, usize)>>,
}

impl Ration {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, used: Mutex::default() }
    }

    /// A large one is shortened once all is used.
    pub(crate) fn pass(&self, status: Status) -> Status {
        let bytes = status.details().len();
        if bytes < LARGE_ANSWER_BYTES_MIN || self.take(bytes) {
            return status;
        }
        metrics::ERRORS_SHORTENED.add(["ration"], 1);
        api::shortened(&status, MESSAGE_BYTES_MAX)
    }

    fn take(&self, bytes: usize) -> bool {
        let mut used = self.used.lock().expect("no panic while held");
        used.take_if(|(since, _)| since.elapsed() >= PERIOD);
        let (_, used) = used.get_or_insert((Instant::now(), 0));
        let is_left = *used < self.bytes_max;
        *used += if is_left { bytes } else { 0 };
        is_left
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
        let is_whole = |bytes| ration.pass(failed(bytes)).details().len() > bytes;
        assert_eq!([100_000, 100_000, 100_000, 30_000].map(is_whole), [true, true, false, true]);
        tokio::time::sleep(PERIOD / 2).await;
        assert!(!is_whole(100_000));
        tokio::time::sleep(PERIOD / 2).await;
        assert_eq!([1 << 20, 100_000].map(is_whole), [true, false]);
    }
}
