//! Reads this member's own `/metrics`, so that the dashboard and Prometheus show the same figures.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A page in Prometheus' text format, by the names of its samples.
pub(super) struct Exposition<'a>(BTreeMap<&'a str, Vec<Sample<'a>>>);

#[derive(Clone, Copy)]
pub(super) struct Sample<'a> {
    /// What stands between the braces.
    pub(super) labels: &'a str,
    pub(super) value: f64,
}

/// Counts of durations. Those of several members can be added, unlike their quantiles.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Histogram {
    /// The buckets' upper bounds in seconds, ascending.
    bounds: Vec<f64>,
    /// Each bucket's own count, and then that of longer durations.
    counts: Vec<f64>,
}

impl<'a> Exposition<'a> {
    pub(super) fn parse(text: &'a str) -> Exposition<'a> {
        let mut samples: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, sample) in text.lines().filter(|line| !line.starts_with('#')).filter_map(parse_line) {
            samples.entry(name).or_default().push(sample);
        }
        Exposition(samples)
    }

    pub(super) fn samples(&self, name: &str) -> &[Sample<'a>] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// The sum over all labels; `None` if there is no such sample.
    pub(super) fn total(&self, name: &str) -> Option<f64> {
        self.samples(name).iter().map(|sample| sample.value).reduce(|sum, value| sum + value)
    }
}

fn parse_line(line: &str) -> Option<(&str, Sample<'_>)> {
    let (series, value) = line.rsplit_once(' ')?;
    let (name, labels) = match series.split_once('{') {
        Some((name, rest)) => (name, rest.strip_suffix('}')?),
        None => (series, ""),
    };
    Some((name, Sample { labels, value: value.parse().ok().filter(|value: &f64| value.is_finite())? }))
}

impl<'a> Sample<'a> {
    /// The value of a label, or nothing. Only for series whose labels hold no comma or quote, such as the names of keyspaces and routes.
    pub(super) fn label(&self, name: &str) -> &'a str {
        let mut pairs = self.labels.split(',').filter_map(|pair| pair.split_once('='));
        pairs.find(|(found, _)| *found == name).map_or("", |(_, value)| value.trim_matches('"'))
    }
}

impl Histogram {
    /// Adds up the `_bucket` samples of series that have the same bounds. `None` if there are none.
    pub(super) fn of<'a>(buckets: impl IntoIterator<Item = &'a Sample<'a>>) -> Option<Histogram> {
        let mut cumulative: Vec<(f64, f64)> = Vec::new();
        for bucket in buckets {
            let bound: f64 = bucket.label("le").parse().ok()?;
            match cumulative.iter_mut().find(|(known, _)| *known == bound) {
                Some((_, count)) => *count += bucket.value,
                None => cumulative.push((bound, bucket.value)),
            }
        }
        let (mut histogram, mut below) = (Histogram::default(), 0.0);
        for (bound, count) in cumulative {
            histogram.bounds.extend(bound.is_finite().then_some(bound));
            histogram.counts.push(count - below);
            below = count;
        }
        (!histogram.counts.is_empty()).then_some(histogram)
    }

    pub(super) fn count(&self) -> f64 {
        self.counts.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"# HELP took_bucket not a sample 1
took_bucket{method="Put",le="0.1"} 2
took_bucket{method="Put",le="0.2"} 5
took_bucket{method="Put",le="+Inf"} 6
took_bucket{method="Txn",le="0.1"} 10
took_bucket{method="Txn",le="0.2"} 10
took_bucket{method="Txn",le="+Inf"} 10
open{participant="keyspace a"} 2
open{participant="keyspace b"} 3
open_max 9
"#;

    #[test]
    fn a_total_covers_all_labels_of_one_name() {
        let page = Exposition::parse(PAGE);
        assert_eq!(
            (page.total("open"), page.total("open_max"), page.total("op")),
            (Some(5.0), Some(9.0), None)
        );
    }

    #[test]
    fn series_merge_into_one_histogram_of_own_counts() {
        let page = Exposition::parse(PAGE);
        let merged = Histogram::of(page.samples("took_bucket")).unwrap();
        assert_eq!(merged, Histogram { bounds: vec![0.1, 0.2], counts: vec![12.0, 3.0, 1.0] });
        assert_eq!(Histogram::of(page.samples("absent_bucket")), None);
    }
}
