//! [`Sight`] as it is sent: two flags, of which older versions know only the first.

use base::Sight;

use crate::internal::HistoryRequest;

impl HistoryRequest {
    /// What its sender may be shown of a history.
    #[must_use]
    pub fn sight(&self) -> Sight {
        match (self.written_events_only, self.written_tasks_only) {
            (true, _) => Sight::WrittenEvents,
            (false, true) => Sight::WrittenTasks,
            (false, false) => Sight::Everything,
        }
    }

    pub fn set_sight(&mut self, sight: Sight) {
        self.written_events_only = sight == Sight::WrittenEvents;
        self.written_tasks_only = sight == Sight::WrittenTasks;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sight_arrives_as_it_was_sent() {
        let mut request = HistoryRequest::default();
        for sight in [Sight::WrittenEvents, Sight::WrittenTasks, Sight::Everything] {
            request.set_sight(sight);
            assert_eq!(request.sight(), sight);
        }
    }
}
