//! The access log: one JSON object a line. Workers append to a [`LogQueue`], so a slow or hung output costs lines, never requests.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::{HeaderMap, header};
use os::{LogOutput, LogQueue};
use serde::Serialize;

use crate::message::credentials;

/// Of one header, so that a client cannot fill the log faster than others.
const VALUE_BYTES_MAX: usize = 512;
const FLUSH_EVERY: Duration = Duration::from_millis(100);

/// Where the access log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessLogTarget {
    /// Standard output.
    Stdout,
    /// A file, which is appended to.
    File(PathBuf),
}

pub(crate) struct AccessLog(LogQueue);

/// One request, or one TCP connection.
#[derive(Serialize)]
pub(crate) struct Entry<'a> {
    #[serde(flatten)]
    pub(crate) http: Option<HttpEntry<'a>>,
    pub(crate) client: IpAddr,
    pub(crate) route: Option<&'a str>,
    pub(crate) backend: Option<&'a str>,
    pub(crate) attempts: u32,
    /// Of the response's body.
    pub(crate) bytes: u64,
    pub(crate) duration_us: u128,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<&'a str>,
}

#[derive(Serialize)]
pub(crate) struct HttpEntry<'a> {
    pub(crate) request_id: &'a str,
    pub(crate) traceparent: &'a str,
    pub(crate) method: &'a str,
    pub(crate) host: &'a str,
    /// Without the query, which often holds secrets.
    pub(crate) path: &'a str,
    pub(crate) status: u16,
    #[serde(flatten)]
    pub(crate) caller: &'a Caller,
}

/// What a request says of who sent it.
#[derive(Serialize)]
pub(crate) struct Caller {
    /// The name that it offers for Basic authentication, whether or not the password is right.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_agent: Option<String>,
    /// Without the query, like the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    referrer: Option<String>,
}

impl Caller {
    pub(crate) fn of(headers: &HeaderMap) -> Caller {
        let text =
            |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(VALUE_BYTES_MAX)]).into_owned();
        let referrer =
            headers.get(header::REFERER).and_then(|url| url.as_bytes().split(|byte| *byte == b'?').next());
        Caller {
            user: credentials(headers).map(|(user, _)| text(&user)),
            user_agent: headers.get(header::USER_AGENT).map(|agent| text(agent.as_bytes())),
            referrer: referrer.map(text),
        }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    #[serde(flatten)]
    entry: &'a Entry<'a>,
}

impl AccessLogTarget {
    /// `-` is standard output, and anything else a file.
    pub fn new(path: PathBuf) -> AccessLogTarget {
        if path.as_os_str() == "-" { AccessLogTarget::Stdout } else { AccessLogTarget::File(path) }
    }
}

impl AccessLog {
    /// Opens the log, and starts the thread that writes it until the log is dropped.
    pub(crate) fn open(target: &AccessLogTarget) -> io::Result<Arc<AccessLog>> {
        let output = match target {
            AccessLogTarget::Stdout => LogOutput::Stdout,
            AccessLogTarget::File(path) => LogOutput::File(path.clone()),
        };
        Ok(Arc::new(AccessLog(LogQueue::open(output, FLUSH_EVERY)?)))
    }

    pub(crate) fn write(&self, entry: &Entry<'_>) {
        let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
        let mut line = Vec::with_capacity(512);
        serde_json::to_writer(&mut line, &Line { time, entry }).expect("an entry has only text keys");
        line.push(b'\n');
        self.0.push(&line);
    }

    pub(crate) fn dropped_lines(&self) -> u64 {
        self.0.status().dropped_lines
    }

    /// Waits a short time for the last lines.
    pub(crate) async fn flush(self: Arc<Self>) {
        if !matches!(serving::spawn_blocking(move || self.0.flush()).await, Ok(true)) {
            tracing::warn!("the access log is blocked: its last lines are lost");
        }
    }
}
