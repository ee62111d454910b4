//! The runtime on a real single-voter group: everything but matching is the real thing.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod client;
mod layers;
mod limits;
mod lists;
mod losses;
mod matching;
mod world;

mod archival;
mod backlog;
mod batches;
mod big;
mod bound;
mod chains;
mod children;
mod cold;
mod costs;
mod crash;
mod crowds;
mod dispatch;
mod failover;
mod floods;
mod histories;
mod large_tasks;
mod linger;
mod long_lived;
mod long_resets;
mod pace;
mod pages;
mod queries;
mod queues;
mod reset_children;
mod resets;
mod retention;
mod schedules;
mod starts;
mod tokens;
mod toll;
mod updates;
mod workflows;

/// What a counter without labels has come to. Other tests of this process count, too.
fn counted(metric: &str) -> u32 {
    let page = metrics::render_those(|name| name == metric);
    page.lines().last().and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}
