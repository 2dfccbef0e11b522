//! Encodes a stream's responses into chunks of bytes, as fast as the client reads them.
//!
//! ```text
//!   │ head, small event, small event, head, small event │ large event, shared by all streams │ small event, head … │
//! ```
//!
//! Chunks are not aligned with responses. So a client that stops reading holds one small chunk of its own, however large its response
//! is, and an idle one holds none (`BoundedWatchMemory`).

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use etcd_machine::Revision;
use etcd_proto::etcdserverpb::ResponseHeader;
use tokio_stream::Stream;
use tonic::Status;

use crate::grpc;
use crate::watch_hub::frame::{Frame, announce_event};

/// A piece that is made for one stream, at most: what a frame of HTTP/2 holds with every client.
const PIECE_BYTES: usize = 16 << 10;

/// What is left of a piece when nothing more is begun in it. An event that is half as large is not copied, but a piece of its own.
const ROOM_BYTES: usize = 4 << 10;

/// See the module's description.
pub(super) struct Chunks<Frames, Header> {
    frames: Frames,
    header: Header,
    /// What is left of the response that is begun.
    events: std::vec::IntoIter<Bytes>,
    /// What follows the last piece at once: a large event, or why the stream ends.
    next: Option<Result<Bytes, Status>>,
}

impl<Frames, Header: Fn(Revision) -> ResponseHeader> Chunks<Frames, Header> {
    pub(super) fn new(frames: Frames, header: Header) -> Chunks<Frames, Header> {
        Chunks { frames, header, events: Vec::new().into_iter(), next: None }
    }

    fn begin(&mut self, frame: Frame, piece: &mut Vec<u8>) -> Result<(), Status> {
        let event_bytes = frame.event_bytes();
        let header = (self.header)(frame.revision);
        let (head, events) = frame.into_parts(header);
        let head = grpc::encode_beginning(&head, event_bytes)?;
        piece.reserve((head.len() + event_bytes).min(PIECE_BYTES - piece.len()));
        piece.extend_from_slice(&head);
        self.events = events.into_iter();
        Ok(())
    }

    fn add(&mut self, event: Bytes, piece: &mut Vec<u8>) {
        announce_event(&event, piece);
        if event.len() < ROOM_BYTES / 2 {
            piece.extend_from_slice(&event)
        } else {
            self.next = Some(Ok(event))
        }
    }
}

impl<Frames, Header> Stream for Chunks<Frames, Header>
where
    Frames: Stream<Item = Result<Frame, Status>> + Unpin,
    Header: Fn(Revision) -> ResponseHeader + Unpin,
{
    type Item = Result<Bytes, Status>;

    /// `frames` is asked again after its end.
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut piece = Vec::new();
        while self.next.is_none() && piece.len() <= PIECE_BYTES - ROOM_BYTES {
            if let Some(event) = self.events.next() {
                self.add(event, &mut piece);
                continue;
            }
            self.events = Vec::new().into_iter();
            match Pin::new(&mut self.frames).poll_next(cx) {
                Poll::Ready(Some(frame)) => {
                    self.next = frame.and_then(|frame| self.begin(frame, &mut piece)).err().map(Err);
                }
                Poll::Pending if piece.is_empty() => return Poll::Pending,
                Poll::Pending | Poll::Ready(None) => break,
            }
        }
        Poll::Ready(if piece.is_empty() { self.next.take() } else { Some(Ok(piece.into())) })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use prost::Message;
    use tokio_stream::StreamExt;

    use super::*;
    use etcd_proto::{etcdserverpb as pb, mvccpb};

    fn event(value_bytes: usize) -> mvccpb::Event {
        let kv = mvccpb::KeyValue { value: vec![7; value_bytes].into(), ..Default::default() };
        mvccpb::Event { kv: Some(kv), ..Default::default() }
    }

    fn header(revision: Revision) -> ResponseHeader {
        ResponseHeader { revision, ..Default::default() }
    }

    fn frame(response: &pb::WatchResponse) -> Frame {
        let events = response.events.iter().map(|event| event.encode_to_vec().into());
        Frame::of_events(response.watch_id, 5, events.collect())
    }

    fn response(watch_id: i64, values: &[usize]) -> pb::WatchResponse {
        let events = values.iter().copied().map(event).collect();
        pb::WatchResponse { header: Some(header(5)), watch_id, events, ..Default::default() }
    }

    /// The pieces that can be had without waiting, where nothing comes after `frames`.
    fn ready(frames: Vec<Result<Frame, Status>>) -> Vec<Result<Bytes, Status>> {
        let mut pieces = Chunks::new(tokio_stream::iter(frames).chain(tokio_stream::pending()), header);
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let next = || match Pin::new(&mut pieces).poll_next(&mut cx) {
            Poll::Ready(piece) => piece,
            Poll::Pending => None,
        };
        std::iter::from_fn(next).collect()
    }

    fn responses(pieces: &[Bytes]) -> Vec<pb::WatchResponse> {
        let mut bytes = Bytes::from(pieces.concat());
        let next = || {
            assert_eq!(bytes.try_get_u8().ok()?, 0, "it is not compressed");
            let len = bytes.get_u32() as usize;
            Some(pb::WatchResponse::decode(bytes.split_to(len)).unwrap())
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn pieces_are_the_responses_and_each_is_small_or_shared() {
        for seed in 0..100 {
            let mut rng = types::Rng::keyed(seed, &[]);
            let drawn = |watch_id| {
                let most = *rng.pick(&[10, 2_200, 40_000]).unwrap();
                let values: Vec<usize> = (0..rng.below(40)).map(|_| rng.below(most) as usize).collect();
                response(watch_id, &values)
            };
            let sent: Vec<pb::WatchResponse> = (0..8).map(drawn).collect();
            let frames: Vec<Frame> = sent.iter().map(frame).collect();
            let pieces = ready(frames.iter().cloned().map(Ok).collect());
            let pieces: Vec<Bytes> = pieces.into_iter().map(Result::unwrap).collect();
            assert!(responses(&pieces) == sent, "seed {seed}");
            let events = || frames.iter().flat_map(|frame| &frame.events);
            let is_shared = |piece: &Bytes| events().any(|event| event.as_ptr() == piece.as_ptr());
            assert!(pieces.iter().all(|piece| piece.len() <= PIECE_BYTES || is_shared(piece)), "seed {seed}");
        }
    }

    #[test]
    fn small_responses_go_out_together_and_before_the_error_that_follows_them() {
        let sent = [response(1, &[10]), response(2, &[10, 10])];
        let frames = sent.iter().map(frame).map(Ok).chain([Err(Status::unavailable("stopped"))]);
        let [Ok(piece), Err(status)] = &ready(frames.collect())[..] else {
            panic!("one piece, and the error")
        };
        assert_eq!(responses(std::slice::from_ref(piece)), sent);
        assert_eq!(status.message(), "stopped");
    }
}
