//! An S3 bucket in memory that verifies signatures and checksums, and refuses what Amazon S3 refuses.
//!
//! | refusal | when |
//! |---|---|
//! | `InvalidAccessKeyId`, `SignatureDoesNotMatch` | The request is not signed with the bucket's one key, by Signature Version 4 |
//! | `AccessDenied` | `Host`, `Content-MD5` or an `x-amz-` header is not signed |
//! | `MissingContentLength` | An upload does not state its length |
//! | `XAmzContentSHA256Mismatch`, `BadDigest` | The body differs from its signed hash, or from its checksum |
//! | `InvalidRequest` | An upload has no checksum, which Object Lock requires; or a part lacks the one that its upload has announced |
//! | `EntityTooSmall` | A part other than the last is below 5 MiB |
//! | `InvalidPart`, `InvalidPartOrder`, `NoSuchUpload`, `InvalidArgument` | A part or its upload is unknown, out of order, or numbered above 10,000 |
//!
//! A listing has at most 1,000 rows for each request. The bucket can also expire old objects, and be locked.
//!
//! Not here: versions, conditional requests, and the limit for the difference between the clocks.

mod http;
mod multipart;
mod signature;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, BufReader};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};
use types::sync::lock;

use crate::http::{Refusal, Request, Response};
use crate::multipart::Uploads;

const MD5_HEADER: &str = "content-md5";
const SHA256_HEADER: &str = "x-amz-checksum-sha256";
const LISTING_ROWS_MAX: usize = 1000;

/// The objects, and the rules that a test can change.
#[derive(Default)]
pub struct Bucket {
    /// The id of the only valid key.
    pub key_id: String,
    /// A lifecycle rule removes the objects that are older.
    pub expires_after: Option<Duration>,
    /// Whether it refuses to overwrite and to delete.
    pub is_locked: bool,
    /// Whether it takes only `Content-MD5` as a checksum, as some other stores do.
    pub lacks_sha256: bool,
    /// The names of the objects that the rule has removed.
    pub expired: Vec<String>,
    /// The refusals that a correct client never gets, each with its request.
    pub violations: Vec<String>,
    secret: String,
    objects: BTreeMap<String, Object>,
    uploads: Uploads,
}

struct Object {
    data: Vec<u8>,
    written: SystemTime,
}

/// Gives each connection a thread.
///
/// # Errors
/// The listener has failed. It does not return otherwise.
pub fn serve(listener: &TcpListener, bucket: &Arc<Mutex<Bucket>>) -> io::Result<()> {
    loop {
        let (stream, bucket) = (listener.accept()?.0, bucket.clone());
        std::thread::spawn(move || converse(stream, &bucket));
    }
}

fn converse(stream: TcpStream, bucket: &Mutex<Bucket>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    while let Some(request) = Request::read(&mut stream) {
        let response = lock(bucket).answer(&request);
        response.write(stream.get_mut(), request.method == "HEAD")?;
    }
    Ok(())
}

impl Bucket {
    /// An empty bucket, which answers to any name.
    pub fn with_key(id: &str, secret: &str) -> Bucket {
        Bucket { key_id: id.to_owned(), secret: secret.to_owned(), ..Bucket::default() }
    }

    fn answer(&mut self, request: &Request) -> Response {
        self.expire();
        self.admit(request).and_then(|()| self.execute(request)).unwrap_or_else(|refusal| {
            if refusal.is_violation {
                self.violations.push(format!("{} {}: {refusal}", request.method, request.path));
            }
            refusal.into()
        })
    }

    fn admit(&self, request: &Request) -> Result<(), Refusal> {
        signature::verify(request, &self.key_id, &self.secret)?;
        if self.lacks_sha256 && request.headers.keys().any(|name| name.starts_with("x-amz-checksum-")) {
            return Err(Refusal::violation(501, "NotImplemented", "this store takes only Content-MD5"));
        }
        if request.method != "PUT" {
            return Ok(());
        }
        if request.header("content-length").is_none() {
            return Err(Refusal::violation(411, "MissingContentLength", "an upload must state its length"));
        }
        check_checksums(request)
    }

