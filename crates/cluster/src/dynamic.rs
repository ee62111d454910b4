//! Dynamic configuration: limits and times that change while the cluster runs, under the
//! names and constraints of the official server.
//!
//! ```text
//! flags of this process ─┐
//! group 0 (`config set`) ├─▶ Dynamic ─▶ at(namespace, task queue) ─▶ value, if anybody set one
//! file of this node ─────┘
//! ```
//! The value with the closest constraints holds; among equals that of the upper layer. Where
//! nobody set one, the default of whoever asks does. Readers take the whole as it is now, so
//! one request is never judged by two versions.

mod audit;
mod index;
mod keys;
pub(crate) mod record;
mod value;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;

use index::Index;
pub use keys::{DYNAMIC_KEYS, DynamicKey, DynamicKind, Effect};

/// Of which task queues a value holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TaskType {
    Workflow = 1,
    Activity = 2,
    Nexus = 3,
}

/// Where a value holds; what is not set does not matter.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Constraints {
    pub namespace: Option<String>,
    pub task_queue: Option<String>,
    pub task_type: Option<TaskType>,
}

/// One value of a key.
#[derive(Clone, PartialEq, Debug)]
pub struct Setting {
    pub value: Value,
    pub constraints: Constraints,
}

/// All values of one layer by key, spelled as in [`DYNAMIC_KEYS`].
pub type Settings = BTreeMap<&'static str, Vec<Setting>>;

/// What is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Place<'a> {
    /// Its name. Empty: none.
    pub namespace: &'a str,
    pub task_queue: Option<&'a str>,
    pub task_type: Option<TaskType>,
}

/// Who sets values, from the strongest to the weakest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Layer {
    Flags,
    Cluster,
    File,
}

const LAYERS: usize = 3;

/// What is in force at one time. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Dynamic {
    version: Arc<Version>,
}

#[derive(Debug, Default)]
struct Version {
    layers: [Settings; LAYERS],
    index: Index,
}

impl Dynamic {
    /// Nobody has set anything, as most often.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.version.index.is_empty()
    }

    /// Whether these are the very same values.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.version, &other.version)
    }

    #[must_use]
    pub fn layer(&self, layer: Layer) -> &Settings {
        &self.version.layers[layer as usize]
    }

    fn find(&self, key: &str, place: &Place<'_>) -> Option<&Value> {
        debug_assert!(DYNAMIC_KEYS.iter().any(|known| known.name == key), "{key} is not in the table");
        self.version.index.find(key, place)
    }

    /// A count, a size or a rate.
    #[must_use]
    pub fn number(&self, key: &str, place: &Place<'_>) -> Option<u64> {
        value::number(self.find(key, place)?)
    }

    #[must_use]
    pub fn float(&self, key: &str, place: &Place<'_>) -> Option<f64> {
        self.find(key, place)?.as_f64()
    }

    #[must_use]
    pub fn duration(&self, key: &str, place: &Place<'_>) -> Option<Duration> {
        value::duration(self.find(key, place)?)
    }

    /// Whether the key's list has this text.
    #[must_use]
    pub fn lists(&self, key: &str, text: &str) -> bool {
        let items = self.find(key, &Place::default()).and_then(Value::as_array);
        items.is_some_and(|items| items.iter().any(|item| item == text))
    }

    /// Replaces `target` where somebody has set a value.
    pub fn count(&self, key: &str, place: &Place<'_>, target: &mut usize) {
        if let Some(number) = self.number(key, place) {
            *target = usize::try_from(number).unwrap_or(usize::MAX);
        }
    }
}

/// The layers, and who waits for changes of them.
#[derive(Debug)]
pub(crate) struct Layers {
    changing: Mutex<()>,
    current: watch::Sender<Dynamic>,
}

impl Default for Layers {
    fn default() -> Self {
        Self { changing: Mutex::default(), current: watch::Sender::new(Dynamic::default()) }
    }
}

