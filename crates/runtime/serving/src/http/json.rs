//! Reads requests and writes responses of the JSON APIs.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ApiError, Body, full_body};
use crate::routes::Pending;

/// The usual limit of a request's body.
pub const BODY_BYTES_MAX: usize = 1 << 20;
/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the rest of a refused body is read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Many clients read the response only after they have sent the whole body. If it were not taken, they would see a broken pipe instead.
async fn discard(mut rest: Body) {
    tokio::time::timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = rest.frame().await {} }).await.ok();
}

/// Reads a whole body.
///
/// # Errors
/// It is larger than `bytes_max`, breaks off, or comes too slowly.
pub fn read_bytes(mut body: Body, bytes_max: usize) -> Pending<'static, Result<Bytes, ApiError>> {
    Box::pin(async move {
        let too_large = |rest: Body| {
            crate::spawn(discard(rest));
            let message = format!("the body is larger than {bytes_max} bytes");
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message)
        };
        if body.size_hint().lower() > bytes_max as u64 {
            return Err(too_large(body));
        }
        let read = tokio::time::timeout(BODY_TIMEOUT, Limited::new(&mut body, bytes_max).collect()).await;
        match read {
            Ok(Ok(collected)) => Ok(collected.to_bytes()),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large(body)),
            Ok(Err(error)) => Err(ApiError::invalid(format_args!("cannot read the body: {error}"))),
            Err(_) => {
                let message = format!("the body did not arrive within {BODY_TIMEOUT:?}");
                Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", message))
            }
        }
    })
}

/// Reads a JSON body of at most [`BODY_BYTES_MAX`]. An empty body counts as `{}`.
///
/// # Errors
/// As [`read_bytes`], or it is not the expected JSON.
pub async fn read<T: DeserializeOwned>(body: Body) -> Result<T, ApiError> {
    let bytes = read_bytes(body, BODY_BYTES_MAX).await?;
    let text = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&bytes).trim_ascii();
    serde_json::from_slice(if text.is_empty() { b"{}" } else { text })
        .map_err(|error| ApiError::invalid(format_args!("invalid JSON body: {error}")))
}

/// The first value of a query parameter, percent-decoded.
pub fn query<B>(request: &Request<B>, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(request.uri().query()?.as_bytes());
    pairs.find(|(found, _)| found == name).map(|(_, value)| value.into_owned())
}

/// A JSON response.
pub fn response(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    let mut bytes = serde_json::to_vec(value).expect("responses have only text keys");
    bytes.push(b'\n');
    let mut response = Response::new(full_body(bytes));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// A JSON response with status 200.
pub fn ok(value: &impl Serialize) -> Response<Body> {
    response(StatusCode::OK, value)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[sim_test::test]
    async fn bodies_are_read_as_people_save_them_within_a_limit() {
        assert_eq!(read::<Value>(full_body("\u{feff}{\"a\":1}\r\n")).await.unwrap(), json!({ "a": 1 }));
        assert_eq!(read::<Value>(full_body("")).await.unwrap(), json!({}));
        assert_eq!(read::<Value>(full_body("{")).await.unwrap_err().code, "invalid");
        assert_eq!(read_bytes(full_body("abc"), 2).await.unwrap_err().code, "too_large");
    }
}