    fn execute(&mut self, request: &Request) -> Result<Response, Refusal> {
        let path = percent_encoding::percent_decode_str(&request.path).decode_utf8_lossy();
        let name = path.splitn(3, '/').nth(2).unwrap_or_default();
        let upload = request.query.get("uploadId");
        match (&*request.method, upload) {
            ("GET", None) if name.is_empty() => return Ok(self.list(&request.query)),
            ("GET" | "HEAD", None) => {
                let object = self.objects.get(name).ok_or(Refusal::ordinary(404, "NoSuchKey"))?;
                return object.read(request.header("range"));
            }
            ("PUT", None) => self.store(name, request.body.clone())?,
            ("DELETE", None) => {
                self.check_unlocked(name)?;
                self.objects.remove(name);
            }
            ("POST", None) if request.query.contains_key("uploads") => {
                return Ok(self.uploads.begin(request));
            }
            ("PUT", Some(id)) => return self.uploads.add_part(id, request),
            ("DELETE", Some(id)) => self.uploads.abort(id)?,
            ("POST", Some(id)) => {
                let data = self.uploads.complete(id, request)?;
                self.store(name, data)?;
                return Ok(Response::ok(multipart::COMPLETED));
            }
            _ => return Err(Refusal::violation(501, "NotImplemented", "the model lacks this request")),
        }
        Ok(Response::ok(""))
    }

    fn store(&mut self, name: &str, data: Vec<u8>) -> Result<(), Refusal> {
        self.check_unlocked(name)?;
        self.objects.insert(name.to_owned(), Object { data, written: SystemTime::now() });
        Ok(())
    }

    fn check_unlocked(&self, name: &str) -> Result<(), Refusal> {
        if self.is_locked && self.objects.contains_key(name) {
            return Err(Refusal::ordinary(403, "AccessDenied"));
        }
        Ok(())
    }

    fn expire(&mut self) {
        let Some(age_max) = self.expires_after else { return };
        self.objects.retain(|name, object| {
            let is_kept = object.written.elapsed().unwrap_or_default() <= age_max;
            self.expired.extend((!is_kept).then(|| name.clone()));
            is_kept
        });
    }

    /// The token for the next page is the name of this page's last row.
    fn list(&self, query: &BTreeMap<String, String>) -> Response {
        let [prefix, after] =
            ["prefix", "continuation-token"].map(|name| query.get(name).map_or("", String::as_str));
        let mut rows = BTreeMap::new();
        for (name, Object { data, written }) in &self.objects {
            let Some(rest) = name.strip_prefix(prefix) else { continue };
            match rest.split_once('/') {
                Some((first, _)) if query.contains_key("delimiter") => {
                    let name = format!("{prefix}{first}/");
                    let row = format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>");
                    rows.insert(name, row)
                }
                _ => {
                    let (size, time) = (data.len(), humantime::format_rfc3339_seconds(*written));
                    let row = format!(
                        "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>"
                    );
                    rows.insert(name.clone(), row)
                }
            };
        }
        let rows = Vec::from_iter(rows.into_iter().filter(|(name, _)| name.as_str() > after));
        let mut page = String::from_iter(rows.iter().take(LISTING_ROWS_MAX).map(|(_, row)| row.as_str()));
        if rows.len() > LISTING_ROWS_MAX {
            let (last, _) = &rows[LISTING_ROWS_MAX - 1];
            page += "<IsTruncated>true</IsTruncated>";
            page += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        Response::ok(format!("<ListBucketResult>{page}</ListBucketResult>"))
    }
}

fn check_checksums(request: &Request) -> Result<(), Refusal> {
    let (md5, sha256) = (request.header(MD5_HEADER), request.header(SHA256_HEADER));
    if md5.is_none() && sha256.is_none() {
        return Err(Refusal::violation(400, "InvalidRequest", "Object Lock requires a checksum"));
    }
    if md5.is_some_and(|given| given != BASE64_STANDARD.encode(Md5::digest(&request.body)))
        || sha256.is_some_and(|given| given != BASE64_STANDARD.encode(digest(&SHA256, &request.body)))
    {
        return Err(Refusal::violation(400, "BadDigest", "the body differs from its checksum"));
    }
    Ok(())
}

impl Object {
    fn read(&self, range: Option<&str>) -> Result<Response, Refusal> {
        let bounds = range.and_then(|range| {
            let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
            first.parse::<usize>().ok().zip(last.parse::<usize>().ok())
        });
        let size = self.data.len();
        match bounds {
            None => Ok(Response::ok(self.data.clone())),
            Some((first, _)) if first >= size => Err(Refusal::ordinary(416, "InvalidRange")),
            Some((first, last)) => {
                let last = last.min(size - 1);
                let headers = format!("content-range: bytes {first}-{last}/{size}\r\n");
                Ok(Response { status: 206, headers, body: self.data[first..=last].to_vec() })
            }
        }
    }
}
