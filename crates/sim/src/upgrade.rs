//! Clusters that are upgraded while they are hurt. The first process of one founder lacks features, so that the cluster begins without them;
//! they are switched on when that has ended. From then on rows of both forms lie side by side.

use std::convert::Infallible;
use std::time::Duration;

use base::Reached;
use cluster::{Feature, Namespaces};
use tokio::time::{Instant, sleep};

/// Those without which users are served all the same.
const FEATURES: [Feature; 5] =
    [Feature::PendingTasks, Feature::PackedLog, Feature::RetentionLane, Feature::LateQueryPages, Feature::Excerpts];
const PAUSE: Duration = Duration::from_secs(1);

fn is_upgraded(seed: u64) -> bool {
    seed % 17 >= 15
}

/// Of the process that a node has begun `life` milliseconds into the run.
pub(crate) fn lacks(seed: u64, index: usize, life: u64) -> Vec<Feature> {
    if is_upgraded(seed) && index == 0 && life == 0 { FEATURES.into() } else { Vec::new() }
}

/// As an operator who tries until it works.
pub(crate) async fn finalize(known: Namespaces, seed: u64) -> Infallible {
    let is_final = || FEATURES.into_iter().all(|feature| known.has_feature(feature));
    while is_upgraded(seed) && !is_final() {
        sleep(PAUSE).await;
        // A node that has just started may not have heard yet of what the cluster was founded with.
        let is_off = known.has_feature(Feature::Gossip) && !is_final();
        if is_off && known.finalize_upgrade(Instant::now() + PAUSE).await.is_ok() && is_final() {
            Reached::UpgradeFinalized.note();
        }
    }
    std::future::pending().await
}
