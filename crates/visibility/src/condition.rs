//! What is asked of one attribute. By the logic of SQL: what is compared with nothing is neither true nor false.

use std::cmp::Ordering;
use std::ops::Bound;

use base::AttributeType;

use crate::document::Field;
use crate::turn::LONG_LOOK;
use crate::value::Value;
use crate::words::Words;

/// See the module.
#[derive(Clone, PartialEq, Hash, Debug)]
pub(crate) struct Condition {
    pub(crate) field: Field,
    pub(crate) test: Test,
    /// How the test has to come out. Where that is unknown, it is neither.
    pub(crate) wanted: bool,
}

/// A list, and a text of words, passes when one of its parts does; one that is not there has no parts.
#[derive(Clone, PartialEq, Hash, Debug)]
pub(crate) enum Test {
    IsNull,
    In(Set),
    Between(Bound<Value>, Bound<Value>),
    StartsWith(String),
    Has(Words),
}

/// Values for one attribute, among which one is found by halving.
#[derive(Clone, PartialEq, Hash, Debug)]
pub(crate) struct Set {
    /// Both ascend. Fractions are kept apart: two large integers may differ, and yet equal the same fraction.
    exact: Vec<Value>,
    fractions: Vec<Value>,
}

impl Condition {
    /// Whether it is met where the attribute has this value.
    pub(crate) fn is_met(&self, found: Option<&Value>) -> bool {
        let passes = match found {
            Some(Value::List(values)) => Some(values.iter().any(|value| self.test.passes(value))),
            Some(value) => Some(self.test.passes(value)),
            None if matches!(self.test, Test::IsNull) => Some(true),
            None => matches!(self.field.kind(), AttributeType::KeywordList | AttributeType::Text).then_some(false),
        };
        passes == Some(self.wanted)
    }

    /// What it costs to ask that once.
    pub(crate) fn looks(&self) -> usize {
        if matches!(self.test, Test::Has(_)) { LONG_LOOK } else { 1 }
    }
}

impl Test {
    fn passes(&self, found: &Value) -> bool {
        let is_inside = |bound: &Bound<Value>, side: Ordering| match bound {
            Bound::Included(value) => found.compared(value).is_some_and(|ordering| ordering != side.reverse()),
            Bound::Excluded(value) => found.compared(value) == Some(side),
            Bound::Unbounded => true,
        };
        match self {
            Self::IsNull => false,
            Self::In(set) => set.has(found),
            Self::Between(from, to) => is_inside(from, Ordering::Greater) && is_inside(to, Ordering::Less),
            Self::StartsWith(prefix) => matches!(found, Value::Text(text) if text.starts_with(prefix)),
            Self::Has(words) => matches!(found, Value::Text(text) if words.are_in(text)),
        }
    }

    /// What it compares with.
    pub(crate) fn constants(&self) -> Vec<&Value> {
        match self {
            Self::In(set) => set.values().collect(),
            Self::Between(from, to) => [from, to].into_iter().filter_map(end).collect(),
            Self::IsNull | Self::StartsWith(_) | Self::Has(_) => Vec::new(),
        }
    }

    /// Whether it is a list of more values than that.
    pub(crate) fn lists_more_than(&self, count: usize) -> bool {
        matches!(self, Self::In(set) if set.exact.len() + set.fractions.len() > count)
    }
}

/// Included or not.
pub(crate) fn end(bound: &Bound<Value>) -> Option<&Value> {
    match bound {
        Bound::Included(value) | Bound::Excluded(value) => Some(value),
        Bound::Unbounded => None,
    }
}

impl Set {
    /// All of one type, or numbers.
    pub(crate) fn of(values: Vec<Value>) -> Self {
        let (fractions, exact) = values.into_iter().partition(|value| matches!(value, Value::Double(_)));
        let [exact, fractions] = [exact, fractions].map(|mut values: Vec<Value>| {
            values.sort_by(order);
            values.dedup();
            values
        });
        Self { exact, fractions }
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Value> {
        self.exact.iter().chain(&self.fractions)
    }

    pub(crate) fn into_values(self) -> impl Iterator<Item = Value> {
        self.exact.into_iter().chain(self.fractions)
    }

    fn has(&self, found: &Value) -> bool {
        [&self.exact, &self.fractions]
            .into_iter()
            .any(|values| values.binary_search_by(|value| order(value, found)).is_ok())
    }
}

fn order(left: &Value, right: &Value) -> Ordering {
    left.compared(right).unwrap_or(Ordering::Less)
}
