//! Uploads in parts.

use std::collections::BTreeMap;

use crate::SHA256_HEADER;
use crate::http::{Refusal, Request, Response};

pub(crate) const COMPLETED: &str =
    "<CompleteMultipartUploadResult><ETag>e</ETag></CompleteMultipartUploadResult>";
/// Of every part but the last.
pub(crate) const PART_BYTES_MIN: usize = 5 << 20;
const PARTS_MAX: u32 = 10_000;

#[derive(Default)]
pub(crate) struct Uploads {
    /// By their ids.
    open: BTreeMap<String, Upload>,
    begun: u64,
}

struct Upload {
    /// Whether it has announced a SHA-256 for each part.
    has_sha256: bool,
    /// By their numbers.
    parts: BTreeMap<u32, Part>,
}

struct Part {
    data: Vec<u8>,
    sha256: Option<String>,
}

impl Uploads {
    pub(crate) fn begin(&mut self, request: &Request) -> Response {
        self.begun += 1;
        let id = self.begun.to_string();
        let has_sha256 = request.header("x-amz-checksum-algorithm") == Some("SHA256");
        self.open.insert(id.clone(), Upload { has_sha256, parts: BTreeMap::new() });
        Response::ok(format!(
            "<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
        ))
    }

    pub(crate) fn add_part(&mut self, id: &str, request: &Request) -> Result<Response, Refusal> {
        let upload = self.open.get_mut(id).ok_or_else(no_such_upload)?;
        let number = request.query.get("partNumber").and_then(|number| number.parse().ok());
        let Some(number @ 1..=PARTS_MAX) = number else {
            return Err(Refusal::violation(400, "InvalidArgument", "the part's number is out of range"));
        };
        let sha256 = request.header(SHA256_HEADER).map(str::to_owned);
        if sha256.is_some() != upload.has_sha256 {
            return Err(Refusal::violation(
                400,
                "InvalidRequest",
                "the upload has announced another checksum",
            ));
        }
        let headers = sha256.as_ref().map(|sum| format!("{SHA256_HEADER}: {sum}\r\n")).unwrap_or_default();
        upload.parts.insert(number, Part { data: request.body.clone(), sha256 });
        Ok(Response { headers, ..Response::ok("") })
    }

    pub(crate) fn abort(&mut self, id: &str) -> Result<(), Refusal> {
        self.open.remove(id).map(drop).ok_or_else(no_such_upload)
    }

    /// Joins the parts that the request lists.
    pub(crate) fn complete(&mut self, id: &str, request: &Request) -> Result<Vec<u8>, Refusal> {
        let upload = self.open.get(id).ok_or_else(no_such_upload)?;
        let invalid = |code, message: &str| Refusal::violation(400, code, message);
        let body = String::from_utf8_lossy(&request.body);
        let listed = Vec::from_iter(body.split("<Part>").skip(1));
        let (mut data, mut previous) = (Vec::new(), 0);
        for (position, row) in listed.iter().enumerate() {
            let number = element(row, "PartNumber").and_then(|number| number.parse().ok()).unwrap_or(0);
            let part =
                upload.parts.get(&number).ok_or_else(|| invalid("InvalidPart", "a part is unknown"))?;
            if number <= previous {
                return Err(invalid("InvalidPartOrder", "the parts do not ascend"));
            }
            if element(row, "ChecksumSHA256") != part.sha256.as_deref() {
                return Err(invalid("InvalidPart", "a part is listed without its checksum"));
            }
            if part.data.len() < PART_BYTES_MIN && position + 1 < listed.len() {
                return Err(invalid("EntityTooSmall", "a part other than the last is below 5 MiB"));
            }
            data.extend_from_slice(&part.data);
            previous = number;
        }
        self.open.remove(id);
        Ok(data)
    }
}

/// A client that repeats the last request of an upload gets this too.
fn no_such_upload() -> Refusal {
    Refusal::ordinary(404, "NoSuchUpload")
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
