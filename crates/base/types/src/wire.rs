//! Our own binary form for messages, log records and commands.
//!
//! Integers are little-endian and of fixed width; a sequence is a `u32` count and its items; `Bytes` is a
//! `u32` length and its bytes; an `Option` is a byte 0 or 1 and the value. Decoding is total: it returns an
//! error for any input that `encode` could not have written, and never allocates more than the input is long.

use bytes::Bytes;

use crate::RopeWriter;

/// Values with a binary form that is the same on every platform.
pub trait Wire: Sized {
    /// Appends the binary form to `out`.
    fn encode(&self, out: &mut Vec<u8>);

    /// Appends the same form, but may refer to long byte strings instead of copying them.
    #[inline]
    fn encode_shared(&self, out: &mut RopeWriter) {
        self.encode(out.copied());
    }

    /// Takes one value from the front of `input`.
    ///
    /// # Errors
    /// [`WireError`] if the bytes are not what `encode` writes; `input` is then at an unspecified place.
    fn decode(input: &mut Reader) -> Result<Self, WireError>;

    /// Returns the binary form.
    fn to_bytes(&self) -> Bytes {
        let mut out = Vec::with_capacity(USUAL_BYTES);
        self.encode(&mut out);
        Bytes::from(out)
    }

    /// Reads a value that must fill `bytes` exactly. Byte strings inside it share `bytes`, without a copy.
    ///
    /// # Errors
    /// [`WireError`] if `bytes` is not exactly one encoded value.
    fn from_bytes(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let value = Self::decode(&mut reader)?;
        reader.finish()?;
        Ok(value)
    }
}

/// Most of what is encoded is no longer, and need not be moved while it grows.
const USUAL_BYTES: usize = 256;

/// Why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The input ends inside a value.
    #[error("{needed} more bytes needed, {left} left")]
    Truncated {
        /// Bytes that the value still needed.
        needed: u64,
        /// Bytes that were left.
        left: u64,
    },
    /// The input goes on after the value.
    #[error("{left} bytes left over after the value")]
    Trailing {
        /// Bytes that were left.
        left: u64,
    },
    /// A tag byte names no variant.
    #[error("{what} has no variant {tag}")]
    Tag {
        /// The type being read.
        what: &'static str,
        /// The byte that was found.
        tag: u8,
    },
    /// A value is well-formed but not allowed.
    #[error("{what} is out of range")]
    Range {
        /// The field being read.
        what: &'static str,
    },
}

/// A cursor over bytes being decoded.
#[derive(Clone, Debug)]
pub struct Reader {
    rest: Bytes,
}

impl Reader {
    /// Starts at the front of `bytes`.
    #[inline]
    pub fn new(bytes: Bytes) -> Reader {
        Reader { rest: bytes }
    }

    /// Bytes not yet read.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns the next byte, and leaves it to be read.
    ///
    /// # Errors
    /// [`WireError::Truncated`] if none is left.
    #[inline]
    pub fn peek(&self) -> Result<u8, WireError> {
        self.rest.first().copied().ok_or(WireError::Truncated { needed: 1, left: 0 })
    }

    /// Takes the next `len` bytes, sharing the input's memory.
    ///
    /// # Errors
    /// [`WireError::Truncated`] if fewer are left.
    #[inline]
    pub fn take(&mut self, len: usize) -> Result<Bytes, WireError> {
        if self.rest.len() < len {
            return Err(WireError::Truncated { needed: len as u64, left: self.rest.len() as u64 });
        }
        Ok(self.rest.split_to(len))
    }

    /// Takes the next `N` bytes as an array.
    ///
    /// # Errors
    /// [`WireError::Truncated`] if fewer are left.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let Some((head, _)) = self.rest.split_first_chunk::<N>() else {
            return Err(WireError::Truncated { needed: N as u64, left: self.rest.len() as u64 });
        };
        let head = *head;
        bytes::Buf::advance(&mut self.rest, N);
        Ok(head)
    }

    /// Reads the `u32` count of a sequence whose items take at least `item_len_min` bytes each.
    ///
    /// # Errors
    /// [`WireError::Truncated`] if the rest of the input cannot hold that many, so that a hostile count
    /// never makes a caller allocate.
    #[inline]
    pub fn count(&mut self, item_len_min: usize) -> Result<usize, WireError> {
        let count = u32::decode(self)? as usize;
        let needed = count.saturating_mul(item_len_min.max(1));
        if needed > self.rest.len() {
            return Err(WireError::Truncated { needed: needed as u64, left: self.rest.len() as u64 });
        }
        Ok(count)
    }

    /// Checks that everything has been read.
    ///
    /// # Errors
    /// [`WireError::Trailing`] if something is left.
    #[inline]
    pub fn finish(self) -> Result<(), WireError> {
        if self.rest.is_empty() { Ok(()) } else { Err(WireError::Trailing { left: self.rest.len() as u64 }) }
    }
}

