//! The response from a file, with preconditions and ranges (RFC 9110 §13 and §14).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

use super::StaticFile;
use super::body::{Piece, Pieces};
use crate::memory::Pool;
use crate::message::{Refusal, Unmodified, elements};

/// A request for more gets the whole file.
const RANGES_MAX: usize = 64;
/// Room for what the gateway and a route's rules add.
const HEADERS_EXPECTED: usize = 12;

pub(crate) enum FileBody {
    Memory(Bytes),
    Pieces(Pieces),
}

/// `request` is `None` if its preconditions and ranges do not apply, as to an error page.
pub(crate) fn respond(
    file: Arc<StaticFile>,
    kind: HeaderValue,
    request: Option<&HeaderMap>,
    memory: &Arc<Pool>,
) -> Result<Response<FileBody>, Refusal> {
    let mut response = Response::new(FileBody::Memory(Bytes::new()));
    let mut headers = HeaderMap::with_capacity(HEADERS_EXPECTED);
    headers.insert(header::LAST_MODIFIED, file.last_modified.clone());
    headers.insert(header::ETAG, file.etag.clone());
    let mut ranges = None;
    if let Some(request) = request {
        if !passes_preconditions(&file, request) {
            return Err(Refusal::Status(StatusCode::PRECONDITION_FAILED));
        }
        if is_unmodified(&file, request) {
            (*response.status_mut(), *response.headers_mut()) = (StatusCode::NOT_MODIFIED, headers);
            response.extensions_mut().insert(Unmodified { kind: Some(kind), length: file.length });
            return Ok(response);
        }
        ranges = requested_ranges(&file, request);
    }
    let (status, kind, body) = match ranges.as_deref() {
        None => {
            headers.extend(request.map(|_| (header::ACCEPT_RANGES, HeaderValue::from_static("bytes"))));
            (StatusCode::OK, kind, body(&file, 0..file.length, memory))
        }
        Some([]) => {
            let mut refusal =
                Refusal::Status(StatusCode::RANGE_NOT_SATISFIABLE).response(false).map(FileBody::Memory);
            refusal.headers_mut().insert(header::CONTENT_RANGE, value(format!("bytes */{}", file.length)));
            return Ok(refusal);
        }
        Some([only]) => {
            headers.insert(header::CONTENT_RANGE, value(content_range(only, file.length)));
            (StatusCode::PARTIAL_CONTENT, kind, body(&file, only.clone(), memory))
        }
        Some(several) => {
            let boundary = format!("{:032x}", rand::random::<u128>());
            let body = multipart(file, several, kind.to_str().unwrap_or_default(), &boundary, memory);
            (StatusCode::PARTIAL_CONTENT, value(format!("multipart/byteranges; boundary={boundary}")), body)
        }
    };
    let length = match &body {
        FileBody::Memory(bytes) => bytes.len() as u64,
        FileBody::Pieces(pieces) => pieces.length(),
    };
    headers.insert(header::CONTENT_TYPE, kind);
    headers.insert(header::CONTENT_LENGTH, length.into());
    (*response.status_mut(), *response.headers_mut(), *response.body_mut()) = (status, headers, body);
    Ok(response)
}

fn body(file: &Arc<StaticFile>, range: Range<u64>, memory: &Arc<Pool>) -> FileBody {
    match file.in_memory() {
        Some(bytes) => FileBody::Memory(bytes.slice(range.start as usize..range.end as usize)),
        None => FileBody::Pieces(Pieces::new(file.clone(), [Piece::Range(range)].into(), memory.clone())),
    }
}

fn multipart(
    file: Arc<StaticFile>,
    ranges: &[Range<u64>],
    kind: &str,
    boundary: &str,
    memory: &Arc<Pool>,
) -> FileBody {
    let part = |range: &Range<u64>| {
        let extent = content_range(range, file.length);
        let head = format!("\r\n--{boundary}\r\nContent-Type: {kind}\r\nContent-Range: {extent}\r\n\r\n");
        [Piece::Text(head.into()), Piece::Range(range.clone())]
    };
    let pieces =
        ranges.iter().flat_map(part).chain([Piece::Text(format!("\r\n--{boundary}--\r\n").into())]).collect();
    FileBody::Pieces(Pieces::new(file, pieces, memory.clone()))
}

fn passes_preconditions(file: &StaticFile, request: &HeaderMap) -> bool {
    if request.contains_key(header::IF_MATCH) {
        return elements(request, header::IF_MATCH).any(|tag| tag == "*" || file.etag == tag);
    }
    date(request, header::IF_UNMODIFIED_SINCE).is_none_or(|since| file.modified <= since)
}

/// The date must be the file's own, as in nginx: a deployment that is rolled back brings older files.
fn is_unmodified(file: &StaticFile, request: &HeaderMap) -> bool {
    if request.contains_key(header::IF_NONE_MATCH) {
        return elements(request, header::IF_NONE_MATCH)
            .any(|tag| tag == "*" || file.etag == tag.trim_start_matches("W/"));
    }
    date(request, header::IF_MODIFIED_SINCE) == Some(file.modified)
}

/// The satisfiable ranges; `None` for the whole file.
fn requested_ranges(file: &StaticFile, request: &HeaderMap) -> Option<Vec<Range<u64>>> {
    let text = request.get(header::RANGE)?.to_str().ok()?;
    let is_current = |condition: &HeaderValue| *condition == file.etag || *condition == file.last_modified;
    let (unit, specs) = text.split_once('=')?;
    if !unit.eq_ignore_ascii_case("bytes")
        || file.length == 0
        || !request.get(header::IF_RANGE).is_none_or(is_current)
    {
        return None;
    }
    let Some(mut ranges) = specs.split(',').map(|spec| range(spec, file.length)).collect::<Option<Vec<_>>>()
    else {
        return Some(Vec::new());
    };
    ranges.retain(|range| !range.is_empty());
    // Overlapping ranges must not multiply the file.
    let total = || ranges.iter().map(|range| range.end - range.start).sum::<u64>();
    (ranges.len() <= RANGES_MAX && total() <= file.length).then_some(ranges)
}

/// `None` if it is malformed.
fn range(spec: &str, length: u64) -> Option<Range<u64>> {
    let number = |text: &str| text.parse::<u64>().ok().filter(|_| !text.starts_with('+'));
    match spec.trim().split_once('-')? {
        ("", suffix) => Some(length.saturating_sub(number(suffix)?)..length),
        (first, "") => Some(number(first)?..length),
        (first, last) => Some(number(first)?..number(last)?.saturating_add(1).min(length)),
    }
}

fn content_range(range: &Range<u64>, length: u64) -> String {
    format!("bytes {}-{}/{length}", range.start, range.end - 1)
}

fn date(headers: &HeaderMap, name: HeaderName) -> Option<std::time::SystemTime> {
    httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok()
}

fn value(text: String) -> HeaderValue {
    HeaderValue::try_from(text).expect("made of printable text")
}
