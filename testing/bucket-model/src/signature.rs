//! Verifies Signature Version 4. It shares no code with the client's library, so that the two cannot share a mistake.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::MD5_HEADER;
use crate::http::{Refusal, Request};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const BODY_HASH: &str = "x-amz-content-sha256";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The fields of the header `Authorization`.
struct Authorization<'a> {
    key_id: &'a str,
    /// `DAY/REGION/s3/aws4_request`.
    scope: &'a str,
    /// Separated by semicolons.
    signed_headers: &'a str,
    signature: &'a str,
}

pub(crate) fn verify(request: &Request, key_id: &str, secret: &str) -> Result<(), Refusal> {
    let denied = |message: &str| Refusal::violation(403, "AccessDenied", message);
    let given = request.header("authorization").and_then(parse).ok_or_else(|| denied("it is not signed"))?;
    if given.key_id != key_id {
        // A request that was under way when the key changed gets this too.
        return Err(Refusal::ordinary(403, "InvalidAccessKeyId"));
    }
    let must_be_signed = |name: &str| name == "host" || name == MD5_HEADER || name.starts_with("x-amz-");
    let is_signed = |name: &str| given.signed_headers.split(';').any(|signed| signed == name);
    if let Some(name) = request.headers.keys().find(|name| must_be_signed(name) && !is_signed(name)) {
        return Err(denied(&format!("the header {name} is not signed")));
    }
    if given.signature != signature(request, given.scope, given.signed_headers, secret) {
        return Err(Refusal::violation(403, "SignatureDoesNotMatch", "the request has another signature"));
    }
    match request.header(BODY_HASH) {
        Some(hash) if hash == "UNSIGNED-PAYLOAD" || hash == hash_of(&request.body) => Ok(()),
        _ => Err(Refusal::violation(400, "XAmzContentSHA256Mismatch", "the body has another hash")),
    }
}

fn parse(header: &str) -> Option<Authorization<'_>> {
    let fields = header.strip_prefix(ALGORITHM)?;
    let field = |name: &str| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
    let (key_id, scope) = field("Credential=")?.split_once('/')?;
    Some(Authorization {
        key_id,
        scope,
        signed_headers: field("SignedHeaders=")?,
        signature: field("Signature=")?,
    })
}

pub(crate) fn signature(request: &Request, scope: &str, signed_headers: &str, secret: &str) -> String {
    let header = |name: &str| request.header(name).unwrap_or_default();
    let parameters = request.query.iter().map(|(name, value)| {
        format!("{}={}", utf8_percent_encode(name, ESCAPED), utf8_percent_encode(value, ESCAPED))
    });
    let query = Vec::from_iter(parameters).join("&");
    let headers =
        String::from_iter(signed_headers.split(';').map(|name| format!("{name}:{}\n", header(name))));
    let canonical =
        [request.method.as_str(), &request.path, &query, &headers, signed_headers, header(BODY_HASH)]
            .join("\n");
    let text = [ALGORITHM, header("x-amz-date"), scope, &hash_of(canonical.as_bytes())].join("\n");
    // Each part of the scope derives the key for the next, and the last key signs the text.
    let mut key = format!("AWS4{secret}").into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
    }
    hex(&key)
}

pub(crate) fn hash_of(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")))
}