/// Gives structs their wire form: the fields one after the other, in the order in which they are named.
#[macro_export]
macro_rules! wire_fields {
    ($($type:ident { $($field:ident),+ })+) => {$(
        impl $crate::Wire for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                $($crate::Wire::encode(&self.$field, out);)+
            }
            // Inline, so that it is compiled only for the few types that use it.
            #[inline]
            fn encode_shared(&self, out: &mut $crate::RopeWriter) {
                $($crate::Wire::encode_shared(&self.$field, out);)+
            }
            fn decode(input: &mut $crate::Reader) -> Result<Self, $crate::WireError> {
                Ok($type { $($field: $crate::Wire::decode(input)?),+ })
            }
        }
    )+};
}

/// Gives an enum its wire form: a tag byte, then the variant's fields in the order in which they are named.
///
/// The text after `as` names the enum in errors. With `else Variant`, that variant's one field takes all other tags, and writes its own.
#[macro_export]
macro_rules! wire_enum {
    (@other $type:ident $what:literal $tag:ident $input:ident) => {
        Err($crate::WireError::Tag { what: $what, tag: $tag })
    };
    (@other $type:ident $what:literal $tag:ident $input:ident $other:ident) => {
        $crate::Wire::decode($input).map($type::$other)
    };
    ($type:ident as $what:literal {
        $($tag:tt => $variant:ident $(($($item:ident),+))? $({ $($field:ident),* })?,)+
    } $(else $other:ident)?) => {
        impl $crate::Wire for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    $($type::$variant $(($($item),+))? $({ $($field),* })? => {
                        out.push($tag);
                        $($($crate::Wire::encode($item, out);)+)?
                        $($($crate::Wire::encode($field, out);)*)?
                    })+
                    $($type::$other(other) => $crate::Wire::encode(other, out),)?
                }
            }

            #[inline]
            fn encode_shared(&self, out: &mut $crate::RopeWriter) {
                match self {
                    $($type::$variant $(($($item),+))? $({ $($field),* })? => {
                        out.copied().push($tag);
                        $($($crate::Wire::encode_shared($item, out);)+)?
                        $($($crate::Wire::encode_shared($field, out);)*)?
                    })+
                    $($type::$other(other) => $crate::Wire::encode_shared(other, out),)?
                }
            }

            fn decode(input: &mut $crate::Reader) -> Result<Self, $crate::WireError> {
                match input.peek()? {
                    $($tag => {
                        input.array::<1>()?;
                        $($(let $item = $crate::Wire::decode(input)?;)+)?
                        $($(let $field = $crate::Wire::decode(input)?;)*)?
                        Ok($type::$variant $(($($item),+))? $({ $($field),* })?)
                    })+
                    _tag => $crate::wire_enum!(@other $type $what _tag input $($other)?),
                }
            }
        }
    };
}

macro_rules! wire_integer {
    ($($int:ty),*) => {$(
        impl Wire for $int {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }
            #[inline]
            fn decode(input: &mut Reader) -> Result<Self, WireError> {
                Ok(<$int>::from_le_bytes(input.array()?))
            }
        }
    )*};
}
wire_integer!(u8, u16, u32, u64, u128, i64);

impl Wire for bool {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
    #[inline]
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        match u8::decode(input)? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(WireError::Tag { what: "bool", tag }),
        }
    }
}

impl Wire for Bytes {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        encode_len(self.len(), out);
        out.extend_from_slice(self);
    }
    #[inline]
    fn encode_shared(&self, out: &mut RopeWriter) {
        encode_len(self.len(), out.copied());
        out.share(self);
    }
    #[inline]
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        let len = u32::decode(input)? as usize;
        input.take(len)
    }
}

