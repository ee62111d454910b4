//! Brings the metrics up to date that tell how something is, when somebody looks.

use std::fs;
use std::path::Path;

use cluster::SpaceLevel;
use consensus::{Group, Role};
use tokio::runtime::RuntimeMetrics;

use crate::admin::role_name;
use crate::assembly::Parts;
use crate::tls;

/// A certificate that expires within this many seconds should have a successor already.
const EXPIRES_SOON_SECONDS: i64 = 21 * 24 * 3600;

#[expect(clippy::cast_precision_loss, reason = "no sum here comes near 2^53")]
const fn float(count: u64) -> f64 {
    count as f64
}

fn count(things: usize) -> f64 {
    float(things as u64)
}

pub(super) fn certificates(ports: &[(&'static str, tls::Port)]) {
    let mut expiring = Vec::new();
    for (port, tls) in ports {
        let expires = tls.expires();
        let seconds = u64::try_from(expires).unwrap_or_default();
        metrics::CERTIFICATE_EXPIRY.set([port], float(seconds));
        let is_soon = expires - tls::now_seconds() < EXPIRES_SOON_SECONDS;
        expiring.push(([*port], if is_soon { 1.0 } else { 0.0 }));
    }
    metrics::CERTIFICATES_EXPIRING.replace(&expiring);
}

pub(super) fn runtime(runtime: &RuntimeMetrics) {
    metrics::RUNTIME_WORKERS.set([], count(runtime.num_workers()));
    metrics::RUNTIME_TASKS.set([], count(runtime.num_alive_tasks()));
    metrics::NUM_GOROUTINES.set([], count(runtime.num_alive_tasks()));
    metrics::RUNTIME_BUSY.set([], crate::runtime::busy().as_secs_f64());
}

pub(super) fn node(parts: &Parts) {
    parts.matching.observe();
    cluster(parts);
    for volume in &parts.volumes {
        let place = volume.place();
        if let Ok(Some(space)) = volume.space() {
            metrics::DISK_FREE_BYTES.set([&place], float(space.free));
            metrics::DISK_TOTAL_BYTES.set([&place], float(space.total));
        }
        metrics::STORE_BYTES.set([&place], float(size(Path::new(&place))));
    }
    metrics::VISIBILITY_INDEX_BYTES.set([], float(parts.index.size_bytes()));
    let level = parts.node.disk_shortage().map_or(SpaceLevel::Ample, |shortage| shortage.level);
    metrics::DISK_SHORTAGE.set([], f64::from(level as u8));
    metrics::DISK_STALL.set([], f64::from(*parts.node.stall().borrow() as u8));
}

/// Of all files below; those that go meanwhile do not count.
fn size(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    });
    sizes.sum()
}

fn cluster(parts: &Parts) {
    let live = parts.node.router().live_nodes();
    let metadata = parts.node.metadata_group();
    let dead = metadata.replicas().iter().filter(|node| !live.contains(node)).count();
    metrics::CLUSTER_NODES.set(["alive"], count(live.len()));
    metrics::CLUSTER_NODES.set(["dead"], count(dead));
    let groups: Vec<Group> = parts.node.groups().into_iter().map(|(_, group)| group).collect();
    let roles: Vec<Role> = groups.iter().map(|group| *group.role().borrow()).collect();
    for name in ["leader", "follower", "learner", "candidate", "stopped"] {
        metrics::SHARDS.set([name], count(roles.iter().filter(|role| role_name(**role) == name).count()));
    }
    metrics::NUMSHARDS.set([], count(roles.iter().filter(|role| matches!(role, Role::Leader { .. })).count()));
    metrics::MEMBERSHIP_CHANGED.follow([], *parts.node.router().membership_version().borrow());
    let has_leader = |role: &&Role| match role {
        Role::Leader { .. } => true,
        Role::Follower { leader, .. } | Role::Learner { leader, .. } => leader.is_some_and(|node| live.contains(&node)),
        Role::Candidate { .. } | Role::Stopped => false,
    };
    let knows_leader = has_leader(&&*metadata.role().borrow());
    metrics::METADATA_LEADER_KNOWN.set([], f64::from(u8::from(knows_leader)));
    metrics::SHARDS_UNAVAILABLE.set([], count(roles.len() - roles.iter().filter(has_leader).count()));
    let is_thin = |group: &&Group| group.voters().iter().any(|node| !live.contains(node));
    metrics::SHARDS_UNDER_REPLICATED.set([], count(groups.iter().filter(is_thin).count()));
    for lag in groups.iter().chain([&metadata]).flat_map(Group::follower_lags) {
        metrics::RAFT_LOG_LAG_ENTRIES.record([], lag);
    }
}
