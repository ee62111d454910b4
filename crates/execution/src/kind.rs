//! Executions that are no workflows: a few messages, each a row, and no history. What schedules and batch jobs have in
//! common is here; what they do is their own.

use base::Timestamp;
use bytes::Bytes;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

use crate::{Limits, Rejection};

/// The state of an execution of some kind: a fold over its changes, and as well over its rows.
pub trait Kind: Clone + Default + 'static {
    type Command;
    type Change: Change;
    type Reply;
    type Errand: Copy + Ord;

    /// What `command` does to it: nothing but the returned decision.
    fn decide(
        &self,
        command: Self::Command,
        now: Timestamp,
        limits: &Limits,
    ) -> Result<Decision<Self::Change, Self::Reply>, Rejection>;

    /// Total: every change that `decide` ever returned can be applied.
    fn apply(&mut self, change: &Self::Change);

    /// Before its creation and after its end there is none.
    fn exists(&self) -> bool;

    /// Tells it from others that had or will have its id.
    fn incarnation(&self) -> &str;

    /// When there is something to do next.
    fn wake_time(&self) -> Option<Timestamp>;

    /// All that is to be done now. A function of the rows, so that the next leader finds it again.
    fn errands(&self) -> Vec<Self::Errand>;

    /// The row of lists: a workflow in a division of its own.
    fn list_info(&self) -> WorkflowExecutionInfo;

    /// Adds a stored row; all of them make the state. Says whether it is one.
    fn read_row(&mut self, key: u8, row: &[u8]) -> bool {
        let change = Self::Change::of_row(key, row);
        change.is_some_and(|change| {
            self.apply(&change);
            true
        })
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Decision<Change, Reply> {
    pub changes: Vec<Change>,
    pub reply: Reply,
}

/// One of the rows as it is now, or the end of all of them.
pub trait Change: Sized {
    /// How many rows there are.
    const ROWS: usize;

    /// As it is stored. None: there are no rows any more.
    fn row(&self) -> Option<(u8, Bytes)>;
    fn of_row(key: u8, row: &[u8]) -> Option<Self>;
    /// About how many bytes a state takes for that row.
    fn footprint(key: u8, row: &[u8]) -> usize;
}

/// The `Change` of a `State`: its fields, each an `Arc` of a message, and the keys of their rows, never reused.
macro_rules! changes {
    ($($field:ident: $name:ident($message:ty) = $key:literal),+ $(,)?) => {
        /// One of the rows, as it is now.
        #[derive(Clone, PartialEq, Debug)]
        pub enum Change {
            $($name(std::sync::Arc<$message>),)+
            Removed,
        }

        impl $crate::kind::Change for Change {
            const ROWS: usize = [$($key),+].len();

            fn row(&self) -> Option<(u8, bytes::Bytes)> {
                match self {
                    $(Self::$name(row) => Some(($key, prost::Message::encode_to_vec(&**row).into())),)+
                    Self::Removed => None,
                }
            }

            fn of_row(key: u8, row: &[u8]) -> Option<Self> {
                match key {
                    $($key => Some(Self::$name(std::sync::Arc::new(prost::Message::decode(row).ok()?))),)+
                    _ => None,
                }
            }

            fn footprint(key: u8, row: &[u8]) -> usize {
                match key {
                    $($key => <$message as $crate::stored::Shaped>::footprint(row),)+
                    _ => 0,
                }
            }
        }

        impl State {
            /// What was written on the way from this state to the next.
            pub(crate) fn changes_to(&self, next: Self) -> Vec<Change> {
                let mut changes = Vec::new();
                // Most rows are shared, and one may be large.
                $(if !std::sync::Arc::ptr_eq(&next.$field, &self.$field) && next.$field != self.$field {
                    changes.push(Change::$name(next.$field));
                })+
                changes
            }
        }
    };
}

pub(crate) use changes;
