//! The Watch service: each watch is opened at every replica, and what they tell is merged.
//!
//! A watch without a start begins right after a read that is ordered here, so that all replicas begin at the same revision.
//! Progress notifications are not offered: how far a replica is says nothing of what is agreed.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use etcd_proto::{Channel, Streaming, Unary, encode, etcdserverpb as pb, mvccpb::Event};
use pb::WatchClient;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::agreement::Question;
use crate::ballot::Ballot;
use crate::merge::Merge;
use crate::routes::Replies;
use crate::{MESSAGE_BYTES_MAX, Proxy};

/// Answers that wait for their client; beyond that the replicas wait too.
const ANSWERS_MAX: usize = 64;

/// Before a replica is asked again that has ended a watch.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);

type Answers = mpsc::Sender<Result<pb::WatchResponse, Status>>;
/// What one replica tells.
type News = mpsc::Receiver<pb::WatchResponse>;

pub(crate) fn start(proxy: Proxy, requests: tonic::Streaming<Bytes>) -> Replies {
    let (answers, output) = mpsc::channel(ANSWERS_MAX);
    tokio::spawn(serve(proxy, requests.into(), answers));
    Box::pin(ReceiverStream::new(output).map(|answer| Ok(encode(&answer?))))
}

/// One client's stream. Its watches end with it.
async fn serve(proxy: Proxy, mut requests: Streaming<pb::WatchRequest>, answers: Answers) {
    let mut watches = JoinSet::new();
    let mut open: BTreeMap<i64, AbortHandle> = BTreeMap::new();
    let mut next_id = 0;
    loop {
        let request = tokio::select! {
            request = requests.message() => request,
            () = answers.closed() => return,
        };
        let Ok(Some(request)) = request else { return };
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let id = if create.watch_id != 0 { create.watch_id } else { next_id };
                next_id = next_id.max(id + 1);
                let watch = watches.spawn(watch(proxy.clone(), create, id, answers.clone()));
                open.insert(id, watch);
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                if let Some(watch) = open.remove(&cancel.watch_id) {
                    watch.abort();
                    let watch_id = cancel.watch_id;
                    let header = Some(pb::ResponseHeader::default());
                    let cancelled =
                        pb::WatchResponse { header, watch_id, canceled: true, ..Default::default() };
                    answers.send(Ok(cancelled)).await.ok(); // a client that is gone needs no answer
                }
            }
            Some(RequestUnion::ProgressRequest(_)) | None => {}
        }
    }
}

/// One watch, from its creation on.
async fn watch(proxy: Proxy, mut create: pb::WatchCreateRequest, id: i64, answers: Answers) {
    let read = proxy.order(Question::of(&of_now())).await;
    let now = match read.and_then(|read| pb::RangeRequest::decode_response(read.into_inner())) {
        Ok(read) => read.header.unwrap_or_default(),
        Err(status) => return drop(answers.send(Err(status)).await),
    };
    if create.start_revision == 0 {
        create.start_revision = now.revision + 1;
    }
    let created = pb::WatchResponse { header: Some(now), watch_id: id, created: true, ..Default::default() };
    if answers.send(Ok(created)).await.is_err() {
        return;
    }
    (create.watch_id, create.progress_notify, create.fragment) = (0, false, false);
    let (replicas, needed) = (proxy.replicas.all(), proxy.replicas.needed());
    let mut merge = Merge::new(replicas.len(), needed, create.start_revision);
    let mut ends = Ballot::new(needed);
    let mut watches = JoinSet::new();
    let mut listen = |replica: &Channel| {
        let (told, news) = mpsc::channel(1);
        watches.spawn(follow(replica.clone(), create.clone(), told));
        news
    };
    let mut all: Vec<News> = replicas.iter().map(&mut listen).collect();
    while let Some((index, news)) = poll_fn(|cx| next(&mut all, &merge, cx)).await {
        if news.canceled {
            let (compact_revision, cancel_reason) = (news.compact_revision, news.cancel_reason);
            if let Some((compact_revision, cancel_reason)) = ends.count((compact_revision, cancel_reason)) {
                let cancelled = pb::WatchResponse {
                    header: Some(now),
                    watch_id: id,
                    canceled: true,
                    compact_revision,
                    cancel_reason,
                    ..Default::default()
                };
                return drop(answers.send(Ok(cancelled)).await);
            }
            continue;
        }
        for (revision, events) in by_revision(news.events) {
            merge.tell(index, revision, events);
        }
        let agreed: Vec<(i64, Vec<Event>)> = std::iter::from_fn(|| merge.next()).collect();
        let Some((revision, _)) = agreed.last() else { continue };
        let header = Some(pb::ResponseHeader { revision: *revision, ..now });
        let events = agreed.into_iter().flat_map(|(_, events)| events).collect();
        let news = pb::WatchResponse { header, watch_id: id, events, ..Default::default() };
        if answers.send(Ok(news)).await.is_err() {
            return;
        }
    }
    answers.send(Err(Status::unavailable("the replicas do not agree on this watch"))).await.ok();
}

/// What the next replica tells that may be listened to; `None` once all have ended.
fn next<T: PartialEq>(
    all: &mut [News],
    merge: &Merge<T>,
    cx: &mut Context<'_>,
) -> Poll<Option<(usize, pb::WatchResponse)>> {
    let mut has_ended = true;
    for (index, news) in all.iter_mut().enumerate() {
        // A replica that is too far ahead gets room once another one's events are agreed.
        match if merge.has_room(index) { news.poll_recv(cx) } else { Poll::Pending } {
            Poll::Ready(Some(news)) => return Poll::Ready(Some((index, news))),
            Poll::Ready(None) => {}
            Poll::Pending => has_ended = false,
        }
    }
    if has_ended { Poll::Ready(None) } else { Poll::Pending }
}

/// Passes on what one replica tells, from wherever it was when its connection was lost, until the watch is over.
async fn follow(replica: Channel, mut create: pb::WatchCreateRequest, told: mpsc::Sender<pb::WatchResponse>) {
    while !told.is_closed() {
        if let Ok(mut answers) = open(&replica, &create).await {
            while let Ok(Some(answer)) = answers.message().await {
                let latest =
                    answer.events.iter().filter_map(|event| event.kv.as_ref()).map(|kv| kv.mod_revision);
                create.start_revision = latest.max().map_or(create.start_revision, |latest| latest + 1);
                let is_over = answer.canceled;
                if told.send(answer).await.is_err() || is_over {
                    return;
                }
            }
        }
        tokio::time::sleep(RECONNECT_AFTER).await;
    }
}

async fn open(
    replica: &Channel,
    create: &pb::WatchCreateRequest,
) -> Result<Streaming<pb::WatchResponse>, Status> {
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create.clone())) };
    // The stream of requests must stay open as long as the watch.
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    let mut client = WatchClient::new(replica.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    Ok(client.watch(requests).await?.into_inner())
}

/// Reads nothing but the revision.
fn of_now() -> pb::RangeRequest {
    pb::RangeRequest { key: vec![0].into(), count_only: true, ..Default::default() }
}

fn by_revision(events: Vec<Event>) -> Vec<(i64, Vec<Event>)> {
    let mut groups: Vec<(i64, Vec<Event>)> = Vec::new();
    for event in events {
        let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        match groups.last_mut() {
            Some((last, group)) if *last == revision => group.push(event),
            _ => groups.push((revision, vec![event])),
        }
    }
    groups
}
