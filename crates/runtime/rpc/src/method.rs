//! Declares what can be called: a name, and the types of the request and the response.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use types::Wire;

use crate::error::{CallError, Cause};

/// How a type is sent. A method's encodings are part of the peer protocol, and change only with the cluster version.
#[derive(Debug)]
pub struct Codec<T> {
    /// Returns a value's bytes.
    pub encode: fn(&T) -> Bytes,
    /// Returns `None` for bytes that are no value.
    pub decode: fn(Bytes) -> Option<T>,
}

/// A request of the type `Q` that is answered once, with an `R`.
#[derive(Debug)]
pub struct Method<Q, R> {
    pub(crate) name: &'static str,
    pub(crate) request: Codec<Q>,
    pub(crate) response: Codec<R>,
    pub(crate) is_bulk: bool,
}

/// A request of the type `Q` that opens a [`Stream`](crate::Stream).
#[derive(Debug)]
pub struct StreamMethod<Q> {
    pub(crate) name: &'static str,
    pub(crate) request: Codec<Q>,
}

impl<T: Wire> Codec<T> {
    /// The type's [`Wire`] form.
    pub const WIRE: Codec<T> = Codec { encode: T::to_bytes, decode: |bytes| T::from_bytes(bytes).ok() };
}

impl<T: Serialize + DeserializeOwned> Codec<T> {
    /// JSON. The type's maps must have text keys.
    pub const JSON: Codec<T> = Codec {
        encode: |value| serde_json::to_vec(value).expect("messages have only text keys").into(),
        decode: |bytes| serde_json::from_slice(&bytes).ok(),
    };
}

impl Codec<()> {
    /// Sends nothing, and ignores what arrives.
    pub const EMPTY: Codec<()> = Codec { encode: |()| Bytes::new(), decode: |_| Some(()) };
}

impl<Q, R> Method<Q, R> {
    /// `name` is unique among the methods, and consists of ASCII letters, `-` and `.`.
    pub const fn new(name: &'static str, request: Codec<Q>, response: Codec<R>) -> Method<Q, R> {
        Method { name, request, response, is_bulk: false }
    }

    /// For large responses. One that has begun within the call's timeout may take as long as its bytes keep arriving.
    pub const fn bulk(self) -> Method<Q, R> {
        Method { is_bulk: true, ..self }
    }

    /// The same method with its messages left encoded, for code that is compiled once for all methods.
    pub fn encoded(&self) -> Method<Bytes, Bytes> {
        const AS_IS: Codec<Bytes> = Codec { encode: Bytes::clone, decode: Some };
        Method { name: self.name, request: AS_IS, response: AS_IS, is_bulk: self.is_bulk }
    }

    /// Encodes a request.
    pub fn encode_request(&self, request: &Q) -> Bytes {
        (self.request.encode)(request)
    }

    /// Decodes a response.
    ///
    /// # Errors
    /// It is malformed, so the outcome of the call is unknown.
    pub fn decode_response(&self, response: Bytes) -> Result<R, CallError> {
        (self.response.decode)(response).ok_or(CallError::Unknown(Cause::Malformed))
    }
}

impl<Q> StreamMethod<Q> {
    /// `name` is as for a [`Method`].
    pub const fn new(name: &'static str, request: Codec<Q>) -> StreamMethod<Q> {
        StreamMethod { name, request }
    }
}
