//! What must hold of the copies: equal where they are equally far, at any time; and in the end as many as
//! there should be, in as many zones as there are, all the same, with nothing left to do.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{CellRange, ShardId};

use crate::machine::{Machine, Machines};
use crate::node::{COPIES, SHARDS, zone};
use crate::record::Record;
use crate::run::step;
use crate::state::State;

/// The first byte of the keys by which a replica says how far it is; its group and one of the next two follow.
const OF_REPLICA: u8 = 0xFF;
const APPLIED: u8 = 0;
const INSTALLING: u8 = 1;

/// Once nothing is written any more, there are as many copies of each shard as there should be,
/// all of them hold the same rows, and none of a run that still has something to do. Who has no
/// copy has no rows.
pub(crate) fn settle(
    sim: &mut turmoil::Sim<'_>,
    machines: &mut Machines,
    record: &Record,
    patience: Duration,
) -> Result<(), String> {
    let deadline = sim.elapsed() + patience;
    loop {
        for _ in 0..100 {
            step(sim)?;
            machines.supervise(sim);
        }
        let Some(disagreement) = (1..=SHARDS).find_map(|shard| disagreement(ShardId(shard), machines, record)) else {
            return Ok(());
        };
        if sim.elapsed() > deadline {
            return Err(disagreement);
        }
    }
}

fn disagreement(shard: ShardId, machines: &Machines, record: &Record) -> Option<String> {
    let rows = |node: usize| rows(&machines.all[node].state, shard);
    let (hosts, others): (Vec<_>, Vec<_>) = (0..machines.all.len()).partition(|node| record.hosts(*node, shard));
    // A node that lost its disk, or has left, has nothing.
    let is_able = |node: &usize| !machines.all[*node].is_wiped.get() && !record.has_left(*node);
    let able: Vec<_> = (0..machines.all.len()).filter(is_able).collect();
    if hosts.len() != able.len().min(COPIES) {
        return Some(format!("as many copies as wanted violated: shard {shard} is on the nodes {hosts:?}"));
    }
    if let Some(zone) = crowded(&hosts, &able) {
        return Some(format!("copies in all zones violated: shard {shard} is on the nodes {hosts:?}, see zone {zone}"));
    }
    // One that was down while it was removed hears of it when it starts, and tidies up no more.
    if let Some(other) = others.iter().filter(|other| is_able(other)).find(|other| !rows(**other).is_empty()) {
        return Some(format!("what leaves is deleted violated: node {other} has rows of shard {shard}"));
    }
    let first = rows(*hosts.first()?);
    let pending: Vec<_> = first.iter().filter_map(|(key, _)| history::pending_workflow(key)).collect();
    if !pending.is_empty() {
        return Some(format!("everything is done violated: {pending:?} still have something to do"));
    }
    let other = hosts.iter().copied().find(|host| rows(*host) != first)?;
    Some(format!(
        "replicas agree violated: the nodes {} and {other} differ in {}",
        hosts[0],
        differing(&first, &rows(other))
    ))
}

/// The zone that has more copies than it must.
fn crowded(hosts: &[usize], able: &[usize]) -> Option<String> {
    let count = |nodes: &[usize]| {
        let mut zones: BTreeMap<String, usize> = BTreeMap::new();
        nodes.iter().for_each(|node| *zones.entry(zone(*node)).or_default() += 1);
        zones
    };
    let (there, possible) = (count(hosts), count(able));
    let is_free = |zone: &String| there.get(zone).copied().unwrap_or(0) == 0;
    let has_free = possible.keys().any(is_free);
    there.into_iter().find(|(_, copies)| *copies > 1 && has_free).map(|(zone, _)| zone)
}

/// Replicas that have applied the same log up to the same entry hold the same rows, byte for byte.
pub(crate) fn compare(machines: &Machines) -> Result<(), String> {
    for shard in (1..=SHARDS).map(ShardId) {
        let mut seen: Vec<(storage::Pairs, usize)> = Vec::new();
        for (node, Machine { state, .. }) in machines.all.iter().enumerate() {
            let applied = note(state, shard, APPLIED);
            // A node that has ended amid an installation has a part of each state, until its next start.
            if applied.is_empty() || !note(state, shard, INSTALLING).is_empty() {
                continue;
            }
            let Some((_, other)) = seen.iter().find(|(same, _)| *same == applied) else {
                seen.push((applied, node));
                continue;
            };
            let (one, two) = (rows(&machines.all[*other].state, shard), rows(state, shard));
            if one != two {
                let keys = differing(&one, &two);
                return Err(format!("equal at equal index violated: the nodes {other} and {node} differ in {keys}"));
            }
        }
    }
    Ok(())
}

fn note(state: &State, shard: ShardId, which: u8) -> storage::Pairs {
    let mut key = vec![OF_REPLICA];
    key.extend(u64::from(shard.0).to_be_bytes());
    key.push(which);
    state.scan(&storage::Scan::prefix(key, 1))
}

pub(crate) fn differing(one: &storage::Pairs, two: &storage::Pairs) -> String {
    let differing = one.iter().chain(two).filter(|pair| !one.contains(pair) || !two.contains(pair));
    let keys: Vec<_> = differing.map(|(key, value)| format!("{key:?} ({} bytes)", value.len())).collect();
    format!("{} rows, as {:?}", keys.len(), &keys[..keys.len().min(8)])
}

pub(crate) fn rows(state: &State, shard: ShardId) -> storage::Pairs {
    let cells = CellRange::part(shard.0 - 1, SHARDS);
    let (start, end) = (cells.start.to_be_bytes().to_vec(), cells.end.to_be_bytes().to_vec());
    state.scan(&storage::Scan::range(start, end, usize::MAX))
}
