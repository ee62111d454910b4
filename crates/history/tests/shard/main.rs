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
mod excerpts;
mod failover;
mod floods;
mod histories;
mod large_errands;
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
mod upgrades;
mod workflows;

/// Runs the body of a test, after which a counter without labels has come to `expected`. Counters are of the whole process, so
/// the test is run again in one of its own.
fn counting<Body: FnOnce()>(metric: &str, expected: u32, body: Body) {
    const IS_ALONE: &str = "SHARD_TEST_IS_ALONE";
    if std::env::var_os(IS_ALONE).is_some() {
        body();
        let page = metrics::render_those(|name| name == metric);
        let counted = page.lines().last().and_then(|line| line.rsplit(' ').next()?.parse().ok());
        return assert_eq!(counted, Some(expected), "{metric}");
    }
    let test = std::any::type_name::<Body>().trim_start_matches("shard::").trim_end_matches("::{{closure}}");
    let mut again = std::process::Command::new(std::env::current_exe().unwrap());
    let told = again.args(["--exact", test]).env(IS_ALONE, "1").output().unwrap();
    let [out, error] = [&told.stdout, &told.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(told.status.success() && out.contains(" 1 passed"), "{test}:\n{out}{error}");
}
