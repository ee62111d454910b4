//! Tells the audit log what was changed. Each node does, when the change acts there.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Constraints, Layer, Setting, Settings};

type Values<'a> = BTreeMap<&'a Constraints, &'a Value>;

pub(super) fn tell(layer: Layer, before: &Settings, after: &Settings) {
    // Flags are given at the start, and never change.
    if layer == Layer::Flags {
        return;
    }
    let keys: BTreeSet<&str> = before.keys().chain(after.keys()).copied().collect();
    for key in keys {
        let (before, after) = (by_place(before, key), by_place(after, key));
        if before != after {
            let (before, after) = (shown(&before, &after), shown(&after, &before));
            tracing::info!(target: "audit", key, ?layer, before, after, "a dynamic setting was changed");
        }
    }
}

/// Of several with the same constraints the first holds.
fn by_place<'a>(settings: &'a Settings, key: &str) -> Values<'a> {
    let mut values = Values::new();
    for Setting { value, constraints } in settings.get(key).into_iter().flatten() {
        values.entry(constraints).or_insert(value);
    }
    values
}

/// At the places where the `others` differ; a key may have thousands: `4194304, not set (namespace orders)`
fn shown(values: &Values<'_>, others: &Values<'_>) -> String {
    let one = |constraints: &Constraints| {
        let value = values.get(constraints).map_or_else(|| "not set".to_owned(), ToString::to_string);
        let Constraints { namespace, task_queue, task_type } = constraints;
        let places = [
            namespace.as_ref().map(|name| format!("namespace {name}")),
            task_queue.as_ref().map(|name| format!("task queue {name}")),
            task_type.map(|kind| format!("{kind:?}")),
        ];
        let places: Vec<String> = places.into_iter().flatten().collect();
        if places.is_empty() { value } else { format!("{value} ({})", places.join(", ")) }
    };
    if values.is_empty() {
        return "not set".to_owned();
    }
    let differs = |place: &&Constraints| values.get(place) != others.get(place);
    let places: BTreeSet<&Constraints> = values.keys().chain(others.keys()).copied().filter(differs).collect();
    places.into_iter().map(one).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_that_differ_are_shown_with_their_places() {
        let settings = |values: &[(u64, Option<&str>)]| -> Settings {
            let setting = |(value, namespace): &(u64, Option<&str>)| Setting {
                value: (*value).into(),
                constraints: Constraints { namespace: namespace.map(str::to_owned), ..Constraints::default() },
            };
            [("key", values.iter().map(setting).collect())].into()
        };
        let told = |before: &[_], after: &[_]| {
            let (before, after) = (settings(before), settings(after));
            let (before, after) = (by_place(&before, "key"), by_place(&after, "key"));
            format!("{} -> {}", shown(&before, &after), shown(&after, &before))
        };
        let (all, orders) = ((5, None), (7, Some("orders")));
        assert_eq!(told(&[], &[all, orders]), "not set -> 5, 7 (namespace orders)");
        assert_eq!(told(&[all, orders], &[all, (8, Some("orders"))]), "7 (namespace orders) -> 8 (namespace orders)");
        assert_eq!(told(&[all, orders], &[orders]), "5 -> not set");
        assert_eq!(told(&[all], &[all, orders]), "not set (namespace orders) -> 7 (namespace orders)");
        assert_eq!(told(&[all], &[(6, None), all]), "5 -> 6");
    }
}
