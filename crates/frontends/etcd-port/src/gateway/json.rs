//! Translates between JSON and an RPC's protobuf messages.

use std::sync::LazyLock;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use etcd_proto::API_DESCRIPTION;
use prost::Message;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::Value;
use tonic::Status;

use super::lenient::normalize;
use crate::method::Method;

static API: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(API_DESCRIPTION).expect("the generated descriptors are valid"));

/// Byte 0 of a message's prefix, and its length.
const PREFIX_LEN: usize = 5;

/// About what one JSON value takes once it is parsed, however short its text is.
const VALUE_BYTES: usize = 150;

/// The messages of one RPC.
#[derive(Clone, Debug)]
pub(super) struct Translator {
    rpc: MethodDescriptor,
}

impl Translator {
    pub(super) fn of(method: Method) -> Translator {
        let (service, name, _) = method.describe();
        let service = API.get_service_by_name(service).expect("it is described where it is generated from");
        let rpc = service.methods().find(|rpc| rpc.name() == name);
        Translator { rpc: rpc.expect("likewise") }
    }

    /// Reads a body into framed messages. No object at all is an empty message.
    ///
    /// As in etcd, only the first object has to be valid. What follows it is ignored, unless the RPC takes a stream of requests: those
    /// are read up to the first that is invalid.
    pub(super) fn requests(&self, text: &[u8]) -> Result<Bytes, Status> {
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let count = text.iter().filter(|byte| matches!(byte, b',' | b'{')).count();
        let _held = budget::memory::admit_buffer(count * VALUE_BYTES, "an etcd request in JSON")
            .map_err(crate::errors::of_own_shortage)?;
        let values = serde_json::Deserializer::from_slice(text).into_iter::<Value>();
        let mut messages = values.map(|value| self.request(value?));
        let first =
            messages.next().transpose().map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut out = BytesMut::new();
        frame(&first.unwrap_or_else(|| DynamicMessage::new(self.rpc.input())), &mut out);
        if self.rpc.is_client_streaming() {
            messages.map_while(Result::ok).for_each(|message| frame(&message, &mut out));
        }
        Ok(out.freeze())
    }

    fn request(&self, mut value: Value) -> serde_json::Result<DynamicMessage> {
        normalize(&mut value, &self.rpc.input());
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        DynamicMessage::deserialize_with_options(self.rpc.input(), value, &options)
    }

    /// Writes one framed message as JSON.
    pub(super) fn response(&self, framed: &Bytes) -> Result<Bytes, Status> {
        let message =
            framed.get(PREFIX_LEN..).ok_or_else(|| Status::internal("an answer without a message"))?;
        self.write(message)
    }

    /// Takes the next whole message of a stream out of `received`, as a line of JSON.
    pub(super) fn next_line(&self, received: &mut BytesMut) -> Option<Result<Bytes, Status>> {
        let len = u32::from_be_bytes(received.get(1..PREFIX_LEN)?.try_into().ok()?) as usize;
        if received.len() < PREFIX_LEN + len {
            return None;
        }
        received.advance(PREFIX_LEN);
        let message = received.split_to(len);
        Some(self.write(&message).map(|text| Bytes::from([b"{\"result\":", &text[..], b"}\n"].concat())))
    }

    fn write(&self, message: &[u8]) -> Result<Bytes, Status> {
        let failed = |error: &dyn ToString| Status::internal(error.to_string());
        let message = DynamicMessage::decode(self.rpc.output(), message).map_err(|error| failed(&error))?;
        let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(true);
        let mut out = Vec::new();
        message
            .serialize_with_options(&mut serde_json::Serializer::new(&mut out), &options)
            .map_err(|error| failed(&error))?;
        Ok(out.into())
    }
}

/// Refuses a body with more objects than the largest transaction has. It is parsed before any login, and each object takes some
/// hundred times its length in memory.
pub(super) fn check_objects(text: &[u8], txn_ops_max: usize) -> Result<(), Status> {
    /// Enough for transactions that nest.
    const OBJECTS_PER_OPERATION: usize = 256;
    let limit = txn_ops_max.max(128).saturating_mul(OBJECTS_PER_OPERATION);
    match text.iter().filter(|byte| matches!(byte, b'{' | b'[')).nth(limit) {
        Some(_) => Err(Status::resource_exhausted(format!(
            "the request has more than {limit} JSON objects and arrays"
        ))),
        None => Ok(()),
    }
}

