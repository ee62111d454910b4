//! A commit waits for a majority, but the other copies are made at once, too. See `docs/rfd/0024-pulse.md` for what that costs.

use std::time::Duration;

use base::Term;
use tokio::time::sleep;

use super::harness::*;

const MS: Duration = Duration::from_millis(1);

/// Raft does not promise that: the liar and a follower that lacks the write are a majority.
#[tokio::test(start_paused = true)]
async fn a_moment_after_its_commit_a_write_outlives_a_power_cut_of_all_with_one_disk_that_lies() {
    const LIAR: u64 = 3;
    for seed in 0..12 {
        let mut cluster = Cluster::seeded(3, config(), seed);
        for id in 1..=3 {
            cluster.restart(id).await;
        }
        let (leader, term) = cluster.leader_among(&[1], Term(0)).await;
        cluster.net.slow_down(2, 2 * MS);
        let last = 100 + seed;
        for seq in 1..=last {
            cluster.nodes[&LIAR].disk.set_sync_skipped(seq == last);
            cluster.group(leader).propose(proposal(term, seq, put("key", &seq.to_string()))).await.unwrap();
            sleep(5 * MS).await;
        }
        for id in 1..=3 {
            cluster.crash(id).await;
        }
        for id in [2, LIAR] {
            cluster.restart(id).await;
        }
        let (next, _) = cluster.leader().await;
        assert_eq!(cluster.get(next, "key"), Some(last.to_string()), "seed {seed}");
        for id in cluster.up() {
            cluster.crash(id).await;
        }
    }
}
