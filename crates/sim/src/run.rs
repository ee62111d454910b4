//! One run: build the cluster, let the troubles loose while the client works, heal, wait
//! until everything is complete, and judge.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Once;
use std::time::{Duration, UNIX_EPOCH};

use base::{Mishap, Planted, Reached};

use crate::case::Case;
use crate::clock::EPOCH;
use crate::expiry::Expiry;
use crate::invariants::Finals;
use crate::machine::{Machine, Machines};
use crate::nemesis::{self, CHAOS, Fault, LATENCY_MAX};
use crate::node::{Life, NotStarted};
use crate::record::{Counts, Event, Record, say};
use crate::watchdog::{self, Watch};
use crate::{agree, archives, circles, expiry, invariants, users};

/// Clients know only them; one more may join.
pub(crate) const FOUNDERS: usize = 3;
pub(crate) const GRPC_PORT: u16 = 7233;
/// After the healing, everything must be complete within this time of the simulation.
const LIVENESS: Duration = Duration::from_secs(90);
/// After the last answer, what is still on its way must be done, and all replicas must be
/// the same, within this time.
const AGREEMENT: Duration = Duration::from_secs(5);
/// The same when copies move: a dead node must have been replaced.
const SETTLEMENT: Duration = Duration::from_secs(40);
/// Twice what most runs need.
const MEMORY_MAX_KB: u64 = 256 << 10;
const TICK: Duration = Duration::from_millis(1);
/// How often replicas are compared while they run.
const COMPARISON: Duration = Duration::from_millis(1_700);

pub(crate) fn node_name(index: usize) -> String {
    format!("node-{}", index + 1)
}

