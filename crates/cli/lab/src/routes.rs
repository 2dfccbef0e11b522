//! The lab's HTTP routes. They serve its page only, and are no public interface. An error is a line of plain text.
//!
//! ```text
//!   GET  /, /app.min.js, …   the page
//!   POST /api/catalog        the protocols, and the name of the command line's trace, as JSON
//!   POST /api/run            an address ──▶ a JSON line about the run, then its trace
//!   POST /api/check          a trace file ──▶ the same trace, if the page can draw it
//!   POST /api/file           the trace that the command line named
//! ```

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Body;
use report::output::size;
use tokio::sync::Semaphore;

use crate::address::{self, Address};
use crate::simulator::{Run, RunError, Simulator};
use crate::trace_file::TraceFile;
use crate::{catalog, guard, trace_file};

type Response = http::Response<Full<Bytes>>;

/// How many runs and file checks work at once, which bounds memory. Two protocols side by side need two.
const JOBS_MAX: usize = 2;
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(60);
const TEXT: &str = "text/plain; charset=utf-8";

/// Path, content type and content.
const ASSETS: [(&str, &str, &str); 4] = [
    ("/", "text/html; charset=utf-8", include_str!("../assets/index.html")),
    ("/app.min.js", "text/javascript; charset=utf-8", include_str!("../assets/app.min.js")),
    ("/app.min.css", "text/css; charset=utf-8", include_str!("../assets/app.min.css")),
    ("/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// What the routes work with.
#[derive(Debug)]
pub struct Lab {
    simulator: Simulator,
    file: Option<TraceFile>,
    jobs: Semaphore,
}

struct Refusal {
    status: StatusCode,
    message: String,
}

impl Lab {
    pub fn new(simulator: Simulator, file: Option<TraceFile>) -> Lab {
        Lab { simulator, file, jobs: Semaphore::new(JOBS_MAX) }
    }

    pub async fn answer<B: RequestBody>(&self, request: Request<B>) -> Response {
        let mut response = self.route(request).await.unwrap_or_else(Refusal::into_response);
        guard::protect(response.headers_mut());
        response
    }

    async fn route<B: RequestBody>(&self, request: Request<B>) -> Result<Response, Refusal> {
        let (head, body) = request.into_parts();
        if !guard::is_for_loopback(&head.headers) {
            return Err(Refusal::new(
                StatusCode::FORBIDDEN,
                "the lab answers only as 127.0.0.1 or localhost",
            ));
        }
        match (head.method, head.uri.path()) {
            (Method::GET | Method::HEAD, path) => asset(path),
            _ if !guard::is_from_own_page(&head.headers) => {
                Err(Refusal::new(StatusCode::FORBIDDEN, "the lab takes requests only from its own page"))
            }
            (Method::POST, "/api/catalog") => self.catalog(),
            (Method::POST, "/api/run") => self.run(body).await,
            (Method::POST, "/api/check") => self.check(body).await,
            (Method::POST, "/api/file") => self.file(),
            _ => Err(Refusal::not_found()),
        }
    }

    fn catalog(&self) -> Result<Response, Refusal> {
        let file = self.file.as_ref().map(|file| &file.name);
        let catalog = serde_json::json!({ "protocols": catalog::entries(), "file": file });
        Ok(respond("application/json", json(&catalog)?))
    }

    async fn run(&self, body: impl RequestBody) -> Result<Response, Refusal> {
        let query = read(body, "the address", address::BYTES_MAX as u64).await?;
        let address = Address::parse(&query).map_err(Refusal::bad_request)?;
        let _job = self.jobs.acquire().await.map_err(Refusal::internal)?;
        let Run { about, trace } = self.simulator.run(&address).await.map_err(|error| match error {
            RunError::Process(_) => Refusal::internal(error),
            RunError::Refused(_) | RunError::TooLarge | RunError::TooSlow => Refusal::bad_request(error),
        })?;
        Ok(respond(TEXT, [json(&about)?.as_slice(), b"\n", &trace].concat()))
    }

    async fn check(&self, body: impl RequestBody) -> Result<Response, Refusal> {
        let _job = self.jobs.acquire().await.map_err(Refusal::internal)?;
        let bytes = read(body, "the file", trace_file::BYTES_MAX).await?;
        let checked = tokio::task::spawn_blocking(move || trace_file::check(&bytes)).await;
        Ok(respond(TEXT, checked.map_err(Refusal::internal)?.map_err(Refusal::bad_request)?))
    }

    fn file(&self) -> Result<Response, Refusal> {
        let missing =
            "this address does not contain the trace: open the file again, or run `althing lab FILE`";
        let file = self.file.as_ref().ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, missing))?;
        Ok(respond(TEXT, file.trace.clone()))
    }
}

/// A connection's request body, or a test's.
pub trait RequestBody: Body<Error: std::error::Error + Send + Sync + 'static> {}

impl<B: Body<Error: std::error::Error + Send + Sync + 'static>> RequestBody for B {}

