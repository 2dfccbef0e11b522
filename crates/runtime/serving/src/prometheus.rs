//! Prometheus' text exposition format, version 0.0.4.

use std::fmt::{Display, Write};
use std::sync::{Arc, OnceLock};

use api_types::work::WorkCounts;

use crate::health::Report;

/// The content type of what [`Text`] writes.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A source of series and of health.
pub trait Collector: Send + Sync + 'static {
    /// Adds its series to a page.
    fn write_metrics(&self, text: &mut Text);

    /// Adds what is wrong with it now, and its counts of requests. Called about once a second, so it must not block.
    fn report_health(&self, _report: &mut Report) {}

    /// Counts the open work that this member leads.
    fn count_work(&self, _counts: &mut WorkCounts) {}
}

impl std::fmt::Debug for dyn Collector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Collector")
    }
}

/// All collectors of a process. Cheap to clone. It is handed out while they are still being started, and is empty until it is set.
#[derive(Clone, Debug, Default)]
pub struct Collectors(Arc<OnceLock<Vec<Arc<dyn Collector>>>>);

impl Collectors {
    /// Fills it. Only the first call has an effect.
    pub fn set(&self, collectors: Vec<Arc<dyn Collector>>) {
        self.0.get_or_init(|| collectors);
    }

    /// Adds the series of all of them to a page.
    pub fn write_metrics(&self, text: &mut Text) {
        self.0.get().into_iter().flatten().for_each(|collector| collector.write_metrics(text));
    }

    /// The open work of all of them.
    pub fn open_work(&self) -> WorkCounts {
        let mut counts = WorkCounts::default();
        self.0.get().into_iter().flatten().for_each(|collector| collector.count_work(&mut counts));
        counts
    }

    /// What all of them report now.
    pub fn health(&self) -> Report {
        let mut report = Report::default();
        self.0.get().into_iter().flatten().for_each(|collector| collector.report_health(&mut report));
        report
    }
}

/// A page being written.
#[derive(Debug, Default)]
pub struct Text {
    out: String,
}

impl Text {
    /// Begins a family: its help and type lines.
    pub fn family(&mut self, name: &str, kind: &str, help: &str) {
        self.line(format_args!("# HELP {name} {help}"));
        self.line(format_args!("# TYPE {name} {kind}"));
    }

    /// One sample. `labels` is what stands between the braces, or empty.
    pub fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        if labels.is_empty() {
            self.line(format_args!("{name} {value}"));
        } else {
            self.line(format_args!("{name}{{{labels}}} {value}"));
        }
    }

    /// A counter with one sample.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, "counter", help);
        self.sample(name, "", value);
    }

    /// A gauge with one sample.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help);
        self.sample(name, "", value);
    }

    /// The samples of one histogram; `buckets` are cumulative counts with their upper bounds in seconds.
    pub fn histogram(
        &mut self,
        name: &str,
        labels: &str,
        buckets: impl IntoIterator<Item = (f64, u64)>,
        count: u64,
        sum_seconds: f64,
    ) {
        let comma = if labels.is_empty() { "" } else { "," };
        for (bound, below) in buckets {
            self.line(format_args!("{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {below}"));
        }
        self.line(format_args!("{name}_bucket{{{labels}{comma}le=\"+Inf\"}} {count}"));
        self.sample(&format!("{name}_sum"), labels, sum_seconds);
        self.sample(&format!("{name}_count"), labels, count);
    }

    /// The page.
    pub fn finish(self) -> String {
        self.out
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.out, "{line}").expect("a String takes everything");
    }
}

/// Quotes and escapes a label's value.
pub fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_written_as_prometheus_reads_them() {
        let mut text = Text::default();
        text.counter("a_total", "How many.", 3);
        text.family("b", "histogram", "How long.");
        text.histogram("b", "x=\"y\"", [(0.001, 1), (0.002, 2)], 3, 0.5);
        assert_eq!(
            text.finish(),
            "# HELP a_total How many.\n# TYPE a_total counter\na_total 3\n\
             # HELP b How long.\n# TYPE b histogram\n\
             b_bucket{x=\"y\",le=\"0.001\"} 1\nb_bucket{x=\"y\",le=\"0.002\"} 2\n\
             b_bucket{x=\"y\",le=\"+Inf\"} 3\nb_sum{x=\"y\"} 0.5\nb_count{x=\"y\"} 3\n"
        );
    }
}
