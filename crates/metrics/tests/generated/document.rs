//! `docs/reference/metrics.md`.

use std::fmt::Write as _;

use metrics::{Kind, sections};

const INTRODUCTION: &str = "# Metrics

<!-- Generated from crates/metrics/src/table.rs: UPDATE_EXPECT=1 cargo test -p metrics -->

Every node tells them at `/metrics` of `listen.metrics` (`server start-dev`: see the line `Temporal Metrics`), in the text
format of Prometheus. [Dashboards and alerts](../operations/monitoring.md) are made from the same list.

Names without the prefix `perpetuo_` are those of the official server, with its labels, so that its dashboards find them. A
metric has at most 2,000 series: what comes later is counted under the namespace, task queue and workflow type `_other_`. When room
is short, the counts of task queues that are not in use any more are dropped, and the oldest backlogs are those that keep their names. The
task queues that workers have for themselves are one, `__sticky__`. There is no label for shards; `perpetuo shard list` tells
them apart. Histograms have the buckets that are named last.
";

#[test]
fn the_documentation_is_complete() {
    let mut text = INTRODUCTION.to_owned();
    for section in sections() {
        let _ = write!(text, "\n## {}\n| name | type | labels | what it says |\n|---|---|---|---|\n", section.title);
        for metric in section.metrics {
            let kind = match metric.kind() {
                Kind::Timer => "histogram, seconds",
                kind => kind.name(),
            };
            let labels = metric.labels().iter().map(|label| format!("`{label}`")).collect::<Vec<_>>().join(", ");
            let _ = writeln!(text, "| `{}` | {kind} | {labels} | {} |", metric.name, metric.help.trim());
        }
    }
    text.push_str("\n## Buckets\n");
    let mut seen: Vec<(&[f64], Vec<&str>)> = Vec::new();
    for metric in sections().iter().flat_map(|section| section.metrics).filter(|metric| !metric.bounds().is_empty()) {
        match seen.iter_mut().find(|(bounds, _)| *bounds == metric.bounds()) {
            Some((_, names)) => names.push(metric.name),
            None => seen.push((metric.bounds(), vec![metric.name])),
        }
    }
    for (bounds, names) in seen {
        let bounds = bounds.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let names = names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
        let _ = writeln!(text, "- {bounds}: {names}");
    }
    super::check("docs/reference/metrics.md", &text);
}
