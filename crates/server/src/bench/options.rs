//! Options are refused where they would do nothing.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, Error, FromArgMatches};

use super::Args;
use super::scenario::Scenario::{
    self, Activities, Calls, Drain, Histories, OneAtATime, Signals, Soak, Start, Timers, Visibility,
};

/// Those that put a load on the server for some time.
const LOADS: &[Scenario] = &[Activities, Calls, Drain, Histories, OneAtATime, Signals, Soak, Start, Timers];
const TIMED: &[Scenario] = &[Activities, Calls, Drain, Histories, OneAtATime, Signals, Soak, Start, Timers, Visibility];
const STARTERS: &[Scenario] = &[Activities, OneAtATime, Signals, Soak, Start, Timers];
const WORKERS: &[Scenario] = &[Activities, OneAtATime, Signals, Soak, Timers];

/// Which scenarios heed an option. All heed those that are not named here.
const HEEDED: [(&str, &[Scenario]); 21] = [
    ("concurrency", TIMED),
    ("rate", LOADS),
    ("activities", &[Activities, OneAtATime, Soak]),
    ("timer", &[Timers]),
    ("signals_per_workflow", &[Signals]),
    ("signalled_at_once", &[Signals]),
    ("workflows", &[Histories, Visibility]),
    ("newest_first", &[Histories]),
    ("input_bytes", STARTERS),
    ("warmup", LOADS),
    ("duration", TIMED),
    ("count", LOADS),
    ("pollers", WORKERS),
    ("no_sticky", WORKERS),
    ("verify_max", STARTERS),
    ("leave_open", &[Start]),
    ("start_delay", &[Start]),
    ("namespaces", &[Activities, Drain, Histories, OneAtATime, Signals, Soak, Start, Timers]),
    ("queues", &[Activities, Drain, OneAtATime, Signals, Soak, Start, Timers]),
    ("server_data", &[Soak]),
    ("chart", &[Soak]),
];

/// What the user asked for, all of which has an effect.
#[derive(Clone, Debug)]
pub(crate) struct Options(pub(super) Args);

impl Options {
    /// More than the load needs wake each other for nothing, and take cores from the server while they do.
    pub(crate) fn threads(&self) -> usize {
        let half = || std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        self.0.threads.map_or_else(half, usize::from)
    }
}

impl FromArgMatches for Options {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let args = Args::from_arg_matches(matches)?;
        let is_given = |option: &str| matches.value_source(option) == Some(ValueSource::CommandLine);
        let idle = HEEDED.iter().find(|(option, by)| is_given(option) && !by.contains(&args.scenario));
        let Some((option, by)) = idle else { return Ok(Self(args)) };
        let by: Vec<String> = by.iter().map(ToString::to_string).collect();
        let (option, by) = (option.replace('_', "-"), by.join(", "));
        let message = format!("--{option} has no effect on the scenario {}, only on: {by}", args.scenario);
        Err(Error::raw(ErrorKind::ArgumentConflict, message))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for Options {
    fn augment_args(command: Command) -> Command {
        Args::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Args::augment_args_for_update(command)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser, Debug)]
    struct Cli {
        #[command(flatten)]
        options: Options,
    }

    #[test]
    fn what_would_do_nothing_is_refused() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' ')).map(|cli| cli.options.0.scenario);
        assert!(parse("bench --rate 50 --activities 3").is_ok());
        assert!(parse("bench --scenario long-history --timeout 5s").is_ok());
        let refused = parse("bench --scenario long-history --rate 50").unwrap_err().to_string();
        assert!(refused.contains("--rate has no effect on the scenario long-history"), "{refused}");
        assert!(parse("bench --scenario start --chart a.svg").is_err());
        assert!(parse("bench --scenario drain").is_err() && parse("bench --scenario drain --name a").is_ok());
    }

    #[test]
    fn the_options_named_here_exist() {
        let command = <Args as clap::Args>::augment_args(Command::new("bench"));
        for (option, _) in HEEDED {
            assert!(command.get_arguments().any(|argument| argument.get_id() == option), "{option}");
        }
    }
}