impl Wire for String {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_len(self.len(), out);
        out.extend_from_slice(self.as_bytes());
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        let bytes = Bytes::decode(input)?;
        String::from_utf8(bytes.to_vec()).map_err(|_| WireError::Range { what: "UTF-8 string" })
    }
}

impl<T: Wire> Wire for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            None => out.push(0),
            Some(value) => {
                out.push(1);
                value.encode(out);
            }
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        match u8::decode(input)? {
            0 => Ok(None),
            1 => Ok(Some(T::decode(input)?)),
            tag => Err(WireError::Tag { what: "option", tag }),
        }
    }
}

impl<T: Wire> Wire for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        T::encode(self, out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        T::decode(input).map(Box::new)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok((A::decode(input)?, B::decode(input)?))
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_len(self.len(), out);
        for item in self {
            item.encode(out);
        }
    }
    fn encode_shared(&self, out: &mut RopeWriter) {
        encode_len(self.len(), out.copied());
        for item in self {
            item.encode_shared(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        let count = input.count(1)?;
        // An item may be larger in memory than on the wire: beyond the input's length, grow as items arrive.
        let mut items = Vec::with_capacity(count.min(input.remaining() / size_of::<T>().max(1)));
        for _ in 0..count {
            items.push(T::decode(input)?);
        }
        Ok(items)
    }
}

/// Writes a length or count as a `u32`.
///
/// Everything that is encoded is bounded far below 4 GiB by the limits on requests and batches, so a longer
/// value is our own bug.
fn encode_len(len: usize, out: &mut Vec<u8>) {
    u32::try_from(len).expect("encoded values are shorter than 4 GiB").encode(out);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    enum Shape {
        Point,
        Line(u8, u16),
        Frame { width: u8, height: u8 },
    }

    #[derive(Debug, PartialEq)]
    enum Drawing {
        Blank,
        Shape(Shape),
    }

    wire_enum!(Shape as "shape" {
        0 => Point,
        1 => Line(from, to),
        5 => Frame { height, width },
    });
    wire_enum!(Drawing as "drawing" { 9 => Blank, } else Shape);

    #[test]
    fn an_enum_is_its_tag_and_its_fields_in_the_named_order() {
        let forms: [(Drawing, &'static [u8]); 4] = [
            (Drawing::Blank, &[9]),
            (Drawing::Shape(Shape::Point), &[0]),
            (Drawing::Shape(Shape::Line(7, 0x0203)), &[1, 7, 3, 2]),
            (Drawing::Shape(Shape::Frame { width: 1, height: 2 }), &[5, 2, 1]),
        ];
        for (value, bytes) in forms {
            assert_eq!(value.to_bytes(), bytes);
            assert_eq!(Drawing::from_bytes(Bytes::from_static(bytes)), Ok(value));
        }
        assert_eq!(
            Drawing::from_bytes(Bytes::from_static(&[2])),
            Err(WireError::Tag { what: "shape", tag: 2 })
        );
        assert_eq!(Drawing::from_bytes(Bytes::new()), Err(WireError::Truncated { needed: 1, left: 0 }));
    }

    #[test]
    fn a_hostile_count_is_refused_before_anything_is_allocated() {
        let mut bytes = u32::MAX.to_bytes().to_vec();
        bytes.extend_from_slice(&[0; 10]);
        assert!(matches!(
            Vec::<u64>::from_bytes(Bytes::from(bytes)),
            Err(WireError::Truncated { left: 10, .. })
        ));
    }

    #[test]
    fn every_truncation_and_every_extension_is_an_error() {
        let value = vec![Some(Bytes::from_static(b"abc")), None, Some(Bytes::new())];
        let good = value.to_bytes();
        assert_eq!(Vec::from_bytes(good.clone()), Ok(value));
        for len in 0..good.len() {
            assert!(Vec::<Option<Bytes>>::from_bytes(good.slice(..len)).is_err(), "cut to {len} bytes");
        }
        let mut longer = good.to_vec();
        longer.push(0);
        assert_eq!(
            Vec::<Option<Bytes>>::from_bytes(Bytes::from(longer)),
            Err(WireError::Trailing { left: 1 })
        );
    }
}
