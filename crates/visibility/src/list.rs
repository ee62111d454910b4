//! From matching executions to a page of them, or to counts.
//!
//! Lists are ordered by what the query says, then by close time with open ones first, start
//! time and run id, each descending. A page token is the place of the last execution of its
//! page in that order.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use base::Planted;
use serde_json::{Value as Json, json};

use crate::document::{Document, status_name};
use crate::query::Query;
use crate::value::Value;

/// A page ends with the execution that brings it to so many bytes: a memo alone may have megabytes. Half of what can
/// travel between nodes at once.
pub(crate) const PAGE_BYTES_MAX: usize = 8 << 20;

/// Where an execution stands in a list.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Place {
    /// Of what the query orders by.
    pub(crate) keys: Vec<Option<Value>>,
    pub(crate) close: Option<i128>,
    pub(crate) start: i128,
    pub(crate) run_id: String,
}

/// The token is not one of this query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BadToken;

/// Keeps what belongs on one page out of all that it is shown.
pub(crate) struct Ranking<'a, T> {
    query: &'a Query,
    size: usize,
    after: Option<Place>,
    best: Vec<(Place, T)>,
    /// Nothing was put there since it was sorted.
    is_settled: bool,
    /// Where the last one stood when there were enough: nothing behind it belongs on the page.
    last: Option<Place>,
    /// There is a next page, however few this one has.
    is_cut: bool,
}

impl<'a, T> Ranking<'a, T> {
    pub(crate) fn new(query: &'a Query, size: usize, token: &[u8]) -> Result<Self, BadToken> {
        let after =
            if token.is_empty() { None } else { Some(Place::decode(token, query.order_by.len()).ok_or(BadToken)?) };
        Ok(Self { query, size, after, best: Vec::new(), is_settled: true, last: None, is_cut: false })
    }

    /// Behind which the page begins.
    pub(crate) fn after(&self) -> Option<&Place> {
        self.after.as_ref()
    }

    /// How many it needs to see: one more than it shows tells whether there is a next one.
    pub(crate) fn room(&self) -> usize {
        self.size + 1
    }

    /// Whether the page is full of what stands before an execution with these values and times.
    pub(crate) fn is_full_before(&self, keys: &[Option<Value>], close: Option<i128>, start: i128) -> bool {
        self.last.as_ref().is_some_and(|last| self.to_place(keys, close, start, last).is_gt())
    }

    /// Whether earlier pages had all that has these values and times.
    pub(crate) fn begins_behind(&self, keys: &[Option<Value>], close: Option<i128>, start: i128) -> bool {
        self.after.as_ref().is_some_and(|after| self.to_place(keys, close, start, after).is_lt())
    }

    /// Shows it what matches.
    pub(crate) fn put(&mut self, place: Place, item: impl FnOnce() -> T) {
        let was_shown = |order: Ordering| order.is_lt() || order.is_eq() && !Planted::ListEdgeTwice.is_on();
        if self.after.as_ref().is_some_and(|after| was_shown(self.order(&place, after)))
            || self.last.as_ref().is_some_and(|last| self.order(&place, last).is_gt())
        {
            return;
        }
        self.best.push((place, item()));
        self.is_settled = false;
        if self.best.len() > 2 * self.room() {
            self.settle();
        }
    }

    /// The page goes no further than `place`, behind which there is more.
    pub(crate) fn cut_behind(&mut self, place: &Place) {
        if self.last.as_ref().is_none_or(|last| self.order(place, last).is_lt()) {
            let mut best = std::mem::take(&mut self.best);
            best.retain(|(other, _)| self.order(other, place).is_le());
            (self.best, self.last) = (best, Some(place.clone()));
        }
        self.is_cut = true;
    }

    /// Nor further than to the one that brings it to [`PAGE_BYTES_MAX`].
    pub(crate) fn cut_by(&mut self, bytes_of: impl Fn(&T) -> usize) {
        self.settle();
        let mut bytes = 0;
        let last = self.best.iter().position(|(_, item)| {
            bytes += bytes_of(item);
            bytes >= PAGE_BYTES_MAX
        });
        if let Some(last) = last.filter(|last| last + 1 < self.best.len()) {
            self.cut_behind(&self.best[last].0.clone());
        }
    }

    /// The first ones, at most [`Ranking::room`].
    pub(crate) fn first(mut self) -> Vec<(Place, T)> {
        self.settle();
        self.best
    }

    /// The page, and the token of the next one, if there is more.
    pub(crate) fn finish(mut self) -> (Vec<T>, Vec<u8>) {
        self.settle();
        let has_more = self.is_cut || self.best.len() > self.size;
        self.best.truncate(self.size);
        let token = match self.best.last() {
            Some((place, _)) if has_more => place.encode(),
            _ => Vec::new(),
        };
        (self.best.into_iter().map(|(_, item)| item).collect(), token)
    }

    /// Drops what does not belong on the page any more.
    pub(crate) fn settle(&mut self) {
        if std::mem::replace(&mut self.is_settled, true) {
            return;
        }
        let mut best = std::mem::take(&mut self.best);
        best.sort_by(|(left, _), (right, _)| self.order(left, right));
        best.truncate(self.room());
        if best.len() == self.room() {
            self.last = best.last().map(|(place, _)| place.clone());
        }
        self.best = best;
    }

    fn order(&self, left: &Place, right: &Place) -> Ordering {
        self.to_place(&left.keys, left.close, left.start, right).then_with(|| right.run_id.cmp(&left.run_id))
    }

