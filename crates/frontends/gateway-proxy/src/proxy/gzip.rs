//! Compresses text responses on their way to the client. The cache and idempotency keys keep them uncompressed.

use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use budget::memory::Buffer;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, Method, Response, header};
use hyper::body::{Body, Frame};

use super::content::Content;
use crate::message::{Unmodified, elements, essence, is_stream};

/// A shorter body gains nothing.
const BYTES_MIN: u64 = 256;

/// The window and the tables of an encoder.
const ENCODER_BYTES: usize = 320 << 10;

/// The content coding that a request accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AcceptedCoding {
    Identity,
    Gzip,
    /// It revalidates a response with a weak `ETag`, which compression gives.
    GzipRevalidation,
}

pub(super) struct Gzip {
    _counted: Buffer,
    /// `None` once it has written its end.
    encoder: Option<GzEncoder<Vec<u8>>>,
    has_unflushed_input: bool,
    trailers: Option<Frame<Bytes>>,
}

pub(super) fn is_accepted(request: &HeaderMap) -> bool {
    let verdict = |coding: &str| {
        elements(request, header::ACCEPT_ENCODING).find_map(|element| {
            let (name, weight) = element.split_once(';').unwrap_or((element, "q=1"));
            name.trim()
                .eq_ignore_ascii_case(coding)
                .then(|| weight.contains(|digit| ('1'..='9').contains(&digit)))
        })
    };
    verdict("gzip").or_else(|| verdict("*")).unwrap_or(false)
}

impl AcceptedCoding {
    pub(super) fn of(method: &Method, request: &HeaderMap) -> AcceptedCoding {
        match method != Method::HEAD && is_accepted(request) {
            true if elements(request, header::IF_NONE_MATCH).any(|tag| tag.starts_with("W/")) => {
                AcceptedCoding::GzipRevalidation
            }
            true => AcceptedCoding::Gzip,
            false => AcceptedCoding::Identity,
        }
    }
}

/// Decides whether to compress, and makes the headers say so. Without `types`, all text is.
///
/// A 206 and a 304 are never compressed, but have the `Vary` of the 200, and the 304 also its `ETag` (RFC 9110 §15.3.7, §15.4.5).
pub(super) fn negotiate(
    response: &mut Response<Content>,
    types: &[String],
    accepted_coding: AcceptedCoding,
) -> Option<Box<Gzip>> {
    let (status, unmodified) = (response.status().as_u16(), response.extensions_mut().remove::<Unmodified>());
    let length = match &unmodified {
        Some(unmodified) => Some(unmodified.length),
        None => response.body().size_hint().exact().filter(|_| status != 304),
    };
    let headers = response.headers_mut();
    let lists = |name, token| elements(headers, name).any(|element| element.eq_ignore_ascii_case(token));
    let kind = essence(unmodified.as_ref().map_or(headers.get(header::CONTENT_TYPE), |it| it.kind.as_ref()));
    // A backend's 304 rarely tells its type, and a response with several ranges has a type of its own.
    let is_unknown =
        (status == 304 && unmodified.is_none() && kind.is_empty()) || kind == "multipart/byteranges";
    let is_listed = if types.is_empty() {
        is_text(&kind)
    } else {
        types.iter().any(|listed| listed == "*" || *listed == kind)
    };
    if matches!(status, ..200 | 204 | 205)
        || !(is_listed || is_unknown)
        || is_stream(headers)
        || headers.contains_key(header::CONTENT_ENCODING)
        || lists(header::CACHE_CONTROL, "no-transform")
    {
        return None;
    }
    if !lists(header::VARY, "accept-encoding") {
        headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    let is_wanted = if is_unknown {
        accepted_coding == AcceptedCoding::GzipRevalidation
    } else {
        accepted_coding != AcceptedCoding::Identity
    };
    if status == 206 || !is_wanted || length.is_some_and(|bytes| bytes < BYTES_MIN) {
        return None;
    }
    if let Some(tag) = headers.get_mut(header::ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/"))
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
    {
        *tag = weak;
    }
    if status == 304 {
        return None;
    }
    for name in ["content-length", "accept-ranges", "content-digest", "repr-digest", "content-md5"] {
        headers.remove(name);
    }
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    let encoder = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    Some(Box::new(Gzip {
        _counted: Buffer::of(ENCODER_BYTES),
        encoder,
        has_unflushed_input: false,
        trailers: None,
    }))
}

fn is_text(kind: &str) -> bool {
    let endings = ["/json", "+json", "/xml", "+xml", "javascript", "yaml", "/wasm", "/ttf", "/otf"];
    !kind.starts_with("application/grpc")
        && (kind.starts_with("text/") || endings.iter().any(|ending| kind.ends_with(ending)))
}

impl Gzip {
    /// Flushes whenever the backend pauses, so that nothing is held back.
    pub(super) fn poll_frame(
        &mut self,
        content: &mut Content,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        loop {
            let Some(encoder) = &mut self.encoder else { return Poll::Ready(self.trailers.take().map(Ok)) };
            let mut has_ended = false;
            match Pin::new(&mut *content).poll_frame(cx)?.map(|frame| frame.map(Frame::into_data)) {
                Poll::Ready(Some(Ok(data))) => {
                    encoder.write_all(&data)?;
                    self.has_unflushed_input = true;
                }
                Poll::Ready(end) => {
                    encoder.try_finish()?;
                    (self.trailers, has_ended) = (end.and_then(Result::err), true);
                }
                Poll::Pending if std::mem::take(&mut self.has_unflushed_input) => encoder.flush()?,
                Poll::Pending => return Poll::Pending,
            }
            let output = std::mem::take(encoder.get_mut());
            if has_ended {
                self.encoder = None;
            }
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
    }
}