fn frame(message: &DynamicMessage, out: &mut BytesMut) {
    out.put_u8(0);
    out.put_u32(message.encoded_len() as u32);
    message.encode(out).expect("the buffer grows");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each spelling is accepted by etcd 3.4.16 as released, or by Debian's 3.5.16.
    #[test]
    fn what_etcd_tolerates_means_the_same_as_its_canonical_form() {
        let range: &[(&str, &[&str])] = &[
            (
                "{}",
                &["", " \n", "null", r#"{"key":null}"#, r#"{"Key":"YQ==","x":[{}]}"#, r#"{"limit":"null"}"#],
            ),
            (
                r#"{"key":"YQ=="}"#,
                &[r#"{"key":"YQ=="} x"#, r#"{"key":"YQ=="},"#, r#"{"key":"YQ=="}{"key":"Yg=="}"#],
            ),
            (
                r#"{"key":"YQ=="}"#,
                &[r#"{"key":"YQ"}"#, r#"{"key":"YR=="}"#, r#"{"key":"Y\nQ==\r\n"}"#, r#"{"key":[97]}"#],
            ),
            (r#"{"key":"+/8="}"#, &[r#"{"key":"-_8="}"#, r#"{"key":"YQ==","key":"+/8="}"#]),
            (
                r#"{"limit":"10"}"#,
                &[r#"{"limit":10}"#, r#"{"limit":1e1}"#, r#"{"limit":"10.0"}"#, r#"{"limit":" 10 "}"#],
            ),
            (
                r#"{"count_only":true}"#,
                &[r#"{"countOnly":true}"#, r#"{"countOnly":true,"count_only":false}"#],
            ),
            (r#"{"sort_order":"DESCEND"}"#, &[r#"{"sort_order":2}"#, r#"{"sortOrder":2.0}"#]),
        ];
        for (canonical, spellings) in range {
            for spelling in *spellings {
                assert_eq!(read(Method::Range, spelling), read(Method::Range, canonical), "{spelling}");
            }
        }
        assert_eq!(read(Method::Range, "\u{feff}{\"key\":[97]}"), b"\0\0\0\0\x03\x0a\x01a"[..]);
        assert_eq!(
            read(Method::Txn, r#"{"success":[{"request_range":null,"requestPut":{"key":"YQ==\n"}}]}"#),
            read(Method::Txn, r#"{"success":[{"request_put":{"key":"YQ=="}}]}"#),
        );
    }

    #[test]
    fn what_etcd_refuses_is_refused() {
        for body in [
            "[]",
            "5",
            "x{}",
            r#"{"key":"YQ==",}"#,
            r#"{"key":" YQ=="}"#,
            r#"{"key":97}"#,
            r#"{"key":[256]}"#,
            r#"{"limit":""}"#,
            r#"{"limit":"1.5"}"#,
            r#"{"limit":"9007199254740993.0"}"#,
            r#"{"limit":"9223372036854775808"}"#,
            r#"{"limit":[1]}"#,
            r#"{"count_only":"true"}"#,
        ] {
            let refused = Translator::of(Method::Range).requests(body.as_bytes());
            assert_eq!(refused.map_err(|status| status.code()), Err(tonic::Code::InvalidArgument), "{body}");
        }
    }

    #[test]
    fn a_stream_of_requests_is_read_up_to_the_first_invalid_one() {
        let renew = |body| read(Method::LeaseKeepAlive, body);
        let both = [renew(r#"{"ID":7}"#), renew(r#"{"ID":8}"#)].concat();
        assert_eq!(renew(r#"{"ID":7} {"ID":"8"}{"ID":"x"}{"ID":9}"#), both);
    }

    #[test]
    fn a_body_of_countless_objects_is_refused_unparsed() {
        let body = |count| r#"{"a":[]},"#.repeat(count).into_bytes();
        assert!(check_objects(&body(16_384), 128).is_ok());
        assert!(check_objects(&body(16_385), 128).is_err());
        assert!(check_objects(&body(16_385), 1024).is_ok());
    }

    fn read(method: Method, body: &str) -> Bytes {
        Translator::of(method).requests(body.as_bytes()).unwrap()
    }
}
