//! Encodes the pairs of long ranges and of events.
//!
//! The generated code would need each pair as a message of its own, and clones every key and value that it writes.

use etcd_machine::KeyValue;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

/// The length of the field `field` with a pair, if its value has `value_len` bytes.
pub(crate) fn pair_field_len(field: u32, kv: &KeyValue, value_len: usize) -> usize {
    delimited_len(field, pair_len(kv, value_len))
}

/// Appends a pair as the field `field` of a message.
pub(crate) fn put_pair_field(field: u32, kv: &KeyValue, out: &mut Vec<u8>) {
    put_length(field, pair_len(kv, kv.value.len()), out);
    put_bytes(KEY, &kv.key, out);
    put_number(CREATE_REVISION, kv.create_revision, out);
    put_number(MOD_REVISION, kv.mod_revision, out);
    put_number(VERSION, kv.version, out);
    put_bytes(VALUE, &kv.value, out);
    put_number(LEASE, kv.lease, out);
}

/// Appends a number, unless it is 0.
#[inline]
pub(crate) fn put_number(field: u32, number: i64, out: &mut Vec<u8>) {
    if number != 0 {
        encode_key(field, WireType::Varint, out);
        encode_varint(number.cast_unsigned(), out);
    }
}

/// What [`put_number`] appends.
#[inline]
pub(crate) fn number_len(field: u32, number: i64) -> usize {
    if number == 0 { 0 } else { key_len(field) + encoded_len_varint(number.cast_unsigned()) }
}

/// The fields of `mvccpb.KeyValue`.
const KEY: u32 = 1;
const CREATE_REVISION: u32 = 2;
const MOD_REVISION: u32 = 3;
const VERSION: u32 = 4;
const VALUE: u32 = 5;
const LEASE: u32 = 6;

fn pair_len(kv: &KeyValue, value_len: usize) -> usize {
    let bytes_len = |field, len| if len == 0 { 0 } else { delimited_len(field, len) };
    bytes_len(KEY, kv.key.len())
        + number_len(CREATE_REVISION, kv.create_revision)
        + number_len(MOD_REVISION, kv.mod_revision)
        + number_len(VERSION, kv.version)
        + bytes_len(VALUE, value_len)
        + number_len(LEASE, kv.lease)
}

#[inline]
fn delimited_len(field: u32, len: usize) -> usize {
    key_len(field) + encoded_len_varint(len as u64) + len
}

#[inline]
fn put_length(field: u32, len: usize, out: &mut Vec<u8>) {
    encode_key(field, WireType::LengthDelimited, out);
    encode_varint(len as u64, out);
}

#[inline]
fn put_bytes(field: u32, bytes: &[u8], out: &mut Vec<u8>) {
    if !bytes.is_empty() {
        put_length(field, bytes.len(), out);
        out.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert;

    #[test]
    fn a_pair_is_measured_and_encoded_as_by_the_generated_code() {
        let full = KeyValue {
            key: "k".into(),
            create_revision: 2,
            mod_revision: 300,
            version: 1,
            lease: -1,
            value: "".into(),
        };
        for value_len in [0, 1, 110, 127, 128, 16_370, 16_384, 1 << 21] {
            for without_value in [KeyValue::default(), full.clone()] {
                let kv = KeyValue { value: vec![7; value_len].into(), ..without_value.clone() };
                let (mut ours, mut generated) = (Vec::new(), Vec::new());
                put_pair_field(2, &kv, &mut ours);
                prost::encoding::message::encode(2, &convert::key_value(kv), &mut generated);
                assert_eq!(ours, generated);
                assert_eq!(pair_field_len(2, &without_value, value_len), generated.len());
            }
        }
    }
}
