//! An S3 bucket in memory, with an expiry rule, a lock and one valid key. It has no multipart uploads, and checks no signature.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use types::sync::lock;

/// Starts the path of every object.
const PATH: &str = "/b/";

#[derive(Default)]
pub struct Bucket {
    pub key_id: String,
    pub expires_after: Option<Duration>,
    /// Whether it refuses to overwrite and to delete.
    pub is_locked: bool,
    /// The names of the objects that the rule has removed.
    pub expired: Vec<String>,
    objects: BTreeMap<String, Object>,
}

struct Object {
    data: Vec<u8>,
    written: SystemTime,
}

struct Request {
    method: String,
    target: String,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

#[derive(Default)]
struct Response {
    status: u16,
    /// Whole lines.
    headers: String,
    body: Vec<u8>,
}

/// Returns only if the listener fails.
pub fn serve(address: &str, bucket: &Arc<Mutex<Bucket>>) -> io::Result<()> {
    for stream in TcpListener::bind(address)?.incoming() {
        let (stream, bucket) = (stream?, bucket.clone());
        std::thread::spawn(move || converse(stream, &bucket));
    }
    Ok(())
}

fn converse(stream: TcpStream, bucket: &Mutex<Bucket>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    while let Some(request) = Request::read(&mut stream) {
        let is_head = request.method == "HEAD";
        let Response { status, headers, body } = lock(bucket).answer(request);
        let head =
            format!("HTTP/1.1 {status} -\r\netag: e\r\ncontent-length: {}\r\n{headers}\r\n", body.len());
        stream.get_mut().write_all(&[head.as_bytes(), if is_head { &[] } else { &body }].concat())?;
    }
    Ok(())
}

impl Request {
    /// `None` if the client has left.
    fn read(stream: &mut BufReader<TcpStream>) -> Option<Request> {
        let head: Vec<_> = stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let mut words = head.first()?.split(' ').map(str::to_owned);
        let fields = head.iter().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> =
            fields.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(Ok(0), |it| it.parse()).ok()?];
        stream.read_exact(&mut body).ok()?;
        Some(Request { method: words.next()?, target: words.next()?, headers, body })
    }
}

impl Response {
    fn empty(status: u16) -> Response {
        Response { status, ..Response::default() }
    }
}

impl Bucket {
    fn answer(&mut self, Request { method, target, headers, body }: Request) -> Response {
        self.expire();
        if !headers
            .get("authorization")
            .is_some_and(|it| it.contains(&format!("Credential={}/", self.key_id)))
        {
            return Response::empty(403);
        }
        if let Some((_, query)) = target.split_once('?') {
            return if method == "GET" { self.list(query) } else { Response::empty(400) };
        }
        let name = target.trim_start_matches(PATH);
        match (&*method, self.objects.get(name)) {
            ("PUT" | "DELETE", Some(_)) if self.is_locked => return Response::empty(403),
            ("PUT", _) => {
                self.objects.insert(name.to_owned(), Object { data: body, written: SystemTime::now() })
            }
            ("DELETE", _) => self.objects.remove(name),
            (_, Some(object)) => return object.read(headers.get("range")),
            (_, None) => return Response::empty(404),
        };
        Response::empty(200)
    }

    fn expire(&mut self) {
        let Some(age_max) = self.expires_after else { return };
        self.objects.retain(|name, object| {
            let is_kept = object.written.elapsed().unwrap_or_default() <= age_max;
            self.expired.extend((!is_kept).then(|| name.clone()));
            is_kept
        });
    }

    fn list(&self, query: &str) -> Response {
        let query: BTreeMap<_, _> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let prefix = query.get("prefix").map_or("", String::as_str);
        let row = |(name, Object { data, written }): (&String, &Object)| {
            Some(
                match name.strip_prefix(prefix)?.split_once('/').filter(|_| query.contains_key("delimiter")) {
                    Some((first, _)) => {
                        format!("<CommonPrefixes><Prefix>{prefix}{first}/</Prefix></CommonPrefixes>")
                    }
                    None => format!(
                        "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>{}</LastModified></Contents>",
                        data.len(),
                        humantime::format_rfc3339_seconds(*written)
                    ),
                },
            )
        };
        let rows = String::from_iter(self.objects.iter().filter_map(row).collect::<BTreeSet<_>>());
        Response {
            body: format!("<ListBucketResult>{rows}</ListBucketResult>").into(),
            ..Response::empty(200)
        }
    }
}

impl Object {
    fn read(&self, range: Option<&String>) -> Response {
        let bounds = range.and_then(|range| {
            let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
            first.parse::<usize>().ok().zip(last.parse::<usize>().ok())
        });
        let size = self.data.len();
        match bounds {
            None => Response { body: self.data.clone(), ..Response::empty(200) },
            Some((first, _)) if first >= size => Response::empty(416),
            Some((first, last)) => {
                let last = last.min(size - 1);
                let headers = format!("content-range: bytes {first}-{last}/{size}\r\n");
                Response { status: 206, headers, body: self.data[first..=last].to_vec() }
            }
        }
    }
}
