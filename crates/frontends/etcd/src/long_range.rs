//! A unary Range of any size in bounded memory.
//!
//! ```text
//!   first page ── is it all? ──yes──▶ one message
//!                     └──no──▶ measure the rest ──▶ prefix, header, count ──▶ page ──▶ page ──▶ …
//! ```
//!
//! gRPC says how long a message is before its first byte. So a long range is read twice, both times in pages and from the same
//! state: first to measure it, then while it is sent. Whoever lists gigabytes costs a few pages, and not the server.

use std::sync::Arc;

use bytes::Bytes;
use etcd_proto::etcdserverpb as pb;
use kv::{Listing, Page, RangeResponse, ReadError, Revision};
use node::StateEngine;
use prost::Message;
use tokio_stream::StreamExt;
use tonic::Status;

use crate::context::ServerContext;
use crate::convert;
use crate::grpc::{Body, Reply, chunked_message, encode_beginning};
use crate::range_stream::read_on;

/// What is answered as a whole: as much as gRPC's clients take unless they are told otherwise. Longer ranges are measured in
/// pages of this size.
const PAGE_BYTES: usize = 4 << 20;

/// The answer to a range.
pub(crate) enum RangeReply {
    Whole(pb::RangeResponse),
    Long(Body),
}

impl Reply for RangeReply {
    fn into_body(self) -> Result<Body, Status> {
        match self {
            RangeReply::Whole(response) => response.into_body(),
            RangeReply::Long(body) => Ok(body),
        }
    }
}

/// What measuring a range came to.
pub(crate) enum Measured {
    /// All of it, and the store's revision.
    Whole(Revision, RangeResponse),
    /// From where it is read again, everything but the pairs, and how long those are on the wire.
    Long(Box<Listing<StateEngine>>, RangeResponse, usize),
}

impl Measured {
    /// Reads a range that has the order of keys and no filters.
    pub(crate) fn of(listing: Listing<StateEngine>) -> Result<Measured, ReadError> {
        let mut ahead = listing.clone();
        let Page { part, is_last } = ahead.page(PAGE_BYTES.min(budget::memory::buffer_bytes_max()))?;
        if is_last {
            return Ok(Measured::Whole(listing.revision(), part));
        }
        let mut pairs_len = pairs_of(part).encoded_len();
        loop {
            let Page { part, is_last } = ahead.page(PAGE_BYTES)?;
            let rest = RangeResponse { kvs: Vec::new(), ..part };
            pairs_len = pairs_len.saturating_add(pairs_of(part).encoded_len());
            if is_last {
                return Ok(Measured::Long(Box::new(listing), rest, pairs_len));
            }
        }
    }

    /// The answer.
    ///
    /// # Errors
    /// `ResourceExhausted` if it is larger than a message can be.
    pub(crate) fn answer(self, context: &Arc<ServerContext>) -> Result<RangeReply, Status> {
        let (listing, rest, pairs_len) = match self {
            Measured::Whole(revision, response) => {
                let response = convert::range_response(Some(context.header(revision)), response);
                return Ok(RangeReply::Whole(response));
            }
            Measured::Long(listing, rest, pairs_len) => (listing, rest, pairs_len),
        };
        let header = Some(context.header(listing.revision()));
        let beginning = encode_beginning(&convert::range_response(header, rest), pairs_len)?;
        let pairs =
            read_on(context.clone(), *listing, |page| Bytes::from(pairs_of(page.part).encode_to_vec()));
        Ok(RangeReply::Long(chunked_message(tokio_stream::once(Ok(beginning)).chain(pairs))))
    }
}

/// A message with nothing but the pairs: parts of a message in a row are the message.
fn pairs_of(part: RangeResponse) -> pb::RangeResponse {
    convert::range_response(None, RangeResponse { kvs: part.kvs, ..RangeResponse::default() })
}
