//! A member's `/metrics`, as far as it is read here.

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;

use super::connect::Client;

/// The text of one page.
#[derive(Default)]
pub struct Page(pub String);

impl Page {
    /// The page of the first endpoint that has one. It comes over the client's own connection, so it needs no other port or certificate.
    pub async fn fetch(client: &Client) -> Option<Page> {
        let response = client.api_stream(Method::GET, "/metrics", Bytes::new()).await.ok()?;
        let text = response.into_body().collect().await.ok()?.to_bytes();
        Some(Page(String::from_utf8_lossy(&text).into_owned()))
    }

    /// The samples of a family: what stands between the braces, and the value.
    pub fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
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
    pub fn value(&self, name: &str) -> Option<f64> {
        self.samples(name).next().map(|(_, value)| value)
    }

    /// The value of the series that has exactly these `labels`.
    pub fn value_with(&self, name: &str, labels: &str) -> Option<f64> {
        self.samples(name).find(|(found, _)| *found == labels).map(|(_, value)| value)
    }

    /// What 99 of 100 durations were at most, of the series that is worst by that; `None` if there were none.
    pub fn slowest(&self, histogram: &str) -> Option<f64> {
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
pub fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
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
