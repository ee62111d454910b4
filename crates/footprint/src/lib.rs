//! How much memory a message takes when it is decoded, told by a walk over its bytes. An empty command is two bytes on the wire
//! and more than a thousand in memory, so that the length of a message says little.
//!
//! The walk follows a table of [`Shapes`], which a build script makes from descriptors (feature `generate`).
//! It is tested where there are tables: in `api` and `execution`.
//!
//! **Invariant:** knows no message, and allocates nothing.

#[cfg(feature = "generate")]
pub mod generate;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Of messages within each other: as deep as `prost` decodes.
pub const DEPTH_MAX: usize = 100;
/// A list or a map has room for so many as soon as it has one.
const FIRST_ROOM: usize = 4;

/// Of each kind of message, the fields that may take more than their bytes.
pub struct Shapes(pub &'static [&'static [Field]]);

pub struct Field {
    pub number: u32,
    /// Bytes that each of its values takes outside of the message.
    pub room: usize,
    /// Or a map.
    pub is_list: bool,
    pub holds: Holds,
}

/// With places in the table.
pub enum Holds {
    /// Or a message that points to nothing else.
    Bytes,
    Message(usize),
    /// Bytes that are decoded later, as one of these.
    Encoded(&'static [usize]),
}

impl Shapes {
    /// About how many bytes a message of the shape at `place` points to; of a malformed one, until the decoder gives up.
    /// A long list or map may have as much again to grow into.
    #[must_use]
    pub fn footprint(&self, place: usize, encoded: &[u8]) -> usize {
        encoded.len() + Walk { shapes: self, rest: encoded, room: 0, is_outermost: true }.room_of(place)
    }
}

struct Walk<'a> {
    shapes: &'a Shapes,
    rest: &'a [u8],
    room: usize,
    /// What is encoded within the encoded is left as it is.
    is_outermost: bool,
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
        let (shapes, mut last) = (self.shapes, 0);
        while self.rest.len() > behind {
            let (number, wire_type) = decode_key(&mut self.rest).ok()?;
            if wire_type != WireType::LengthDelimited {
                skip_field(wire_type, number, &mut self.rest, DecodeContext::default()).ok()?;
                continue;
            }
            let length = usize::try_from(decode_varint(&mut self.rest).ok()?).ok()?;
            let (value, after) = self.rest.split_at_checked(length)?;
            if let Some(field) = shapes.0[shape].iter().find(|field| field.number == number) {
                let is_first = std::mem::replace(&mut last, number) != number;
                self.room += field.room * if is_first && field.is_list { FIRST_ROOM } else { 1 };
                match field.holds {
                    Holds::Message(_) if depth == DEPTH_MAX => return None,
                    Holds::Message(inner) => self.message(inner, after.len(), depth + 1)?,
                    Holds::Encoded(inner) if self.is_outermost => {
                        let within = || Walk { shapes, rest: value, room: 0, is_outermost: false };
                        self.room += inner.iter().map(|shape| within().room_of(*shape)).max()?;
                    }
                    Holds::Encoded(_) | Holds::Bytes => {}
                }
            }
            self.rest = after;
        }
        (self.rest.len() == behind).then_some(())
    }
}