impl Layers {
    pub(crate) fn current(&self) -> Dynamic {
        self.current.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Dynamic> {
        self.current.subscribe()
    }

    /// What is there when the node starts.
    pub(crate) fn of_cluster(settings: Settings) -> Self {
        let new = Self::default();
        new.replace(Layer::Cluster, settings);
        new
    }

    /// From now on these are in force, which the audit log is told.
    pub(crate) fn set(&self, layer: Layer, settings: Settings) {
        if let Some(before) = self.replace(layer, settings) {
            audit::tell(layer, before.layer(layer), self.current().layer(layer));
        }
    }

    /// What was in force before, if that has changed.
    fn replace(&self, layer: Layer, settings: Settings) -> Option<Dynamic> {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.current();
        if *before.layer(layer) == settings {
            return None;
        }
        let mut layers = before.version.layers.clone();
        layers[layer as usize] = settings;
        let index = Index::of(&layers);
        self.current.send_replace(Dynamic { version: Arc::new(Version { layers, index }) });
        Some(before)
    }
}

/// Why a value cannot be taken.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DynamicError {
    #[error("{0:?} is not a key of this server")]
    Unknown(String),
    #[error("{name} does nothing here: {reason}")]
    Idle { name: &'static str, reason: &'static str },
    #[error("{name}: expected {expected}, not {found}")]
    Value { name: &'static str, expected: &'static str, found: String },
    #[error("{name} holds for the whole cluster and cannot have constraints")]
    Constraints { name: &'static str },
    #[error("{name} cannot differ between task queues")]
    TaskQueue { name: &'static str },
}

/// The key of that name, however its letters are cased, if the setting makes sense for it.
///
/// # Errors
/// Says what does not.
pub fn check_dynamic(name: &str, setting: &Setting) -> Result<&'static str, DynamicError> {
    let key = DYNAMIC_KEYS.iter().find(|key| key.name.eq_ignore_ascii_case(name));
    let key = key.ok_or_else(|| DynamicError::Unknown(name.to_owned()))?;
    let DynamicKey { name, kind, effect, .. } = *key;
    match effect {
        Effect::None(reason) => return Err(DynamicError::Idle { name, reason }),
        Effect::Cluster(_) if setting.constraints != Constraints::default() => {
            return Err(DynamicError::Constraints { name });
        }
        Effect::Namespace(_) if setting.constraints.task_queue.is_some() || setting.constraints.task_type.is_some() => {
            return Err(DynamicError::TaskQueue { name });
        }
        Effect::Cluster(_) | Effect::Namespace(_) | Effect::TaskQueue(_) => {}
    }
    if kind.admits(&setting.value) {
        Ok(name)
    } else {
        Err(DynamicError::Value { name, expected: kind.expected(), found: setting.value.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(value: impl Into<Value>, namespace: Option<&str>, task_queue: Option<&str>) -> Setting {
        let own = |name: &str| name.to_owned();
        let constraints =
            Constraints { namespace: namespace.map(own), task_queue: task_queue.map(own), task_type: None };
        Setting { value: value.into(), constraints }
    }

    #[test]
    fn the_closest_constraints_hold_and_then_the_upper_layer() {
        const KEY: &str = "matching.longPollExpirationInterval";
        let layers = Layers::default();
        let at = |namespace: &'static str, task_queue| {
            layers.current().duration(KEY, &Place { namespace, task_queue, task_type: None }).map(|d| d.as_secs())
        };
        assert_eq!(at("a", None), None);
        layers.set(Layer::File, [(KEY, vec![setting("1s", None, None), setting("2s", Some("a"), None)])].into());
        assert_eq!((at("a", None), at("b", None)), (Some(2), Some(1)));
        let cluster = vec![setting(3, None, None), setting("4s", Some("a"), Some("q")), setting("5s", None, Some("q"))];
        layers.set(Layer::Cluster, [(KEY, cluster)].into());
        assert_eq!((at("a", None), at("b", None)), (Some(2), Some(3)));
        assert_eq!((at("a", Some("q")), at("b", Some("q")), at("b", Some("r"))), (Some(4), Some(5), Some(3)));
        layers.set(Layer::Flags, [(KEY, vec![setting("6s", None, None)])].into());
        assert_eq!((at("a", None), at("b", None)), (Some(2), Some(6)));
    }

    #[test]
    fn nonsense_is_refused_in_words() {
        let refused = |name, setting| check_dynamic(name, &setting).expect_err("refused").to_string();
        assert_eq!(check_dynamic("LIMIT.BLOBSIZE.ERROR", &setting(5, Some("a"), None)), Ok("limit.blobSize.error"));
        assert_eq!(refused("no.such", setting(5, None, None)), "\"no.such\" is not a key of this server");
        assert!(refused("matching.useNewMatcher", setting(true, None, None)).contains("does nothing here: "));
        assert_eq!(
            refused("limit.blobSize.error", setting("5", None, None)),
            "limit.blobSize.error: expected a number, not \"5\""
        );
        assert!(refused("limit.maxIDLength", setting(5, Some("a"), None)).contains("whole cluster"));
        assert!(refused("limit.blobSize.error", setting(5, None, Some("q"))).contains("between task queues"));
    }
}
