//! What a cluster that is being upgraded does not do yet, since some of its nodes would not understand it.

use api::Error;
use cluster::Feature;

use crate::Backend;

/// What a call needs all nodes to know. Lists and counts find nothing as long as there is nothing.
fn needed(name: &str) -> Option<Feature> {
    match name {
        "CreateSchedule"
        | "DescribeSchedule"
        | "UpdateSchedule"
        | "PatchSchedule"
        | "DeleteSchedule"
        | "ListScheduleMatchingTimes" => Some(Feature::Schedules),
        "StartBatchOperation" | "StopBatchOperation" | "DescribeBatchOperation" => Some(Feature::BatchJobs),
        _ => None,
    }
}

/// Refuses what the upgrade has to be finalized for.
pub(crate) fn admit(name: &str, backend: &dyn Backend) -> Result<(), Error> {
    needed(name).map_or(Ok(()), |feature| demand(feature, backend))
}

pub(crate) fn demand(feature: Feature, backend: &dyn Backend) -> Result<(), Error> {
    if backend.has_feature(feature) {
        return Ok(());
    }
    if !backend.knows_namespaces() {
        // A cluster is born with namespaces, and with all that its founders know.
        return Err(Error::Unavailable("the node is starting and does not know yet what is switched on".to_owned()));
    }
    Err(Error::FailedPrecondition(format!(
        "The upgrade of the cluster is not finalized, so {:?} is off: once all nodes run the new version, \
         `perpetuo cluster upgrade finalize` switches it on.",
        feature.name()
    )))
}
