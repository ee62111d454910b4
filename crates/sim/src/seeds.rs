//! Many runs, each in a process of its own, on all cores; and what they say together.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::{Planted, Reached};
use tokio::time::Instant;

use crate::meta::name_of;
use crate::record::say;

/// With so many seeds every moment of [`Reached`] must be among them.
const ENOUGH_TO_REACH_ALL: u64 = 500;
/// After so many runs a line says how far it is.
const SAID_EVERY: u64 = 100;
/// Runs that failed once, as texts. They are always among the seeds.
const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata");
/// The words of the line that every run ends with.
const COUNTS: [&str; 4] = ["leaders", "power cuts", "wiped disks", "acknowledged"];

/// One run of many.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Job {
    Case(PathBuf),
    Seed(u64),
}

impl Job {
    fn arguments(&self) -> [OsString; 2] {
        match self {
            Self::Case(path) => ["--case".into(), path.into()],
            Self::Seed(seed) => ["--seed".into(), seed.to_string().into()],
        }
    }

    /// How to see it again.
    fn again(&self) -> String {
        match self {
            Self::Case(path) => format!("the case {0} (again: cargo xtask sim -- --case {0})", path.display()),
            Self::Seed(seed) => {
                format!("seed {seed} (again: cargo xtask sim {seed}; smaller: cargo xtask sim -- --shrink {seed})")
            }
        }
    }
}

/// How a run ended.
#[derive(Clone, Debug)]
pub(crate) struct Ran {
    pub(crate) job: Job,
    pub(crate) is_good: bool,
    pub(crate) text: String,
}

impl Ran {
    /// The line that begins with `word`, without it.
    fn line(&self, word: &str) -> &str {
        self.text.lines().rev().find_map(|line| line.strip_prefix(word)).unwrap_or_default()
    }

    /// The lines that name one.
    pub(crate) fn violations(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter(|line| line.contains(" violated: "))
    }

    /// The invariant that is violated. That something hangs says less than what is wrong. None also
    /// for a run that was killed, or could not begin.
    pub(crate) fn verdict(&self) -> Option<&str> {
        self.violations().min_by_key(|line| line.starts_with("liveness"))
    }
}

/// Runs it in a process of its own.
pub(crate) fn run(job: &Job, planted: Option<Planted>, is_quiet: bool) -> Ran {
    let binary = std::env::current_exe().expect("the path of this process is known");
    let mut command = Command::new(binary);
    command.args(job.arguments()).args(is_quiet.then_some("--quiet")).stdin(Stdio::null());
    if let Some(planted) = planted {
        command.args(["--planted", &name_of(planted)]);
    }
    let output = command.output().expect("this program can be started again");
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    Ran { job: job.clone(), is_good: output.status.success(), text }
}

/// Runs jobs on all cores, for as long as `see` wants to go on.
pub(crate) fn run_all(
    jobs: impl Iterator<Item = Job> + Send,
    planted: Option<Planted>,
    see: impl FnMut(Ran) -> bool + Send,
) {
    let workers = std::thread::available_parallelism().map_or(2, std::num::NonZero::get);
    let shared = Mutex::new((jobs, see, true));
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                loop {
                    let job = {
                        let (jobs, _, goes_on) = &mut *shared.lock().unwrap_or_else(PoisonError::into_inner);
                        if *goes_on { jobs.next() } else { None }
                    };
                    let Some(job) = job else { return };
                    let ran = run(&job, planted, true);
                    let (_, see, goes_on) = &mut *shared.lock().unwrap_or_else(PoisonError::into_inner);
                    *goes_on &= see(ran);
                }
            });
        }
    });
}

/// What the runs did together.
#[derive(Default)]
struct Report {
    runs: u64,
    failed: u64,
    sums: [u64; COUNTS.len()],
    reached: BTreeMap<String, u64>,
}

impl Report {
    fn add(&mut self, counts: &str, reached: &str) {
        self.runs += 1;
        let numbers = counts.split(", ").map(|part| part.split(' ').next().and_then(|number| number.parse().ok()));
        self.sums.iter_mut().zip(numbers).for_each(|(sum, number)| *sum += number.unwrap_or(0));
        for moment in reached.trim_matches(['[', ']']).split(", ").filter(|moment| !moment.is_empty()) {
            *self.reached.entry(moment.to_owned()).or_default() += 1;
        }
    }

    fn see(&mut self, ran: &Ran) {
        self.add(ran.line("counts: "), ran.line("reached: "));
        if !ran.is_good {
            self.failed += 1;
            say(&format!("{} failed:\n{}", ran.job.again(), ran.text));
        }
    }

