//! Where a redirect of the store leads. `--allow-outbound` judges the new address like any other.

use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST, LOCATION};
use http::{HeaderMap, Request, StatusCode};
use url::Url;

/// The request to send next. `None` if the response is no redirect, or one that would give up TLS or turn a write into a read.
pub(crate) fn follow(
    mut request: Request<Bytes>,
    status: StatusCode,
    headers: &HeaderMap,
) -> Option<Request<Bytes>> {
    let keeps_method = matches!(status.as_u16(), 301 | 302 | 307 | 308)
        || status == StatusCode::SEE_OTHER && request.method().is_safe();
    let location = headers.get(LOCATION).filter(|_| keeps_method)?.to_str().ok()?;
    let from = Url::parse(&request.uri().to_string()).ok()?;
    let to = from.join(location).ok().filter(|to| [from.scheme(), "https"].contains(&to.scheme()))?;
    if to.origin() != from.origin() {
        for name in
            [HOST.as_str(), AUTHORIZATION.as_str(), "x-amz-security-token", "x-aws-ec2-metadata-token"]
        {
            request.headers_mut().remove(name);
        }
    }
    *request.uri_mut() = to.as_str().parse().ok()?;
    Some(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_keeps_tls_and_the_method_and_gives_no_credentials_away() {
        for (method, status, location, expected) in [
            ("PUT", 307, "/c/k", Some(("https://a.example/c/k", true))),
            ("GET", 303, "https://b.example/k?s=1", Some(("https://b.example/k?s=1", false))),
            ("GET", 302, "http://a.example/b/k", None),
            ("PUT", 303, "/c/k", None),
            ("PUT", 200, "/c/k", None),
        ] {
            let request =
                Request::builder().method(method).uri("https://a.example/b/k").header(AUTHORIZATION, "key");
            let headers = HeaderMap::from_iter([(LOCATION, location.parse().unwrap())]);
            let next =
                follow(request.body(Bytes::new()).unwrap(), StatusCode::from_u16(status).unwrap(), &headers);
            let found = next.map(|it| (it.uri().to_string(), it.headers().contains_key(AUTHORIZATION)));
            assert_eq!(
                found,
                expected.map(|(uri, is_signed)| (uri.to_owned(), is_signed)),
                "{method} {status}"
            );
        }
    }
}
