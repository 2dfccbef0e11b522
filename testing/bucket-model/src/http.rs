//! As much of HTTP/1.1 as an S3 client needs, on blocking sockets.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead, Write};

#[derive(Default)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// Still percent-encoded.
    pub(crate) path: String,
    pub(crate) query: BTreeMap<String, String>,
    /// By their names in lower case.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

pub(crate) struct Response {
    pub(crate) status: u16,
    /// Whole lines.
    pub(crate) headers: String,
    pub(crate) body: Vec<u8>,
}

/// One of S3's errors.
#[derive(Debug)]
pub(crate) struct Refusal {
    status: u16,
    pub(crate) code: &'static str,
    message: String,
    /// Whether the client has broken a rule of the protocol.
    pub(crate) is_violation: bool,
}

impl Request {
    /// `None` if the client has left.
    pub(crate) fn read(stream: &mut dyn BufRead) -> Option<Request> {
        let mut head = Vec::new();
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).ok()?;
            // A head that breaks off is no request: it would lack headers that were signed.
            match line.strip_suffix("\r\n")? {
                "" => break,
                line => head.push(line.to_owned()),
            }
        }
        let (first, fields) = head.split_first()?;
        let mut words = first.split(' ');
        let (method, target) = (words.next()?, words.next()?);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let fields = fields.iter().filter_map(|line| line.split_once(':'));
        let headers: BTreeMap<_, _> =
            fields.map(|(name, value)| (name.to_lowercase(), value.trim().to_owned())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(Ok(0), |it| it.parse()).ok()?];
        stream.read_exact(&mut body).ok()?;
        let query = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        Some(Request { method: method.to_owned(), path: path.to_owned(), query, headers, body })
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }
}

impl Response {
    pub(crate) fn ok(body: impl Into<Vec<u8>>) -> Response {
        Response { status: 200, headers: String::new(), body: body.into() }
    }

    pub(crate) fn write(&self, stream: &mut dyn Write, is_head: bool) -> io::Result<()> {
        let Response { status, headers, body } = self;
        let head =
            format!("HTTP/1.1 {status} -\r\netag: e\r\ncontent-length: {}\r\n{headers}\r\n", body.len());
        stream.write_all(&[head.as_bytes(), if is_head { &[] } else { body }].concat())
    }
}

impl Refusal {
    /// What a correct client can get too, as for a file that is gone.
    pub(crate) fn ordinary(status: u16, code: &'static str) -> Refusal {
        Refusal { status, code, message: String::new(), is_violation: false }
    }

    pub(crate) fn violation(status: u16, code: &'static str, message: impl Into<String>) -> Refusal {
        Refusal { status, code, message: message.into(), is_violation: true }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.status, self.code, self.message)
    }
}

impl From<Refusal> for Response {
    fn from(Refusal { status, code, message, .. }: Refusal) -> Response {
        let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        Response { status, ..Response::ok(body) }
    }
}
