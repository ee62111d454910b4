//! Which value of a key holds at a place. Every request asks that of some twenty keys, and a key may have a value for
//! each of thousands of namespaces: so they are looked up, and not looked through.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Constraints, Place, Setting, Settings, TaskType};

/// [`Constraints`], borrowed and in the same order.
type Spot<'a> = (Option<&'a str>, Option<&'a str>, Option<TaskType>);

/// Which constraints are set, as bits. The larger, the closer: a namespace is worth more than the rest.
type Closeness = u8;

const NAMESPACE: Closeness = 4;
const TASK_QUEUE: Closeness = 2;
const TASK_TYPE: Closeness = 1;

/// The values of all layers but those that are overruled.
#[derive(Debug, Default)]
pub(super) struct Index {
    keys: BTreeMap<&'static str, Values>,
}

#[derive(Debug, Default)]
struct Values {
    /// One for each constraints, in their order.
    settings: Vec<Setting>,
    /// Those that any of them has, the closest first.
    closenesses: Vec<Closeness>,
}

impl Index {
    /// `layers` begin with the strongest.
    pub(super) fn of(layers: &[Settings]) -> Self {
        let mut keys: BTreeMap<&'static str, Values> = BTreeMap::new();
        for (key, settings) in layers.iter().flatten() {
            keys.entry(key).or_default().settings.extend_from_slice(settings);
        }
        for Values { settings, closenesses } in keys.values_mut() {
            // Stable: the first of equals stays, which is of the upper layer.
            settings.sort_by(|left, right| spot(&left.constraints).cmp(&spot(&right.constraints)));
            settings.dedup_by(|later, first| later.constraints == first.constraints);
            let is_used = |one: &Closeness| settings.iter().any(|setting| closeness(&setting.constraints) == *one);
            *closenesses = (0..=NAMESPACE | TASK_QUEUE | TASK_TYPE).rev().filter(is_used).collect();
        }
        Self { keys }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn find(&self, key: &str, place: &Place<'_>) -> Option<&Value> {
        let Values { settings, closenesses } = self.keys.get(key)?;
        closenesses.iter().find_map(|closeness| {
            let wanted = seen_with(place, *closeness)?;
            let at = settings.binary_search_by(|setting| spot(&setting.constraints).cmp(&wanted)).ok()?;
            Some(&settings[at].value)
        })
    }
}

fn spot(constraints: &Constraints) -> Spot<'_> {
    (constraints.namespace.as_deref(), constraints.task_queue.as_deref(), constraints.task_type)
}

fn closeness(constraints: &Constraints) -> Closeness {
    Closeness::from(constraints.namespace.is_some()) * NAMESPACE
        + Closeness::from(constraints.task_queue.is_some()) * TASK_QUEUE
        + Closeness::from(constraints.task_type.is_some()) * TASK_TYPE
}

/// The only constraints of that closeness which admit the place. `None`: it lacks something that they name.
fn seen_with<'a>(place: &Place<'a>, closeness: Closeness) -> Option<Spot<'a>> {
    let names = |bit: Closeness| closeness & bit != 0;
    Some((
        names(NAMESPACE).then_some(place.namespace),
        if names(TASK_QUEUE) { Some(place.task_queue?) } else { None },
        if names(TASK_TYPE) { Some(place.task_type?) } else { None },
    ))
}

#[cfg(test)]
mod tests {
    use base::{Entropy, SeededEntropy};

    use super::*;

    const KEY: &str = "key";

    /// The rule, as the manual tells it.
    fn looked_through<'a>(layers: &'a [Settings], place: &Place<'_>) -> Option<&'a Value> {
        let admits = |Setting { constraints, .. }: &&Setting| {
            constraints.namespace.as_deref().is_none_or(|name| name == place.namespace)
                && constraints.task_queue.as_deref().is_none_or(|name| Some(name) == place.task_queue)
                && constraints.task_type.is_none_or(|kind| Some(kind) == place.task_type)
        };
        let unset = |Setting { constraints, .. }: &&Setting| {
            (constraints.namespace.is_none(), constraints.task_queue.is_none(), constraints.task_type.is_none())
        };
        layers.iter().flat_map(|layer| &layer[KEY]).filter(admits).min_by_key(unset).map(|setting| &setting.value)
    }

    #[test]
    fn it_finds_what_a_look_at_all_values_would() {
        let names = [None, Some(""), Some("a"), Some("b")];
        let types = [None, Some(TaskType::Workflow), Some(TaskType::Activity)];
        let spots = names.iter().flat_map(|name| names.iter().map(move |queue| (*name, *queue)));
        let spots: Vec<Spot<'_>> = spots.flat_map(|(name, queue)| types.map(|kind| (name, queue, kind))).collect();
        let entropy = SeededEntropy::new(1);
        let below = |bound: usize| usize::try_from(entropy.next_u64() % bound as u64).unwrap();
        let setting = |_| {
            let (namespace, task_queue, task_type) = spots[below(spots.len())];
            let (namespace, task_queue) = (namespace.map(str::to_owned), task_queue.map(str::to_owned));
            Setting { value: entropy.next_u64().into(), constraints: Constraints { namespace, task_queue, task_type } }
        };
        for _ in 0..500 {
            let layers: [Settings; 3] = std::array::from_fn(|_| [(KEY, (0..below(30)).map(setting).collect())].into());
            let index = Index::of(&layers);
            for &(namespace, task_queue, task_type) in &spots {
                let place = Place { namespace: namespace.unwrap_or("other"), task_queue, task_type };
                assert_eq!(index.find(KEY, &place), looked_through(&layers, &place), "{place:?} in {layers:#?}");
            }
        }
    }
}