pub(crate) fn one(case: &Case, quiet: bool, watch: Option<Watch>) -> ExitCode {
    let (record, done) = (Record::default(), Rc::new(Cell::new(false)));
    name_panics();
    // The runtime of the simulation passes on whatever panics in a node.
    let verdict = catch_unwind(AssertUnwindSafe(|| simulate(case, &record, &done)));
    // An invariant that panics is no verdict on the server, and must not pass for a defect that was found.
    drop(take_hook());
    let violations = match verdict {
        Ok(Ok(())) => {
            promises(&record.events(), true).into_iter().chain(hoarded()).chain(circles::violation()).collect()
        }
        Ok(Err(reason)) => [vec![reason], promises(&record.events(), done.get())].concat(),
        Err(_) => vec!["no panics violated: see above".to_owned()],
    };
    drop(watch);
    if !quiet {
        for line in record.lines() {
            say(&line);
        }
    }
    for violation in &violations {
        say(violation);
    }
    let reached: Vec<_> = Reached::ALL.iter().filter(|moment| moment.is_noted()).collect();
    say(&format!("reached: {reached:?}"));
    let Counts { leaders, power_cuts, wiped, acknowledged } = record.counts();
    say(&format!(
        "counts: {leaders} leaders, {power_cuts} power cuts, {wiped} wiped disks, {acknowledged} acknowledged"
    ));
    if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Those that were broken. Until the users are done, what they have read of the workflows is not all that is left, and would pass for a loss.
fn promises(events: &[Event], is_all_read: bool) -> Vec<String> {
    invariants::check(events, &if is_all_read { invariants::finals(events) } else { Finals::new() })
}

/// Says the first panic as a verdict, and at once: a runtime that ends of it may abort the process.
fn name_panics() {
    let (report, first) = (take_hook(), Once::new());
    set_hook(Box::new(move |panic| {
        report(panic);
        first.call_once(|| say(&format!("no panics violated: {}", panic.payload_as_str().unwrap_or("see above"))));
    }));
}

fn simulate(case: &Case, record: &Record, done: &Rc<Cell<bool>>) -> Result<(), String> {
    let seed = case.seed;
    if !seed.is_multiple_of(4) {
        Mishap::let_loose(seed);
    }
    let (mut machines, (archives, archive)) = (Machines::new(seed, case.nodes()), archives::of(seed));
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(UNIX_EPOCH + EPOCH)
        .tick_duration(TICK)
        .simulation_duration(CHAOS + LIVENESS + Duration::from_secs(60) + 2 * expiry::PATIENCE)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(LATENCY_MAX)
        .tcp_capacity(4096)
        .build();
    for (index, machine) in machines.all.iter().enumerate() {
        let (machine, archives, record) = (machine.clone(), archives.clone(), record.clone());
        let life = Life { seed, index, moves: case.moves, machine, archives, record };
        sim.host(node_name(index), move || life.clone().live());
    }
    sim.client("client", users::run(case.clone(), record.clone(), Rc::clone(done)));

    let mut strikes = nemesis::strikes(&case.troubles).into_iter().peekable();
    let mut compared_at = Duration::ZERO;
    loop {
        while let Some(strike) = strikes.next_if(|strike| strike.at <= sim.elapsed()) {
            record.trace_at(sim.elapsed(), &format!("nemesis {:?}", strike.fault));
            if matches!(strike.fault, Fault::PowerCut(_)) {
                record.count(|counts| counts.power_cuts += 1);
            }
            machines.strike(&mut sim, strike.fault);
        }
        step(&mut sim)?;
        // The end of a process closes its connections.
        for node in record.take_ended() {
            sim.crash(node_name(node));
        }
        machines.supervise(&mut sim);
        if sim.elapsed() >= compared_at + COMPARISON {
            compared_at = sim.elapsed();
            agree::compare(&machines)?;
            Reached::unnoted(|| machines.all.iter().try_for_each(|machine| machine.state.check_timelines()))?;
        }
        // The users may be done while a node is still down.
        if done.get() && strikes.peek().is_none() {
            stay_out(&machines)?;
            record.count(|counts| {
                counts.wiped += machines.all.iter().filter(|machine| machine.is_wiped.get()).count() as u64
            });
            let patience = if case.moves.is_some() { SETTLEMENT } else { AGREEMENT };
            agree::settle(&mut sim, &mut machines, record, patience)?;
            return Expiry { seed, sim: &mut sim, machines: &mut machines, record, archive }.run();
        }
        if sim.elapsed() > CHAOS + LIVENESS {
            return Err(format!("liveness violated: not everything is complete {LIVENESS:?} after the healing"));
        }
    }
}

/// All nodes of a run, their disks and its users together. A server that keeps what it should let go of
/// takes more and more.
fn hoarded() -> Option<String> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let most = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let most: u64 = most.trim().strip_suffix(" kB")?.parse().ok()?;
    (most > MEMORY_MAX_KB).then(|| format!("memory bounded violated: {} MB were needed", most >> 10))
}

/// What came back with an empty disk was refused, so that nothing was written to it.
fn stay_out(machines: &Machines) -> Result<(), String> {
    let mut wiped = machines.all.iter().filter(|machine| machine.is_wiped.get());
    // The planted defect must be found by what follows from it.
    if !Planted::WelcomeWiped.is_on() && wiped.any(Machine::is_founded) {
        return Err("a lost disk is missed violated: the node went on with an empty one".to_owned());
    }
    Ok(())
}

pub(crate) fn step(sim: &mut turmoil::Sim<'_>) -> Result<(), String> {
    watchdog::note_step(sim.elapsed());
    sim.step().map(drop).map_err(|error| {
        let invariant = if error.is::<NotStarted>() { "a node starts again" } else { "no errors" };
        format!("{invariant} violated: {error}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_not_lost_because_nobody_has_read_it_yet() {
        let started = |run: &str| Event::StartAcknowledged {
            workflow_id: "wf".into(),
            request_id: "r".into(),
            run_id: run.into(),
        };
        let is_lost = |events: &[Event], is_all_read| {
            promises(events, is_all_read).iter().any(|line| line.starts_with("started once"))
        };
        let half_read =
            [started("b"), Event::Final { workflow_id: "wf".into(), run_id: "a".into(), events: Vec::new() }];
        assert!(is_lost(&half_read, true) && !is_lost(&half_read, false));
        assert!(is_lost(&[started("a"), started("b")], false), "that was said on the way");
    }
}
