//! RangeStream: a range of any size, of one revision, in parts that every client can take (`etcd-api.md` §4.4).
//!
//! One part is read when the one before has been taken, so that a listing takes the memory of a few parts, whatever it lists.

use std::sync::Arc;
use std::time::Duration;

use etcd_machine::{Listing, Page, ReadLimit, SortOrder, SortTarget};
use etcd_proto::ReplyMode;
use etcd_proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::auth;
use crate::call::Call;
use crate::context::ServerContext;
use crate::convert;
use crate::errors;

/// Bytes in the first part, so that it comes soon. Each part may be twice as large as the one before, up to what a request
/// may have.
const FIRST_BYTES: usize = 16 << 10;
const PAGE_BYTES_MAX: usize = 4 << 20;

/// What a read may do in one turn, before the next client's read gets one.
pub(crate) const STEP: ReadLimit = ReadLimit { keys: 4096, bytes: PAGE_BYTES_MAX };

/// How long the state is held still for a client that takes nothing. After that the rest is read from what is there then, at the
/// same revision.
const PATIENCE: Duration = Duration::from_secs(5);

pub(crate) async fn range_stream(
    context: &Arc<ServerContext>,
    call: Call,
    request: pb::RangeRequest,
) -> Result<ReceiverStream<Result<pb::RangeStreamResponse, Status>>, Status> {
    let serializable = request.serializable;
    let request = convert::range(request).map_err(errors::of_kv)?;
    etcd_machine::validate_range(&request).map_err(errors::of_kv)?;
    check(&request)?;
    if call.reply_mode != ReplyMode::Local {
        return Err(errors::unsupported("a RangeStream that goes through the log"));
    }
    if !serializable {
        context.key_barrier(&call, || etcd_machine::needs_of_range(&request)).await?;
    }
    let listing = context.reader_by(&call.caller).within(STEP).list(request).map_err(errors::of_read)?;
    let (header, context) = (context.header(listing.revision()), context.clone());
    Ok(read_on(context.clone(), listing, move |Page { part, is_last }| {
        auth::note_read(&context, &call, &part.kvs);
        let header = is_last.then_some(header);
        pb::RangeStreamResponse { range_response: Some(convert::range_response(header, part)) }
    }))
}

/// Reads page after page, each when the one before has been taken, and makes something of each.
pub(crate) fn read_on<T: Send + 'static>(
    context: Arc<ServerContext>,
    listing: Listing,
    make: impl Fn(Page) -> T + Send + 'static,
) -> ReceiverStream<Result<T, Status>> {
    let (parts, output) = mpsc::channel(1);
    serving::spawn(async move { send(&context, listing, &parts, make).await });
    ReceiverStream::new(output)
}

/// Parts can be sent as they are read only in the order of keys. A target without an order sorts, too; etcd overlooks that, and
/// lists some keys twice and others never.
fn check(request: &etcd_machine::RangeRequest) -> Result<(), Status> {
    if !is_in_order(request) {
        return Err(errors::STREAM_SORTED.into());
    }
    if request.is_filtered() {
        return Err(errors::STREAM_FILTERED.into());
    }
    Ok(())
}

/// Whether the answer has the order of keys.
pub(crate) fn is_in_order(request: &etcd_machine::RangeRequest) -> bool {
    request.sort_target == SortTarget::Key && request.sort_order != SortOrder::Descend
}

async fn send<T: Send + 'static>(
    context: &ServerContext,
    mut listing: Listing,
    parts: &mpsc::Sender<Result<T, Status>>,
    make: impl Fn(Page) -> T,
) {
    // One page waits in the channel while another is sent.
    let pages = budget::memory::admit_buffer(
        2 * context.config.max_request_bytes.min(PAGE_BYTES_MAX),
        "a long etcd range",
    );
    if let Err(shortage) = pages {
        parts.send(Err(crate::errors::of_own_shortage(shortage))).await.ok();
        return;
    }
    let mut bytes_max = FIRST_BYTES;
    while let Some(room) = room(context, &mut listing, parts).await {
        bytes_max = bytes_max.min(context.config.max_request_bytes).min(PAGE_BYTES_MAX);
        let read = context.read_steps.run(move || {
            let page = listing.page(bytes_max);
            (listing, page)
        });
        let (rest, page) = read.await;
        listing = rest;
        let page = match page {
            Ok(page) => page,
            Err(error) => return room.send(Err(errors::of_read(error))),
        };
        let is_last = page.is_last;
        // A step may have found nothing but keys to count.
        if is_last || !page.part.kvs.is_empty() {
            room.send(Ok(make(page)));
        }
        if is_last {
            return;
        }
        bytes_max *= 2;
    }
}

/// Waits until the client has taken what there is. `None`: it went away, or the server stops.
async fn room<'p, T>(
    context: &ServerContext,
    listing: &mut Listing,
    parts: &'p mpsc::Sender<Result<T, Status>>,
) -> Option<mpsc::Permit<'p, Result<T, Status>>> {
    if let Ok(room) = timeout(PATIENCE, parts.reserve()).await {
        return room.ok();
    }
    listing.let_go();
    tokio::select! {
        room = parts.reserve() => room.ok(),
        () = context.stopped() => {
            parts.send(Err(crate::errors::STOPPED.into())).await.ok();
            None
        }
    }
}