    /// Prints it. Says whether all is well.
    fn end(&self) -> bool {
        let average = |sum: &u64| *sum as f64 / self.runs.max(1) as f64;
        let averages = COUNTS.iter().zip(&self.sums).map(|(name, sum)| format!("{:.1} {name}", average(sum)));
        say(&format!("simulation: on average {}", averages.collect::<Vec<_>>().join(", ")));
        let count = |moment: &Reached| self.reached.get(&format!("{moment:?}")).copied().unwrap_or(0);
        let reached = Reached::ALL.iter().map(|moment| format!("{moment:?} {}", count(moment)));
        say(&format!("simulation: reached in so many runs: {}", reached.collect::<Vec<_>>().join(", ")));
        let missed: Vec<_> = Reached::ALL.iter().filter(|moment| count(moment) == 0).collect();
        let is_blind = self.runs >= ENOUGH_TO_REACH_ALL && !missed.is_empty();
        if is_blind {
            say(&format!("simulation: never reached, and should be: {missed:?}"));
        }
        say(&format!("simulation: {} runs, {} failed", self.runs, self.failed));
        self.failed == 0 && !is_blind
    }
}

/// The cases that are kept, and `count` seeds after `base`.
pub(crate) fn many(base: u64, count: u64, planted: Option<Planted>) -> ExitCode {
    let mut report = Report::default();
    let mut progress = Progress::open();
    let jobs: Vec<_> = cases().into_iter().chain((base + 1..=base.saturating_add(count)).map(Job::Seed)).collect();
    let jobs = jobs.into_iter().filter(|job| {
        let earlier = planted.is_none().then(|| progress.take(job)).flatten();
        earlier.is_none_or(|(counts, reached)| {
            report.add(&counts, &reached);
            false
        })
    });
    let jobs: Vec<_> = jobs.collect();
    let (all, earlier, begun) = (report.runs + jobs.len() as u64, report.runs, Instant::now());
    run_all(jobs.into_iter(), planted, |ran| {
        if planted.is_none() && ran.is_good {
            progress.note(&ran);
        }
        report.see(&ran);
        if report.runs.is_multiple_of(SAID_EVERY) && report.runs < all {
            let a_minute = (report.runs - earlier) as f64 * 60.0 / begun.elapsed().as_secs_f64().max(1.0);
            say(&format!(
                "simulation: {} of {all} runs, {} failed, {a_minute:.0} a minute",
                report.runs, report.failed
            ));
        }
        true
    });
    progress.end();
    if report.end() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Seeds that are other ones each time.
#[expect(clippy::disallowed_methods, reason = "the only use of the day: which seeds these are")]
pub(crate) fn fresh(time: Duration) -> ExitCode {
    let first = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()) * 10_000;
    let (mut report, begun) = (Report::default(), Instant::now());
    say(&format!("simulation: fresh seeds from {first} on"));
    run_all((first..).map(Job::Seed), None, |ran| {
        report.see(&ran);
        begun.elapsed() < time
    });
    if report.end() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn cases() -> Vec<Job> {
    let files = std::fs::read_dir(CASES).into_iter().flatten().flatten().map(|file| file.path());
    let mut cases: Vec<_> = files.filter(|path| path.extension().is_some_and(|kind| kind == "txt")).collect();
    cases.sort();
    cases.into_iter().map(Job::Case).collect()
}

/// What this very program has run already, in a file beside it, until all was run. Only good runs
/// are there: the others are wanted again.
struct Progress {
    path: PathBuf,
    file: Option<std::fs::File>,
    earlier: BTreeMap<String, (String, String)>,
}

impl Progress {
    fn open() -> Self {
        let binary = std::env::current_exe().expect("the path of this process is known");
        let path = binary.with_extension("progress");
        let program = fingerprint(&binary);
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let mut lines = text.lines();
        let is_ours = lines.next() == Some(&program);
        let earlier = lines.filter(|_| is_ours).filter_map(|line| {
            let (job, rest) = line.split_once('\t')?;
            let (counts, reached) = rest.split_once('\t')?;
            Some((job.to_owned(), (counts.to_owned(), reached.to_owned())))
        });
        let earlier = earlier.collect();
        let mut options = std::fs::OpenOptions::new();
        let mut file = options.create(true).append(is_ours).write(true).truncate(!is_ours).open(&path).ok();
        if !is_ours && let Some(file) = &mut file {
            let _ = writeln!(file, "{program}");
        }
        Self { path, file, earlier }
    }

    fn take(&mut self, job: &Job) -> Option<(String, String)> {
        self.earlier.remove(&format!("{job:?}"))
    }

    /// Without it the run is done again, which does no harm.
    fn note(&mut self, ran: &Ran) {
        if let Some(file) = &mut self.file {
            let _ = writeln!(file, "{:?}\t{}\t{}", ran.job, ran.line("counts: "), ran.line("reached: "));
        }
    }

    fn end(self) {
        let _ = std::fs::remove_file(self.path);
    }
}

/// Another program gives other runs.
fn fingerprint(binary: &Path) -> String {
    let file = std::fs::metadata(binary);
    format!("{:?}", file.and_then(|file| Ok((file.len(), file.modified()?))).ok())
}
