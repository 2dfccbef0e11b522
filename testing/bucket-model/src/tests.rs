//! Each refusal, beside the request that passes.

use super::multipart::PART_BYTES_MIN;
use super::signature::{hash_of, signature};
use super::*;

const SCOPE: &str = "20130524/us-east-1/s3/aws4_request";

/// The example "GET Object" of Amazon's reference for S3, with its made-up key.
#[test]
fn the_signature_is_that_of_amazons_example() {
    let mut get = request("GET", "/test.txt", b"");
    get.headers.insert("host".to_owned(), "examplebucket.s3.amazonaws.com".to_owned());
    get.headers.insert("range".to_owned(), "bytes=0-9".to_owned());
    let signed_headers = "host;range;x-amz-content-sha256;x-amz-date";
    assert_eq!(
        signature(&get, SCOPE, signed_headers, "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
        "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
    );
}

#[test]
fn an_upload_is_refused_for_each_broken_rule() {
    let put = || request("PUT", "/b/file", b"abc");
    let without = |name: &str| {
        let mut request = put();
        request.headers.remove(name);
        signed(request)
    };
    let with = |mut request: Request, name: &str, value: &str| {
        request.headers.insert(name.to_owned(), value.to_owned());
        request
    };
    let md5 = BASE64_STANDARD.encode(Md5::digest(b"abc"));
    for (request, expected) in [
        (signed(put()), None),
        (put(), Some("AccessDenied")),
        (with(without(MD5_HEADER), MD5_HEADER, &md5), Some("AccessDenied")),
        (with(signed(put()), "x-amz-acl", "private"), Some("AccessDenied")),
        (with(signed(put()), "user-agent", "any"), None),
        (with(signed(put()), "host", "another"), Some("SignatureDoesNotMatch")),
        (Request { body: b"abd".to_vec(), ..signed(put()) }, Some("XAmzContentSHA256Mismatch")),
        (without("content-length"), Some("MissingContentLength")),
        (without(MD5_HEADER), Some("InvalidRequest")),
        (signed(with(put(), MD5_HEADER, "AAAA")), Some("BadDigest")),
        (signed(with(put(), SHA256_HEADER, "AAAA")), Some("BadDigest")),
    ] {
        let mut bucket = bucket();
        assert_eq!(bucket.admit(&request).err().map(|refusal| refusal.code), expected);
        bucket.answer(&request);
        assert_eq!(bucket.violations.is_empty(), expected.is_none());
        assert_eq!(bucket.objects.contains_key("file"), expected.is_none());
    }
}

#[test]
fn only_the_last_part_may_be_small() {
    for (first_bytes, order, expected) in [
        (PART_BYTES_MIN, [1, 2], None),
        (PART_BYTES_MIN - 1, [1, 2], Some("EntityTooSmall")),
        (PART_BYTES_MIN, [1, 1], Some("InvalidPartOrder")),
        (PART_BYTES_MIN, [1, 3], Some("InvalidPart")),
    ] {
        let mut bucket = bucket();
        let mut send = |method: &str, query: &str, body: Vec<u8>| {
            let request = Request { body, ..request(method, &format!("/b/file?{query}"), b"") };
            bucket.execute(&request).err().map(|refusal| refusal.code)
        };
        assert_eq!(send("POST", "uploads", Vec::new()), None);
        assert_eq!(send("PUT", "uploadId=1&partNumber=1", vec![0; first_bytes]), None);
        assert_eq!(send("PUT", "uploadId=1&partNumber=2", vec![0]), None);
        assert_eq!(send("PUT", "uploadId=1&partNumber=10001", vec![0]), Some("InvalidArgument"));
        let list = order.map(|number| format!("<Part><PartNumber>{number}</PartNumber></Part>")).concat();
        assert_eq!(send("POST", "uploadId=1", list.into()), expected);
    }
}

#[test]
fn a_head_that_breaks_off_is_no_request() {
    assert!(Request::read(&mut &b"GET /b/file HTTP/1.1\r\nhost: store\r\n"[..]).is_none());
}

fn bucket() -> Bucket {
    Bucket::with_key("id", "secret")
}

fn request(method: &str, target: &str, body: &[u8]) -> Request {
    let (length, md5, hash) = (body.len(), BASE64_STANDARD.encode(Md5::digest(body)), hash_of(body));
    let head = format!(
        "{method} {target} HTTP/1.1\r\nHost: store\r\nContent-Length: {length}\r\nContent-MD5: {md5}\r\n\
         x-amz-content-sha256: {hash}\r\nx-amz-date: 20130524T000000Z\r\n\r\n"
    );
    Request::read(&mut &[head.as_bytes(), body].concat()[..]).unwrap()
}

fn signed(mut request: Request) -> Request {
    let names = Vec::from_iter(request.headers.keys().cloned()).join(";");
    let signature = signature(&request, SCOPE, &names, "secret");
    let header =
        format!("AWS4-HMAC-SHA256 Credential=id/{SCOPE}, SignedHeaders={names}, Signature={signature}");
    request.headers.insert("authorization".to_owned(), header);
    request
}
