//! Which executions match. Only what is true is found, so that a negation can be pushed down to the conditions, and is gone.
//!
//! One condition after the other is asked of all rows that it may still decide. Others can run between any two looks,
//! and the memory that it takes depends on the depth of a filter, not on its length.

use futures_util::future::BoxFuture;

use crate::condition::{Condition, Set, Test, end};
use crate::document::{Document, Field};
use crate::marks::Marks;
use crate::turn::Turn;
use crate::value::Value;

const CLOSE_TIME: &str = "CloseTime";
const WORKFLOW_ID: &str = "WorkflowId";

/// See the module.
#[derive(Clone, PartialEq, Hash, Debug)]
pub(crate) enum Filter {
    All(Vec<Self>),
    Any(Vec<Self>),
    One(Condition),
}

/// Executions, by the numbers of their rows.
pub(crate) trait Table: Sync {
    /// Keeps the rows that meet the condition.
    fn narrow(&self, condition: &Condition, rows: &mut Marks, turn: &mut Turn) -> impl Future<Output = ()> + Send;
}

impl Table for [&Document] {
    async fn narrow(&self, condition: &Condition, rows: &mut Marks, turn: &mut Turn) {
        rows.keep(turn, condition.looks(), |row| condition.is_met(self[row].value(&condition.field).as_ref())).await;
    }
}

impl Filter {
    /// `a != 1 AND a != 2` becomes `a NOT IN (1, 2)`.
    pub(crate) fn all(parts: Vec<Self>) -> Self {
        Self::All(with_lists_joined(parts, false))
    }

    /// `a = 1 OR a = 2` becomes `a IN (1, 2)`: tools name executions that way, by the thousand.
    pub(crate) fn any(parts: Vec<Self>) -> Self {
        Self::Any(with_lists_joined(parts, true))
    }

    /// Which of them match.
    pub(crate) async fn matching(&self, documents: &[&Document], turn: &mut Turn) -> Marks {
        let mut rows = Marks::all(documents.len());
        self.narrow(documents, &mut rows, turn).await;
        rows
    }

    /// Keeps the rows that match.
    pub(crate) fn narrow<'a>(
        &'a self,
        table: &'a (impl Table + ?Sized),
        rows: &'a mut Marks,
        turn: &'a mut Turn,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match self {
                Self::One(condition) => table.narrow(condition, rows, turn).await,
                Self::All(parts) => {
                    for part in parts {
                        if rows.is_empty() {
                            break;
                        }
                        part.narrow(table, rows, turn).await;
                    }
                }
                Self::Any(parts) => {
                    let mut left = rows.clone();
                    for part in parts {
                        if left.is_empty() {
                            break;
                        }
                        let mut found = left.clone();
                        part.narrow(table, &mut found, turn).await;
                        left.remove(&found);
                    }
                    rows.remove(&left);
                }
            }
        })
    }

    /// Adds what is asked about, unless it is there.
    pub(crate) fn add_fields<'a>(&'a self, fields: &mut Vec<&'a Field>) {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().for_each(|part| part.add_fields(fields)),
            Self::One(Condition { field, .. }) if !fields.contains(&field) => fields.push(field),
            Self::One(_) => {}
        }
    }

    /// Nothing of another workflow than these matches, as far as that is easily seen.
    pub(crate) fn workflow_ids(&self) -> Option<&Set> {
        match self {
            Self::All(parts) => parts.iter().find_map(Self::workflow_ids),
            Self::Any(parts) => parts.first().filter(|_| parts.len() == 1)?.workflow_ids(),
            Self::One(Condition { field, test: Test::In(set), wanted: true }) if field.name() == WORKFLOW_ID => {
                Some(set)
            }
            Self::One(_) => None,
        }
    }

    /// Nothing closed before the first or after the second time matches, as far as that is easily seen.
    pub(crate) fn closed_between(&self) -> (Option<i128>, Option<i128>) {
        let nanos = |value: Option<&Value>| if let Some(Value::Time(nanos)) = value { Some(*nanos) } else { None };
        match self {
            Self::All(parts) => parts
                .iter()
                .map(Self::closed_between)
                .fold((None, None), |left, right| (left.0.max(right.0), [left.1, right.1].into_iter().flatten().min())),
            Self::One(Condition { field, test, wanted: true }) if field.name() == CLOSE_TIME => match test {
                Test::In(set) => (nanos(set.values().next()), nanos(set.values().last())),
                Test::Between(from, to) => (nanos(end(from)), nanos(end(to))),
                _ => (None, None),
            },
            _ => (None, None),
        }
    }
}

/// With one list for each attribute in place of those that are so `wanted`.
fn with_lists_joined(parts: Vec<Filter>, wanted: bool) -> Vec<Filter> {
    let (mut lists, mut others) = (Vec::<(Field, Vec<Value>)>::new(), Vec::new());
    for part in parts {
        match part {
            Filter::One(Condition { field, test: Test::In(set), wanted: is_so }) if is_so == wanted => {
                match lists.iter_mut().find(|(listed, _)| *listed == field) {
                    Some((_, values)) => values.extend(set.into_values()),
                    None => lists.push((field, set.into_values().collect())),
                }
            }
            part => others.push(part),
        }
    }
    let one = |(field, values)| Filter::One(Condition { field, test: Test::In(Set::of(values)), wanted });
    others.extend(lists.into_iter().map(one));
    others
}
