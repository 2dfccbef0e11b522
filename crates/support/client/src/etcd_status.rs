//! Examines a member of etcd, which has no typed status, by its `/metrics`.

use api_types::member_status::MemberStatus;
use bytes::Bytes;
use http::Method;

use crate::api::ApiFailure;
use crate::connect::Client;

/// The page comes over the client's own connection, so it needs no other port or certificate.
pub(crate) async fn fetch(client: &Client) -> Result<MemberStatus, ApiFailure> {
    Ok(status_of(&client.api_bytes(Method::GET, "/metrics", Bytes::new()).await?))
}

/// As much of a status as a page of metrics tells.
fn status_of(metrics: &[u8]) -> MemberStatus {
    let page = Page(String::from_utf8_lossy(metrics).into_owned());
    let count = |name| page.value(name).unwrap_or(0.0) as u64;
    MemberStatus {
        log_sync_p99_seconds: page.slowest("etcd_disk_wal_fsync_duration_seconds"),
        round_trip_p99_seconds: page.slowest("etcd_network_peer_round_trip_time_seconds"),
        files_open: count("os_fd_used"),
        files_max: count("os_fd_limit"),
        has_no_vote: count("etcd_server_is_learner") == 1,
        ..MemberStatus::default()
    }
}

/// The text of one page.
struct Page(String);

impl Page {
    /// The samples of a family: what stands between the braces, and the value.
    fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            let (labels, value) = match rest.strip_prefix('{') {
                Some(rest) => rest.rsplit_once("} ")?,
                None => ("", rest.strip_prefix(' ')?),
            };
            Some((labels, value.parse().ok()?))
        })
    }

    /// The value of a metric, the first if there are several.
    fn value(&self, name: &str) -> Option<f64> {
        self.samples(name).next().map(|(_, value)| value)
    }

    /// What 99 of 100 durations were at most, of the series that is worst by that; `None` if there were none.
    fn slowest(&self, histogram: &str) -> Option<f64> {
        let name = format!("{histogram}_bucket");
        let mut worst: Option<f64> = None;
        // Buckets of one series stand together, ascending, and end with all there were.
        let mut series: Vec<(f64, f64)> = Vec::new();
        for (labels, count) in self.samples(&name) {
            let bound = label(labels, "le").and_then(|bound| bound.parse().ok())?;
            series.push((bound, count));
            if bound == f64::INFINITY {
                let bound = series.iter().find(|(_, below)| *below >= count * 0.99).map(|(bound, _)| *bound);
                worst = worst.into_iter().chain(bound.filter(|_| count > 0.0)).reduce(f64::max);
                series.clear();
            }
        }
        worst
    }
}

/// The value of a label.
fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = labels.split_once(&format!("{name}=\""))?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "\
# TYPE rtt histogram
rtt_bucket{To=\"a\",le=\"0.1\"} 98
rtt_bucket{To=\"a\",le=\"0.2\"} 100
rtt_bucket{To=\"a\",le=\"+Inf\"} 100
rtt_bucket{To=\"b\",le=\"0.1\"} 1000
rtt_bucket{To=\"b\",le=\"0.2\"} 1000
rtt_bucket{To=\"b\",le=\"+Inf\"} 1001
rtt_count{To=\"b\"} 1001
files 3
files_max 5
";

    #[test]
    fn names_are_read_whole() {
        let page = Page(PAGE.to_owned());
        assert_eq!(
            (page.value("files"), page.value("files_max"), page.value("fil")),
            (Some(3.0), Some(5.0), None)
        );
        assert_eq!(label("To=\"a\",le=\"0.1\"", "le"), Some("0.1"));
    }

    #[test]
    fn the_worst_series_counts_by_ninety_nine_of_a_hundred() {
        assert_eq!(Page(PAGE.to_owned()).slowest("rtt"), Some(0.2));
        assert_eq!(Page("rtt_bucket{le=\"+Inf\"} 0\n".to_owned()).slowest("rtt"), None);
    }
}
