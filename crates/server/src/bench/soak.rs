//! How a long load went: what each interval cost, as lines while it runs and as one picture at its end. What grows
//! with all that is stored shows as a line that rises.

use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use hdrhistogram::Histogram;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Args;
use super::meter::Meter;
use super::process::Usage;
use super::scenario::Scenario;
use crate::output;

/// The load is shown in so many intervals.
const INTERVALS: u32 = 120;
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The kernel counts in these, whatever the device has.
const SECTOR_BYTES: u64 = 512;

/// What one interval cost.
struct Sample {
    /// Operations since the beginning.
    completed: u64,
    figures: [Option<f64>; FIGURES.len()],
}

/// The name of each figure, its unit, and its decimals.
const FIGURES: [(&str, &str, usize); 6] = [
    ("throughput", "/s", 0),
    ("latency p99", "ms", 1),
    ("server CPU each", "ms", 3),
    ("written to the device each", "KB", 1),
    ("server memory", "MB", 0),
    ("on disk for each so far", "KB", 2),
];

/// What is counted from the beginning on.
struct Total {
    at: Instant,
    completed: u64,
    latency: Histogram<u64>,
    usage: Usage,
    device_bytes: Option<u64>,
}

impl Total {
    fn now(args: &Args, meter: &Meter) -> anyhow::Result<Self> {
        let device_bytes = args.server_data.as_deref().and_then(written_to_device);
        let usage = Usage::of(&args.server_pid)?;
        Ok(Self { at: Instant::now(), completed: meter.completed(), latency: meter.latency(), usage, device_bytes })
    }
}

