//! Compressed messages. Recent SDKs compress every request, however small, and ask for the same of answers.

use std::cell::RefCell;
use std::io::{Cursor, Read as _, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use tonic::Status;

/// The size that a message names is believed up to so many times what has come.
const BELIEVED_RATIO_MAX: usize = 16;
/// With less room left than the longest match, the decoder goes byte by byte.
const SLACK_BYTES: usize = 300;

/// Of a message with so many bytes a sample is tried first. Payloads are often encrypted or compressed by their workers, and
/// those take the longest, for nothing.
const SAMPLED_BYTES_MIN: usize = 32 << 10;
const SAMPLE_PIECES: usize = 4;
const PIECE_BYTES: usize = 1 << 10;

thread_local! {
    /// A new one costs more than reading most requests.
    static DECODER: RefCell<GzDecoder<Cursor<Bytes>>> = RefCell::new(GzDecoder::new(Cursor::default()));
}

pub(super) fn decompress(message: Bytes, bytes_max: usize) -> Result<Bytes, Status> {
    let named = message.last_chunk().map_or(0, |size| u32::from_le_bytes(*size) as usize);
    let mut bytes = Vec::with_capacity(named.min(message.len() * BELIEVED_RATIO_MAX).min(bytes_max) + SLACK_BYTES);
    // One byte more than allowed tells "too large" from "exactly as large as allowed".
    let limit = u64::try_from(bytes_max).unwrap_or(u64::MAX).saturating_add(1);
    let read = DECODER.with_borrow_mut(|decoder| {
        decoder.reset(Cursor::new(message));
        let read = decoder.take(limit).read_to_end(&mut bytes);
        // Or it would keep the buffer of a connection.
        *decoder.get_mut() = Cursor::default();
        read
    });
    read.map_err(|error| Status::internal(format!("grpc: failed to decompress the received message: {error}")))?;
    if bytes.len() > bytes_max {
        return Err(Status::resource_exhausted(format!(
            "grpc: message after decompression larger than max ({} vs. {bytes_max})",
            bytes.len()
        )));
    }
    Ok(bytes.into())
}

/// The message compressed, unless that saves less than a tenth of it or of its sample.
pub(super) fn shorten(message: &[u8]) -> Option<Bytes> {
    let shorter = |bytes: &[u8]| Some(compress(bytes)).filter(|short| short.len() < bytes.len() / 10 * 9);
    if message.len() >= SAMPLED_BYTES_MIN {
        let parts = message.chunks_exact(message.len() / SAMPLE_PIECES);
        let pieces: Vec<_> = parts.map(|part| &part[part.len() / 2..][..PIECE_BYTES]).collect();
        shorter(&pieces.concat())?;
    }
    shorter(message)
}

pub(super) fn compress(message: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(message).and_then(|()| encoder.finish()).expect("a vector grows").into()
}

#[cfg(test)]
mod tests {
    use base::{Entropy as _, SeededEntropy};

    use super::*;

    const HEADER_BYTES: usize = 10;
    const TRAILER_BYTES: usize = 8;

    fn noise(bytes: usize) -> Vec<u8> {
        let entropy = SeededEntropy::new(1);
        (0..bytes).map(|_| entropy.next_u64() as u8).collect()
    }

    #[test]
    fn what_does_not_get_shorter_goes_as_it_is() {
        for bytes in [SAMPLED_BYTES_MIN - 1, SAMPLED_BYTES_MIN, 1_000_003] {
            assert_eq!(shorten(&noise(bytes)), None, "{bytes} bytes");
            let mixed = [noise(bytes / 2), vec![7; bytes - bytes / 2]].concat();
            assert_eq!(decompress(shorten(&mixed).expect("half of it does"), bytes).expect("reads"), mixed);
        }
    }

    #[test]
    fn a_message_that_is_refused_leaves_nothing_to_the_next() {
        let message = noise(100).repeat(3);
        let whole = compress(&message);
        let cut = (0..whole.len()).map(|bytes| whole.slice(..bytes));
        let boastful = [&whole[..whole.len() - 4], &[0xFF; 4]].concat().into();
        for refused in cut.chain([boastful, compress(&[0; 10_000])]) {
            decompress(refused, 1000).expect_err("refused");
            assert_eq!(decompress(whole.clone(), 1000).expect("reads"), message);
        }
    }

    #[test]
    fn a_message_cannot_quote_the_one_before() {
        let secret = noise(200);
        let mut twice = GzEncoder::new(Vec::new(), Compression::best());
        twice.write_all(&secret).and_then(|()| twice.flush()).expect("writes");
        let second = twice.get_ref().len();
        let twice = twice.write_all(&secret).and_then(|()| twice.finish()).expect("writes");
        let (once, quote) = (compress(&secret), &twice[second..twice.len() - TRAILER_BYTES]);
        let quoting = [&once[..HEADER_BYTES], quote, &once[once.len() - TRAILER_BYTES..]].concat();
        assert_eq!(decompress(once, 1000).expect("reads"), secret);
        decompress(quoting.into(), 1000).expect_err("it refers to before its beginning");
    }
}