    /// Equal: the run ids decide.
    fn to_place(&self, keys: &[Option<Value>], close: Option<i128>, start: i128, place: &Place) -> Ordering {
        self.by_keys(keys, &place.keys).then_with(|| by_times((close, start), (place.close, place.start)))
    }

    fn by_keys(&self, left: &[Option<Value>], right: &[Option<Value>]) -> Ordering {
        let keys = self.query.order_by.iter().zip(left.iter().zip(right));
        let mut orderings = keys.map(|((_, descends), (left, right))| by_key(left.as_ref(), right.as_ref(), *descends));
        orderings.find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
    }
}

/// Open ones first, then the last closed; the last started first.
fn by_times(left: (Option<i128>, i128), right: (Option<i128>, i128)) -> Ordering {
    let closed = |(close, _): (Option<i128>, i128)| close.unwrap_or(i128::MAX);
    closed(right).cmp(&closed(left)).then_with(|| right.1.cmp(&left.1))
}

/// What has no value comes last either way.
pub(crate) fn by_key(left: Option<&Value>, right: Option<&Value>, descends: bool) -> Ordering {
    match (left, right) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Greater,
        (Some(_), None) => Ordering::Less,
        (Some(left), Some(right)) => {
            let ordering = left.compared(right).unwrap_or(Ordering::Equal);
            if descends { ordering.reverse() } else { ordering }
        }
    }
}

impl Place {
    pub(crate) fn of(document: &Document, query: &Query) -> Self {
        Self {
            keys: query.order_by.iter().map(|(field, _)| document.value(field)).collect(),
            close: document.close_nanos(),
            start: document.start_nanos(),
            run_id: document.run_id().to_owned(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let keys: Vec<Json> = self.keys.iter().map(|key| key.as_ref().map_or(Json::Null, to_json)).collect();
        let close = self.close.map(|nanos| nanos.to_string());
        json!({ "keys": keys, "close": close, "start": self.start.to_string(), "run": self.run_id }).to_string().into()
    }

    pub(crate) fn decode(token: &[u8], keys: usize) -> Option<Self> {
        let json: Json = serde_json::from_slice(token).ok()?;
        let nanos = |name: &str| json.get(name)?.as_str()?.parse::<i128>().ok();
        let found = json.get("keys")?.as_array()?;
        let is_open = json.get("close")?.is_null();
        let place = Self {
            keys: found.iter().map(from_json).collect(),
            close: if is_open { None } else { Some(nanos("close")?) },
            start: nanos("start")?,
            run_id: json.get("run")?.as_str()?.to_owned(),
        };
        (place.keys.len() == keys).then_some(place)
    }
}

fn to_json(value: &Value) -> Json {
    match value {
        Value::Bool(value) => json!({ "b": value }),
        Value::Int(value) => json!({ "i": value }),
        Value::Double(value) => json!({ "d": value }),
        Value::Time(value) => json!({ "t": value.to_string() }),
        Value::Text(value) => json!({ "s": value }),
        Value::List(values) => json!({ "l": values.iter().map(to_json).collect::<Vec<_>>() }),
    }
}

fn from_json(json: &Json) -> Option<Value> {
    let (kind, value) = json.as_object()?.iter().next()?;
    match kind.as_str() {
        "b" => value.as_bool().map(Value::Bool),
        "i" => value.as_i64().map(Value::Int),
        "d" => value.as_f64().map(Value::Double),
        "t" => value.as_str()?.parse().ok().map(Value::Time),
        "s" => value.as_str().map(|text| Value::Text(text.to_owned())),
        "l" => Some(Value::List(value.as_array()?.iter().filter_map(from_json).collect())),
        _ => None,
    }
}

/// How many match, and how many of each group.
pub(crate) struct Counts<'a> {
    query: &'a Query,
    pub(crate) total: i64,
    groups: BTreeMap<Group, i64>,
}

/// What a group has in common, in the order of groups: states by their number, as the
/// incumbent has them, names by their letters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Group {
    Status(i64),
    Named(String),
}

impl<'a> Counts<'a> {
    pub(crate) fn new(query: &'a Query) -> Self {
        Self { query, total: 0, groups: BTreeMap::new() }
    }

    /// One more matches.
    pub(crate) fn add_one(&mut self, document: &Document) {
        self.add(self.query.group_by.as_ref().and_then(|field| document.value(field)), 1);
    }

    /// So many match and have this value of what is grouped by.
    pub(crate) fn add(&mut self, value: Option<Value>, count: i64) {
        self.total += count;
        if self.query.group_by.is_some() {
            self.add_group(Group::of(value), count);
        }
    }

    pub(crate) fn add_group(&mut self, group: Group, count: i64) {
        *self.groups.entry(group).or_default() += count;
    }

    pub(crate) fn into_groups(self) -> Vec<(Group, i64)> {
        self.groups.into_iter().collect()
    }

    /// None: the query asks for no groups.
    pub(crate) fn groups(&self) -> Option<impl Iterator<Item = (&str, i64)>> {
        self.query.group_by.as_ref()?;
        Some(self.groups.iter().map(|(group, count)| (group.name(), *count)))
    }
}

impl Group {
    /// What has no value is in the group without a name.
    fn of(value: Option<Value>) -> Self {
        match value {
            Some(Value::Int(number)) => Self::Status(number),
            Some(Value::Text(text)) => Self::Named(text),
            Some(other) => Self::Named(other.literal()),
            None => Self::Named(String::new()),
        }
    }

    fn name(&self) -> &str {
        match self {
            Self::Status(number) => status_name(i32::try_from(*number).unwrap_or_default()),
            Self::Named(name) => name,
        }
    }
}