/// Before any load is put on anything.
pub(super) fn check(args: &Args) -> anyhow::Result<()> {
    args.server_data.as_deref().map_or(Ok(0), allocated)?;
    if let Some(path) = &args.chart {
        let file = OpenOptions::new().append(true).create(true).open(path);
        file.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// Looks at the load in each interval until it is `over`.
pub(super) async fn watch(args: &Args, meter: &Meter, over: &CancellationToken) -> anyhow::Result<()> {
    if args.scenario != Scenario::Soak {
        return Ok(());
    }
    meter.until_warm().await;
    let interval = (args.duration / INTERVALS).max(INTERVAL_MIN);
    let mut samples = Vec::new();
    let mut before = Total::now(args, meter)?;
    while tokio::time::timeout(interval, over.cancelled()).await.is_err() {
        let now = Total::now(args, meter)?;
        let sample = sample(args, &before, &now)?;
        let figures = FIGURES
            .iter()
            .zip(sample.figures)
            .filter_map(|(figure, value)| Some(format!("{} {}", figure.0, number(figure, value?))));
        let line = format!("{:>9} done  {}", sample.completed, figures.collect::<Vec<_>>().join("  "));
        if args.json {
            output::progress(&line)
        } else {
            output::line(&line)
        }
        samples.push(sample);
        before = now;
    }
    if let Some(path) = &args.chart {
        std::fs::write(path, chart(&samples)).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

fn sample(args: &Args, before: &Total, now: &Total) -> anyhow::Result<Sample> {
    let mut latency = now.latency.clone();
    latency.subtract(&before.latency)?;
    let done = (now.completed - before.completed).max(1) as f64;
    let has_server = !args.server_pid.is_empty();
    let cpu = now.usage.server_cpu.saturating_sub(before.usage.server_cpu).as_secs_f64() * 1e3 / done;
    let written = now.device_bytes.zip(before.device_bytes).map(|(now, before)| (now - before) as f64 / 1e3 / done);
    let on_disk = args.server_data.as_deref().map(allocated).transpose()?;
    let figures = [
        Some(done / (now.at - before.at).as_secs_f64()),
        Some(latency.value_at_quantile(0.99) as f64 / 1e3),
        has_server.then_some(cpu),
        written,
        has_server.then_some(now.usage.server_resident_bytes as f64 / 1e6),
        on_disk.map(|bytes| bytes as f64 / 1e3 / now.completed.max(1) as f64),
    ];
    Ok(Sample { completed: now.completed, figures })
}

/// By everybody, to the device that holds the directory, if it is one.
fn written_to_device(directory: &Path) -> Option<u64> {
    let device = std::fs::metadata(directory).ok()?.dev();
    // As the C library takes a number of a device apart.
    let major = (device >> 8) & 0xFFF | (device >> 32) & !0xFFF;
    let minor = device & 0xFF | (device >> 12) & !0xFF;
    let stat = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    let sectors: u64 = stat.split_ascii_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}

/// What the files of a directory take. Files come and go meanwhile.
fn allocated(directory: &Path) -> anyhow::Result<u64> {
    let entries = std::fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let mut bytes = 0;
    for entry in entries.flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { allocated(&entry.path())? } else { metadata.blocks() * SECTOR_BYTES };
    }
    Ok(bytes)
}

const WIDTH: f64 = 860.0;
const PANEL: f64 = 84.0;
const PLOT: f64 = 52.0;
const LEFT: f64 = 10.0;

/// One figure below the other, over the number of operations done. Each begins at zero, so that nothing that grows
/// can hide.
fn chart(samples: &[Sample]) -> String {
    let all = samples.last().map_or(1, |sample| sample.completed).max(1) as f64;
    let height = PANEL * FIGURES.len() as f64 + 24.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" \
         font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n",
        width = WIDTH + 2.0 * LEFT
    );
    for (place, figure) in FIGURES.iter().enumerate() {
        let values = samples.iter().filter_map(|sample| Some((sample.completed as f64, sample.figures[place]?)));
        let values: Vec<(f64, f64)> = values.collect();
        let bottom = PANEL * (place + 1) as f64;
        let Some(most) = values.iter().map(|(_, value)| *value).reduce(f64::max) else { continue };
        let point = |(at, value): &(f64, f64)| {
            format!("{:.1},{:.1}", LEFT + at / all * WIDTH, bottom - value / most.max(f64::EPSILON) * PLOT)
        };
        let tenth = values.len().div_ceil(10);
        let (first, last) = (median(&values[..tenth]), median(&values[values.len() - tenth..]));
        let ratio = last / first.max(f64::EPSILON);
        let _ = writeln!(
            svg,
            "<text x=\"{LEFT}\" y=\"{:.1}\">{}: {} at first, {} at last ({ratio:.2} of it)</text>\n\
             <path d=\"M{LEFT},{bottom} h{WIDTH}\" stroke=\"#ccc\"/>\n\
             <polyline fill=\"none\" stroke=\"#2563eb\" stroke-width=\"1.5\" points=\"{}\"/>",
            bottom - PLOT - 8.0,
            figure.0,
            number(figure, first),
            number(figure, last),
            values.iter().map(point).collect::<Vec<_>>().join(" ")
        );
    }
    let _ = write!(svg, "<text x=\"{LEFT}\" y=\"{:.1}\">0 to {all:.0} operations</text>\n</svg>\n", height - 6.0);
    svg
}

fn number((_, unit, decimals): &(&str, &str, usize), value: f64) -> String {
    format!("{value:.decimals$} {unit}")
}

/// Of the figures, which are some.
fn median(values: &[(f64, f64)]) -> f64 {
    let mut values: Vec<f64> = values.iter().map(|(_, value)| *value).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_grows_is_told_in_words_and_what_is_unknown_is_left_out() {
        let sample = |nth: u64| Sample {
            completed: nth * 1_000,
            figures: [Some(1_000.0), Some(nth as f64), None, Some(4.0), None, None],
        };
        let svg = chart(&(1..=20).map(sample).collect::<Vec<_>>());
        assert!(svg.contains("throughput: 1000 /s at first, 1000 /s at last (1.00 of it)"), "{svg}");
        assert!(svg.contains("latency p99: 2.0 ms at first, 20.0 ms at last (10.00 of it)"), "{svg}");
        assert!(!svg.contains("CPU") && svg.contains("0 to 20000 operations"), "{svg}");
    }
}
