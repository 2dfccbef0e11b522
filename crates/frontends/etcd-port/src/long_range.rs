//! A unary Range of any size in bounded memory.
//!
//! ```text
//!   read and encode, in steps ── has it ended? ──yes──▶ prefix, header, count ──▶ the pairs
//!                                      └──no──▶ measure the rest ──▶ prefix, header, count ──▶ the pairs so far ──▶ page ──▶ page …
//! ```
//!
//! gRPC says how long a message is before its first byte. So the keys that follow a range's first megabytes are read twice from the same
//! state: first to measure them, then while they are sent. Large values are read once. A listing of gigabytes takes only megabytes of memory.

use std::sync::Arc;

use budget::memory::{Buffer, buffer_bytes_max, counted};
use bytes::Bytes;
use etcd_machine::{KeyValue, Listing, Measured, RangeRequest, RangeResponse, ReadError, Revision};
use etcd_proto::etcdserverpb as pb;
use tokio_stream::StreamExt;
use tonic::Status;

use crate::call::Call;
use crate::context::ServerContext;
use crate::encode::{pair_field_len, put_pair_field};
use crate::grpc::{Body, Reply, chunked_message, encode_beginning};
use crate::range_stream::{STEP, read_on};
use crate::{auth, convert};

/// What is encoded before anything is sent: as much as gRPC's clients take unless they are told otherwise.
const HEAD_BYTES_MAX: usize = 4 << 20;

/// The pairs that one step reads of that.
const PAGE_BYTES: usize = 512 << 10;

/// A smaller answer is copied into one piece, which costs less than a stream of pieces.
const JOINED_BYTES_MAX: usize = 64 << 10;

/// `RangeResponse.kvs`.
const KVS_FIELD: u32 = 2;

/// The answer to a range.
pub(crate) enum RangeReply {
    Whole(pb::RangeResponse),
    Encoded(Body),
}

impl Reply for RangeReply {
    fn into_body(self) -> Result<Body, Status> {
        match self {
            RangeReply::Whole(response) => response.into_body(),
            RangeReply::Encoded(body) => Ok(body),
        }
    }
}

/// A range whose length is known.
pub(crate) struct LongRange {
    revision: Revision,
    /// The response without its pairs.
    totals: RangeResponse,
    head: Head,
    /// What follows the head, and its encoded length.
    rest: Option<(Box<Listing>, usize)>,
}

/// The first pairs, encoded. Parts of a message in a row are the message.
#[derive(Default)]
struct Head {
    first_key: Option<Bytes>,
    parts: Vec<Bytes>,
    len: usize,
    held: Buffer,
}

impl Head {
    /// Takes the pairs out of `response`.
    fn add(&mut self, response: &mut RangeResponse) {
        let kvs = std::mem::take(&mut response.kvs);
        let Some(first) = kvs.first() else { return };
        self.first_key.get_or_insert_with(|| first.key.clone());
        let part = encode_pairs(&kvs);
        self.len += part.len();
        self.held.set(self.len);
        self.parts.push(part);
    }
}

/// Reads the head of a range that has the order of keys and no filters, and measures the rest, a step at a time.
pub(crate) async fn read(
    context: &ServerContext,
    call: &Call,
    request: RangeRequest,
) -> Result<LongRange, ReadError> {
    let limit = request.limit;
    let listing = context.reader_by(&call.caller).within(STEP).list(request)?;
    let range = measure(context, listing).await?;
    if let Some(first_key) = &range.head.first_key {
        let count = if limit > 0 { range.totals.count.min(limit) } else { range.totals.count };
        auth::note_keys(context, call, first_key, count.unsigned_abs());
    }
    Ok(range)
}

async fn measure(context: &ServerContext, mut listing: Listing) -> Result<LongRange, ReadError> {
    let (revision, mut head) = (listing.revision(), Head::default());
    let page_bytes = || PAGE_BYTES.min(buffer_bytes_max());
    while head.len < HEAD_BYTES_MAX.min(buffer_bytes_max()) {
        let step = move || {
            let mut page = listing.page(page_bytes());
            page.iter_mut().for_each(|page| head.add(&mut page.part));
            (page, listing, head)
        };
        let page;
        (page, listing, head) = context.read_steps.run(step).await;
        let page = page?;
        if page.is_last {
            return Ok(LongRange { revision, totals: page.part, head, rest: None });
        }
    }
    let (mut measure, mut held) = (listing.measure(page_bytes()), Buffer::default());
    loop {
        let encoded_len = |kv: KeyValue, value_len| pair_field_len(KVS_FIELD, &kv, value_len);
        let found;
        (found, measure) = context.read_steps.run(move || (measure.step(encoded_len), measure)).await;
        match found? {
            None => held.set(measure.held_bytes()),
            Some(Measured::Whole(_, mut totals)) => {
                head.add(&mut totals);
                return Ok(LongRange { revision, totals, head, rest: None });
            }
            Some(Measured::Long(listing, totals, len)) => {
                return Ok(LongRange { revision, totals, head, rest: Some((listing, len)) });
            }
        }
    }
}

/// The answer.
///
/// # Errors
/// `ResourceExhausted` if it is larger than a message can be.
pub(crate) fn answer(context: &Arc<ServerContext>, range: LongRange) -> Result<RangeReply, Status> {
    let LongRange { revision, totals, head, rest } = range;
    let pairs_len = head.len + rest.as_ref().map_or(0, |(_, len)| *len);
    let totals = convert::range_response(Some(context.header(revision)), totals);
    let mut parts = vec![encode_beginning(&totals, pairs_len)?];
    parts.extend(head.parts.into_iter().map(counted));
    if rest.is_none() && pairs_len < JOINED_BYTES_MAX {
        return Ok(RangeReply::Encoded(Body::Message(parts.concat().into())));
    }
    let parts = tokio_stream::iter(parts).map(Ok);
    Ok(RangeReply::Encoded(match rest {
        None => chunked_message(parts),
        Some((listing, _)) => chunked_message(
            parts.chain(read_on(context.clone(), *listing, |page| encode_pairs(&page.part.kvs))),
        ),
    }))
}

fn encode_pairs(kvs: &[KeyValue]) -> Bytes {
    let mut out =
        Vec::with_capacity(kvs.iter().map(|kv| pair_field_len(KVS_FIELD, kv, kv.value.len())).sum());
    kvs.iter().for_each(|kv| put_pair_field(KVS_FIELD, kv, &mut out));
    out.into()
}
