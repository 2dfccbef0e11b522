//! Serves the embedded files below `/ui/`.

use std::io::Write;
use std::sync::OnceLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use service_kit::ApiError;
use serving::http::{Body, full_body};
use sha2::{Digest, Sha256};

/// Where the page is.
pub(crate) const PATH: &str = "/ui";

/// Only our own files and routes, no inline script or style, no framing, and no string ever parsed as markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

static ASSETS: [Asset; 4] = [
    Asset::new("/", "text/html; charset=utf-8", include_bytes!("../assets/index.html")),
    Asset::new("/app.min.js", "text/javascript; charset=utf-8", include_bytes!("../assets/app.min.js")),
    Asset::new("/app.min.css", "text/css; charset=utf-8", include_bytes!("../assets/app.min.css")),
    Asset::new("/icon.svg", "image/svg+xml", include_bytes!("../assets/icon.svg")),
];

struct Asset {
    /// Below [`PATH`].
    path: &'static str,
    content_type: &'static str,
    bytes: &'static [u8],
    gzipped: OnceLock<Bytes>,
    etag: OnceLock<HeaderValue>,
}

/// Answers a request at or below [`PATH`].
pub(crate) fn answer<B>(request: &Request<B>) -> Result<Response<Body>, ApiError> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", "use GET"));
    }
    let path = &request.uri().path()[PATH.len()..];
    if path.is_empty() {
        let mut redirect = empty(StatusCode::FOUND);
        // Relative, like every address in the page, so that a proxy may put it below a prefix.
        redirect.headers_mut().insert(header::LOCATION, HeaderValue::from_static("ui/"));
        return Ok(redirect);
    }
    let asset = ASSETS.iter().find(|asset| asset.path == path);
    Ok(asset.ok_or_else(|| ApiError::not_found("the dashboard is at /ui/"))?.response(request.headers()))
}

/// Adds the headers that every response of the dashboard has, data included.
pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", CONTENT_SECURITY_POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
}

impl Asset {
    const fn new(path: &'static str, content_type: &'static str, bytes: &'static [u8]) -> Asset {
        Asset { path, content_type, bytes, gzipped: OnceLock::new(), etag: OnceLock::new() }
    }

    fn response(&self, request: &HeaderMap) -> Response<Body> {
        let mut response = if request.get(header::IF_NONE_MATCH) == Some(self.etag()) {
            empty(StatusCode::NOT_MODIFIED)
        } else if accepts_gzip(request) {
            let mut response = Response::new(full_body(self.gzipped().clone()));
            response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            response
        } else {
            Response::new(full_body(self.bytes))
        };
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        headers.insert(header::ETAG, self.etag().clone());
        headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
        // Revalidated on each visit, so that an upgrade shows at once.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        response
    }

    fn gzipped(&self) -> &Bytes {
        self.gzipped.get_or_init(|| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(self.bytes).and_then(|()| encoder.finish()).expect("it writes to memory").into()
        })
    }

    /// Weak, because it is the same for both encodings.
    fn etag(&self) -> &HeaderValue {
        self.etag.get_or_init(|| {
            let hex: String =
                Sha256::digest(self.bytes)[..8].iter().map(|byte| format!("{byte:02x}")).collect();
            HeaderValue::try_from(format!("W/\"{hex}\"")).expect("it is ASCII")
        })
    }
}

fn accepts_gzip(request: &HeaderMap) -> bool {
    let accepted = request.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|list| list.split(',').any(|coding| coding.trim() == "gzip"))
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(full_body(Bytes::new()));
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn the_whole_dashboard_is_under_150_kb_gzipped() {
        let size: usize = ASSETS.iter().map(|asset| asset.gzipped().len()).sum();
        assert!(size <= 150_000, "it has {size} bytes");
    }

    #[tokio::test]
    async fn a_file_is_compressed_only_for_a_client_that_accepts_it() {
        let plain = body(get("/ui/", ("accept-encoding", "br, gzip;q=0"))).await;
        assert!(plain.starts_with(b"<!doctype html>"));

        let response = get("/ui/", ("accept-encoding", "br, gzip"));
        assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
        let mut unpacked = Vec::new();
        flate2::read::GzDecoder::new(&body(response).await[..]).read_to_end(&mut unpacked).unwrap();
        assert_eq!(unpacked, plain);
    }

    #[test]
    fn a_file_is_sent_again_only_if_it_differs() {
        let etag = get("/ui/icon.svg", ("accept", "*/*")).headers()[header::ETAG].clone();
        let cached = ("if-none-match", etag.to_str().unwrap());
        assert_eq!(get("/ui/icon.svg", cached).status(), StatusCode::NOT_MODIFIED);
        assert_eq!(get("/ui/", cached).status(), StatusCode::OK);
    }

    #[test]
    fn other_paths_redirect_or_are_not_found() {
        assert_eq!(get("/ui", ("accept", "*/*")).headers()[header::LOCATION], "ui/");
        assert_eq!(get("/ui/../Cargo.toml", ("accept", "*/*")).status(), StatusCode::NOT_FOUND);
    }

    fn get(path: &str, (name, value): (&str, &str)) -> Response<Body> {
        answer(&Request::get(path).header(name, value).body(()).unwrap())
            .unwrap_or_else(ApiError::into_response)
    }

    async fn body(response: Response<Body>) -> Bytes {
        response.into_body().collect().await.unwrap().to_bytes()
    }
}