impl Refusal {
    fn new(status: StatusCode, message: impl Display) -> Refusal {
        Refusal { status, message: message.to_string() }
    }

    fn bad_request(message: impl Display) -> Refusal {
        Refusal::new(StatusCode::BAD_REQUEST, message)
    }

    fn internal(message: impl Display) -> Refusal {
        Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    fn not_found() -> Refusal {
        Refusal::new(StatusCode::NOT_FOUND, "no such page; the lab is at /")
    }

    fn into_response(self) -> Response {
        let mut response = respond(TEXT, self.message);
        *response.status_mut() = self.status;
        response
    }
}

fn asset(path: &str) -> Result<Response, Refusal> {
    let (_, content_type, content) =
        ASSETS.into_iter().find(|asset| asset.0 == path).ok_or_else(Refusal::not_found)?;
    Ok(respond(content_type, content))
}

async fn read(body: impl RequestBody, what: &str, bytes_max: u64) -> Result<Bytes, Refusal> {
    let too_large = || {
        let message = format!("{what} is larger than the limit of {}", size(bytes_max));
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    };
    if body.size_hint().lower() > bytes_max {
        return Err(too_large());
    }
    match tokio::time::timeout(UPLOAD_TIME_MAX, Limited::new(body, bytes_max as usize).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Ok(Err(error)) => Err(Refusal::bad_request(format_args!("cannot read {what}: {error}"))),
        Err(_) => {
            let message = format!("{what} did not arrive within {UPLOAD_TIME_MAX:?}");
            Err(Refusal::new(StatusCode::REQUEST_TIMEOUT, message))
        }
    }
}

fn json(value: &impl serde::Serialize) -> Result<Vec<u8>, Refusal> {
    serde_json::to_vec(value).map_err(Refusal::internal)
}

fn respond(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "127.0.0.1:2370";
    const ORIGIN: &str = "http://127.0.0.1:2370";

    #[tokio::test]
    async fn the_page_is_served_under_a_strict_policy() {
        for host in [HOST, "localhost:9000", "[::1]:9000"] {
            let response = ask(Request::get("/").header("host", host), "").await;
            assert_eq!(response.status(), StatusCode::OK);
            let policy = response.headers()["content-security-policy"].to_str().unwrap();
            assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
        }
    }

    #[tokio::test]
    async fn another_host_name_gets_nothing() {
        for host in ["example.test:2370", "localhost.example.test", "127.0.0.1.example.test", ""] {
            assert_eq!(ask(Request::get("/").header("host", host), "").await.status(), StatusCode::FORBIDDEN);
            let rebound =
                Request::post("/api/file").header("host", host).header("origin", format!("http://{host}"));
            assert_eq!(ask(rebound, "").await.status(), StatusCode::FORBIDDEN, "{host}");
        }
    }

    #[tokio::test]
    async fn only_the_own_page_reaches_the_api() {
        let file = || Request::post("/api/file").header("host", HOST);
        assert_eq!(text(ask(file().header("origin", ORIGIN), "").await).await, "the trace");
        assert_eq!(ask(file(), "").await.status(), StatusCode::FORBIDDEN);
        for origin in ["http://example.test", "http://127.0.0.1:8080", "null"] {
            assert_eq!(
                ask(file().header("origin", origin), "").await.status(),
                StatusCode::FORBIDDEN,
                "{origin}"
            );
        }
        assert_eq!(ask(file().method("GET"), "").await.status(), StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn the_catalog_names_the_file_and_the_protocols_that_can_be_drawn() {
        let catalog: serde_json::Value =
            serde_json::from_str(&text(post("/api/catalog", "").await).await).unwrap();
        assert_eq!(catalog["file"], "run.jsonl");
        let offered = catalog["protocols"].as_array().unwrap();
        let names = sim_cli::protocols::Protocol::all().map(|protocol| protocol.name());
        let left_out: Vec<&str> =
            names.filter(|name| offered.iter().all(|entry| entry["name"] != *name)).collect();
        assert_eq!(left_out, ["queue", "saga-queue"]);
    }

    #[tokio::test]
    async fn an_oversized_address_is_refused() {
        let response = post("/api/run", &"x".repeat(address::BYTES_MAX + 1)).await;
        assert_eq!(response.status(), StatusCode::PAYLOAD_TOO_LARGE);
        assert!(text(response).await.starts_with("the address is larger than the limit of 64"));
    }

    async fn post(path: &str, body: &str) -> Response {
        ask(Request::post(path).header("host", HOST).header("origin", ORIGIN), body).await
    }

    async fn ask(request: http::request::Builder, body: &str) -> Response {
        let file = TraceFile { name: "run.jsonl".to_owned(), trace: "the trace".into() };
        let lab = Lab::new(Simulator::new("unused".into()), Some(file));
        lab.answer(request.body(Full::new(Bytes::from(body.to_owned()))).unwrap()).await
    }

    async fn text(response: Response) -> String {
        String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
    }
}
