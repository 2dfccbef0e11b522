//! Jute, ZooKeeper's serialisation: big-endian integers, and a length in front of buffers, strings and vectors. A length of -1 is null.

use std::borrow::Cow;

use bytes::{Buf, Bytes, BytesMut};

/// The longest packet that a client may send by default: ZooKeeper's default `jute.maxbuffer`.
pub const PACKET_BYTES_MAX: usize = 0xfffff;

const NULL: i32 = -1;

/// More than the `Stat` that follows a node's data in a reply.
const TRAILER_BYTES: usize = 128;

/// Why bytes are not a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The length in front of the packet is negative or above the limit.
    #[error("a packet of {0} bytes is outside the limit of {1} (max-packet-bytes)")]
    PacketLength(i32, usize),
    /// The bytes end inside a field.
    #[error("it ends in the middle of a field")]
    Truncated,
    /// A field has a value that the protocol does not allow.
    #[error("{field} is invalid: {value}")]
    Invalid {
        /// Which field.
        field: &'static str,
        /// Its value.
        value: i32,
    },
}

/// Takes the first packet from what a client has sent; `None` if it is not complete yet.
///
/// # Errors
/// Its length is out of range.
pub fn split_packet(input: &mut BytesMut) -> Result<Option<Bytes>, Malformed> {
    split_packet_within(input, PACKET_BYTES_MAX)
}

/// The same with another limit than the default.
///
/// # Errors
/// Its length is out of range.
pub fn split_packet_within(input: &mut BytesMut, bytes_max: usize) -> Result<Option<Bytes>, Malformed> {
    let Some((prefix, rest)) = input.split_first_chunk() else { return Ok(None) };
    let claimed = i32::from_be_bytes(*prefix);
    let length = usize::try_from(claimed).ok().filter(|length| *length <= bytes_max);
    let length = length.ok_or(Malformed::PacketLength(claimed, bytes_max))?;
    if rest.len() < length {
        return Ok(None);
    }
    input.advance(size_of::<i32>());
    Ok(Some(input.split_to(length).freeze()))
}

/// Reads fields. Every method fails with [`Malformed`] if the next bytes are not such a field.
#[derive(Clone, Debug)]
pub struct Decoder<'a> {
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    /// Starts at the front of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Decoder<'a> {
        Decoder { rest: bytes }
    }

    /// What has not been read yet.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// `N` bytes without a length.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, rest) = self.rest.split_first_chunk().ok_or(Malformed::Truncated)?;
        self.rest = rest;
        Ok(*head)
    }

    /// Four bytes.
    pub fn int(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    /// Eight bytes.
    pub fn long(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    /// One byte.
    pub fn bool(&mut self) -> Result<bool, Malformed> {
        self.array().map(|[byte]| byte != 0)
    }

    /// A buffer, which may be null.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        let Some(length) = self.length()? else { return Ok(None) };
        let (head, rest) = self.rest.split_at_checked(length).ok_or(Malformed::Truncated)?;
        self.rest = rest;
        Ok(Some(head))
    }

    /// A string. Null is empty, which is how some clients send that. Invalid UTF-8 is replaced, as in Java.
    pub fn string(&mut self) -> Result<Cow<'a, str>, Malformed> {
        Ok(String::from_utf8_lossy(self.buffer()?.unwrap_or_default()))
    }

    /// A vector. Null is empty.
    pub fn vector<T>(
        &mut self,
        mut item: impl FnMut(&mut Decoder<'a>) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        // Collecting results reserves nothing, so a false count allocates nothing.
        (0..self.length()?.unwrap_or(0)).map(|_| item(self)).collect()
    }

    fn length(&mut self) -> Result<Option<usize>, Malformed> {
        match self.int()? {
            NULL => Ok(None),
            value => {
                usize::try_from(value).map(Some).map_err(|_| Malformed::Invalid { field: "a length", value })
            }
        }
    }
}

/// Appends fields.
pub trait Encode {
    /// Four bytes.
    fn int(&mut self, value: i32);
    /// Eight bytes.
    fn long(&mut self, value: i64);
    /// One byte.
    fn bool(&mut self, value: bool);
    /// A buffer, which may be null.
    fn buffer(&mut self, value: Option<&[u8]>);
    /// A string.
    fn string(&mut self, value: &str);
    /// A vector.
    fn vector<T>(&mut self, items: impl IntoIterator<Item = T>, item: impl FnMut(&mut Self, T));
    /// What `fill` appends, with its length in front.
    fn packet<T>(&mut self, fill: impl FnOnce(&mut Self) -> T) -> T;
}

impl Encode for Vec<u8> {
    fn int(&mut self, value: i32) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    fn long(&mut self, value: i64) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    fn bool(&mut self, value: bool) {
        self.push(value.into());
    }

    fn buffer(&mut self, value: Option<&[u8]>) {
        self.int(value.map_or(NULL, |bytes| bytes.len() as i32));
        // Without room for what follows a large value, the buffer would double, and the reply would count twice against the member's memory.
        self.reserve(value.map_or(0, <[u8]>::len) + TRAILER_BYTES);
        self.extend_from_slice(value.unwrap_or_default());
    }

    fn string(&mut self, value: &str) {
        self.buffer(Some(value.as_bytes()));
    }

    fn vector<T>(&mut self, items: impl IntoIterator<Item = T>, mut item: impl FnMut(&mut Self, T)) {
        let (start, mut count) = (self.len(), 0);
        self.int(0);
        for value in items {
            item(self, value);
            count += 1;
        }
        overwrite_int(self, start, count);
    }

    fn packet<T>(&mut self, fill: impl FnOnce(&mut Self) -> T) -> T {
        let start = self.len();
        self.int(0);
        let result = fill(self);
        let length = self.len() - start - size_of::<i32>();
        overwrite_int(self, start, length as i32);
        result
    }
}

fn overwrite_int(out: &mut [u8], position: usize, value: i32) {
    out[position..][..size_of::<i32>()].copy_from_slice(&value.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stat_after_a_large_value_does_not_double_the_reply() {
        let value = vec![0; 1 << 20];
        let mut reply = Vec::new();
        reply.buffer(Some(&value));
        reply.extend_from_slice(&[0; 68]);
        assert!(reply.capacity() < value.len() + 1024, "{}", reply.capacity());
    }
}
