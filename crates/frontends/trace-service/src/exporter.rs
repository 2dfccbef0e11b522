//! Sends our spans to a collector, by OTLP over HTTP. A collector that is slow or gone costs spans, never requests.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use secret::Secret;
use service_kit::{Host, OutboundError};
use trace_spans::Recorder;

use crate::cluster::own_name;
use crate::otlp;
use crate::receiver::{HTTP_PATH, PROTOBUF};
use crate::stats::Stats;

const BATCH_SPANS_MAX: usize = 512;
const IDLE_PAUSE: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pause doubles from the first, unless the collector asks for a longer one.
const RETRIES: u32 = 4;
const RETRY_PAUSE_FIRST: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Where spans are posted, and with which headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportUrl {
    uri: Secret<Uri>,
    headers: HeaderMap,
}

impl ExportUrl {
    fn new(uri: Uri) -> ExportUrl {
        ExportUrl { uri: uri.into(), headers: HeaderMap::new() }
    }

    /// Adds a header for each line of the form `Name: value`. Empty lines and `#` comments are skipped.
    ///
    /// # Errors
    /// The number of a line of another form. The line may be secret, so it is not quoted.
    pub fn add_headers(&mut self, text: &str) -> Result<(), usize> {
        let parse = |line: &str| -> Option<(HeaderName, HeaderValue)> {
            let (name, value) = line.split_once(':')?;
            Some((name.trim().parse().ok()?, value.trim().parse().ok()?))
        };
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1_usize..);
        for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
            let (name, mut value) = parse(line).ok_or(number)?;
            value.set_sensitive(true);
            self.headers.try_append(name, value).map_err(|_| number)?;
        }
        Ok(())
    }
}

impl FromStr for ExportUrl {
    type Err = &'static str;

    /// A URL without a path gets OTLP's.
    fn from_str(text: &str) -> Result<ExportUrl, &'static str> {
        const EXPECTED: &str = "expected the http:// or https:// URL of an OTLP/HTTP receiver";
        let uri: Uri = text.parse().map_err(|_| EXPECTED)?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(EXPECTED);
        };
        if uri.path() != "/" || uri.query().is_some() {
            return Ok(ExportUrl::new(uri));
        }
        format!("{scheme}://{authority}{HTTP_PATH}").parse().map(ExportUrl::new).map_err(|_| EXPECTED)
    }
}

struct Failure {
    why: String,
    /// The least pause before another try; `None` if OTLP forbids one.
    retry_after: Option<Duration>,
}

#[derive(Clone)]
pub(crate) struct Exporter {
    pub(crate) host: Host,
    pub(crate) url: ExportUrl,
    pub(crate) recorder: &'static Recorder,
    pub(crate) stats: Arc<Stats>,
}

impl Exporter {
    pub(crate) async fn run(self) {
        let mut is_failing = false;
        loop {
            let spans = self.recorder.take_exports(BATCH_SPANS_MAX);
            let count = spans.len();
            if count > 0 {
                let result = self.deliver(otlp::encode(spans, &own_name(&self.host)).into()).await;
                match &result {
                    Ok(()) if is_failing => tracing::info!("spans are exported again"),
                    Err(why) if !is_failing => {
                        tracing::warn!("cannot export spans, so they are dropped: {why}")
                    }
                    _ => {}
                }
                is_failing = result.is_err();
                let counter = if is_failing { &self.recorder.export_dropped } else { &self.stats.exported };
                counter.add(count as u64);
            }
            if count < BATCH_SPANS_MAX {
                tokio::time::sleep(IDLE_PAUSE).await;
            }
        }
    }

    async fn deliver(&self, body: Bytes) -> Result<(), String> {
        let mut retries = 0;
        loop {
            let Err(Failure { why, retry_after }) = self.post(body.clone()).await else { return Ok(()) };
            let Some(asked) = retry_after.filter(|_| retries < RETRIES) else { return Err(why) };
            tokio::time::sleep((RETRY_PAUSE_FIRST * (1 << retries)).max(asked).min(RETRY_PAUSE_MAX)).await;
            retries += 1;
        }
    }

    async fn post(&self, body: Bytes) -> Result<(), Failure> {
        let request = Request::post(self.url.uri.expose()).header(header::CONTENT_TYPE, PROTOBUF);
        let mut request = request.body(body).expect("a parsed URL and a constant header");
        request.headers_mut().extend(self.url.headers.clone());
        let response = self.host.outbound().http(request, TIMEOUT).await.map_err(|error| {
            let is_final = matches!(error, OutboundError::NotAllowed(_));
            Failure { why: error.to_string(), retry_after: (!is_final).then_some(Duration::ZERO) }
        })?;
        if response.status().is_success() {
            return Ok(());
        }
        let asked = service_kit::retry_after(response.headers()).unwrap_or_default();
        Err(Failure {
            why: format!("the collector answered {}", response.status()),
            retry_after: matches!(response.status().as_u16(), 429 | 502..=504).then_some(asked),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_by_line_and_never_printed() {
        let mut url: ExportUrl = "http://collector".parse().unwrap();
        url.add_headers("\u{feff}# team\r\nAuthorization:  Basic se:cret= \r\n\r\nX-Org : 7").unwrap();
        assert_eq!([&url.headers["authorization"], &url.headers["x-org"]], ["Basic se:cret=", "7"]);
        assert!(!format!("{url:?}").contains("cret"));
        assert_eq!(url.add_headers("a: b\napi-key=secret"), Err(2));
    }

    #[test]
    fn a_url_without_a_path_gets_the_standard_one() {
        let url = |text: &str| text.parse::<ExportUrl>().map(|url| url.uri.expose().to_string());
        assert_eq!(url("http://collector:4318").unwrap(), "http://collector:4318/v1/traces");
        assert_eq!(url("https://collector/otlp/v1/traces").unwrap(), "https://collector/otlp/v1/traces");
        assert!(url("collector:4317").is_err() && url("grpc://collector:4317").is_err());
    }
}
