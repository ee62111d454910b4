//! The source of a table of shapes, for a build script to write.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// What the descriptors do not say. Fields and messages by their full names.
#[derive(Default)]
pub struct Hints<'a> {
    /// Fields of bytes, and the messages that are decoded from them. Of several it is one.
    pub encoded: &'a [(&'a str, &'a [&'a str])],
    /// Fields that `prost` was told to box.
    pub boxed: &'a [&'a str],
    /// A package, and the module that has its messages. Those of Temporal and Google are known.
    pub module: Option<(&'a str, &'a str)>,
}

/// `SHAPES`, with these messages at its first places, and then all that they can hold.
#[must_use]
pub fn shapes(mut messages: Vec<MessageDescriptor>, hints: &Hints<'_>) -> String {
    let (mut places, mut next) = (BTreeMap::new(), 0);
    let mut code = String::from("const SHAPES: ::footprint::Shapes = ::footprint::Shapes(&[\n");
    while let Some(message) = messages.get(next).cloned() {
        next += 1;
        let mut place = |inner: MessageDescriptor| {
            *places.entry(inner.full_name().to_owned()).or_insert_with(|| {
                messages.push(inner);
                messages.len() - 1
            })
        };
        let fields = message.fields().filter(|field| has_room(field, hints)).map(|field| {
            let holds = match (field.kind(), hints.encoded.iter().find(|(name, _)| *name == field.full_name())) {
                (Kind::Message(inner), _) if !is_flat(&inner, hints) => format!("Message({})", place(inner)),
                (_, Some((_, names))) => {
                    let pool = message.parent_pool();
                    let inner = names.iter().map(|name| pool.get_message_by_name(name).expect("a message"));
                    format!("Encoded(&{:?})", inner.map(&mut place).collect::<Vec<_>>())
                }
                (_, None) => "Bytes".to_owned(),
            };
            let (number, room, is_list) = (field.number(), room(&field, hints), field.is_list() || field.is_map());
            let holds = format!("::footprint::Holds::{holds}");
            format!("::footprint::Field {{ number: {number}, room: {room}, is_list: {is_list}, holds: {holds} }}")
        });
        writeln!(code, "    &[{}],", fields.collect::<Vec<_>>().join(", ")).expect("writing to a string");
    }
    code + "]);\n"
}

/// It points to nothing but its bytes, like a time or a name. The walk passes over it.
fn is_flat(message: &MessageDescriptor, hints: &Hints<'_>) -> bool {
    !message.fields().any(|field| has_room(&field, hints))
}

fn has_room(field: &FieldDescriptor, hints: &Hints<'_>) -> bool {
    match field.kind() {
        Kind::Message(inner) => field.is_list() || field.is_map() || is_boxed(field, hints) || !is_flat(&inner, hints),
        Kind::String | Kind::Bytes => {
            field.is_list() || hints.encoded.iter().any(|(name, _)| *name == field.full_name())
        }
        _ => false,
    }
}

fn is_boxed(field: &FieldDescriptor, hints: &Hints<'_>) -> bool {
    hints.boxed.contains(&field.full_name()) || field.kind().as_message() == Some(field.parent_message())
}

/// What one value of the field takes beside the message that has it, as `prost` makes them.
fn room(field: &FieldDescriptor, hints: &Hints<'_>) -> String {
    let (kind, key) = match field.kind() {
        Kind::Message(entry) if field.is_map() => (entry.map_entry_value_field().kind(), " + size_of::<String>()"),
        kind if field.is_list() || is_boxed(field, hints) => (kind, ""),
        _ => return "0".to_owned(),
    };
    let value = kind.as_message().map_or_else(|| "String".to_owned(), |message| type_of(message, hints));
    format!("size_of::<{value}>(){key}")
}

/// Its path in Rust.
#[must_use]
pub fn type_of(message: &MessageDescriptor, hints: &Hints<'_>) -> String {
    // A message within another is in a module of that one's name.
    let (modules, name) = message.full_name().rsplit_once('.').expect("it is in a package");
    let known = [("google.protobuf", ".prost_types"), ("temporal.", ".temporalio_protos.temporal.")];
    let mut packages = known.into_iter().chain(hints.module);
    let (package, module) = packages.find(|(package, _)| modules.starts_with(package)).expect("a known package");
    let mut path = String::new();
    for letter in modules.replacen(package, module, 1).chars() {
        if letter.is_ascii_uppercase() && !path.ends_with('.') {
            path.push('_');
        }
        path.push(letter.to_ascii_lowercase());
    }
    format!("{}::{name}", path.replace('.', "::"))
}
