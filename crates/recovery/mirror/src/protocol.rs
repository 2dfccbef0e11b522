//! The calls between two clusters. Each is a `POST` to the client port, and its messages have the encoding of `types::Wire`.
//!
//! ```text
//!   request := message        response := (length:u32 message crc32c:u32)* 0:u32        a response without that end has failed
//! ```

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use keyspaces::{GroupId, Version};
use recovery_core::mirror::{Part, Role};
use replica_reader::Cut;
use types::{Slot, Wire};

use crate::Result;
use crate::error::{AnswerError, Error};
use crate::groups::Handback;

/// The name of the call follows.
pub(crate) const PATH: &str = "/althing/v1/mirror/peer/";
pub(crate) const MEDIA_TYPE: &str = "application/octet-stream";

/// `bool` → [`Hello`].
pub(crate) const HELLO: &str = "hello";
/// The mirror's timeline → [`Description`].
pub(crate) const DESCRIBE: &str = "describe";
/// [`Fetch`] → [`Fetched`].
pub(crate) const FETCH: &str = "fetch";
/// [`Fetch`] with the group as its last cursor → its slot, and then the chunks of a checkpoint.
pub(crate) const BASE: &str = "base";
/// [`RingRequest`] → each `Page`.
pub(crate) const PAGES: &str = "pages";
/// [`Cursor`] → `Digest`.
pub(crate) const BEGIN_DIGEST: &str = "begin-digest";
/// `Digest` → `Option<u128>`.
pub(crate) const POLL_DIGEST: &str = "poll-digest";
/// [`Handover`] → `bool`. It checks that the source could become the mirror.
pub(crate) const PREPARE: &str = "prepare";
/// [`Handover`] → `bool`.
pub(crate) const FREEZE: &str = "freeze";
/// The new primary's timeline → `Vec<Attachment>`.
pub(crate) const HANDBACK: &str = "handback";
/// [`Handover`] → [`Role`].
pub(crate) const SUPERSEDE: &str = "supersede";
/// `Inquiry` → `Standing`. It needs no login, since a source has none for its mirror.
pub(crate) const STANDING: &str = "standing";

/// In a mirror's [`FETCH`]: its members' client URLs, separated by commas.
pub(crate) const URLS_HEADER: &str = "althing-mirror-urls";
/// In a mirror's calls: [`Role::log`], in hexadecimal. Without it, that is 0.
pub(crate) const HISTORY_HEADER: &str = "althing-mirror-history";

/// The error code with which a source says that it lacks entries which its mirror has.
pub(crate) const DIVERGED: &str = "diverged";

/// A checkpoint's chunk or an entry can be nearly as large as a frame between members.
const MESSAGE_BYTES_MAX: usize = 1 << 30;
/// The most that is allocated for a message before its bytes have come, since its length may be damaged.
const RESERVED_BYTES_MAX: usize = 64 << 20;
/// A response that pauses for longer has failed.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);

pub(crate) type Messages = BoxStream<'static, Result<Bytes>>;

pub(crate) struct Hello {
    pub(crate) role: Role,
    pub(crate) version: Version,
}

pub(crate) struct Description {
    /// The source's last fork as it stores it, or nothing.
    pub(crate) fork: String,
    /// Its members' client URLs.
    pub(crate) urls: Vec<String>,
}

/// The last entry of one of the source's groups that a mirror has received.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    pub(crate) group: GroupId,
    pub(crate) slot: Slot,
    /// A hash of that entry, or an archive's lineage. It shows a loss that no fork has recorded, as on old disks or before cluster version 6.
    pub(crate) fingerprint: Option<u64>,
}

#[derive(Clone)]
pub(crate) struct Fetch {
    pub(crate) mirror: u64,
    pub(crate) timeline: u64,
    pub(crate) cursors: Vec<Cursor>,
    /// The cut to go on towards. Without one, the source takes a new one.
    pub(crate) cut: Option<Cut>,
    pub(crate) lag_ms: Option<u64>,
}

pub(crate) struct Fetched {
    /// It has every group of its catalog.
    pub(crate) cut: Cut,
    pub(crate) version: Version,
    pub(crate) runs: Vec<Run>,
    /// The groups whose next entries are gone.
    pub(crate) lost: Vec<GroupId>,
}

/// The entries that follow a cursor, as `Action::Entries` takes them.
pub(crate) struct Run {
    pub(crate) group: GroupId,
    pub(crate) payloads: Vec<Bytes>,
    /// For the cursor after them.
    pub(crate) fingerprint: Option<u64>,
}

pub(crate) struct RingRequest {
    pub(crate) timeline: u64,
    pub(crate) ring: Part,
}

#[derive(Clone, Default)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

/// A mirror that takes its source's place.
pub(crate) struct Handover {
    pub(crate) role: Role,
    pub(crate) version: Version,
    /// Its members' client URLs, and the login for them.
    pub(crate) urls: Vec<String>,
    pub(crate) login: Login,
}

/// A part of the new primary that the old source need not copy. A ring has no `handback`.
pub(crate) struct Attachment {
    pub(crate) part: Part,
    pub(crate) handback: Option<Handback>,
}

types::wire_fields! {
    Hello { role, version }
    Description { fork, urls }
    Cursor { group, slot, fingerprint }
    Fetch { mirror, timeline, cursors, cut, lag_ms }
    Fetched { cut, version, runs, lost }
    Run { group, payloads, fingerprint }
    RingRequest { timeline, ring }
    Login { user, password }
    Handover { role, version, urls, login }
    Attachment { part, handback }
}

impl Run {
    /// From records as a log stores them.
    pub(crate) fn of(group: GroupId, records: Vec<Bytes>, fingerprint: Option<u64>) -> Result<Run> {
        let payload = |record| match node::decode_entry(record)? {
            (_, state_machine::Content::Commands(payload)) => Some(payload),
            _ => Some(Bytes::new()),
        };
        let payloads = records.into_iter().map(payload).collect::<Option<_>>();
        Ok(Run { group, payloads: payloads.ok_or(Error::UndecodableEntry)?, fingerprint })
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.payloads.iter().map(Bytes::len).sum()
    }
}

pub(crate) fn decode<T: Wire>(message: Bytes) -> Result<T> {
    Ok(T::from_bytes(message)?)
}

/// The messages of a call's answer. A caller reads only the last, so an empty one after each `interval` shows that the work goes on.
///
/// An error within the first interval is returned, and so reaches the caller with its cause.
pub(crate) async fn kept_alive(
    mut answer: BoxFuture<'static, Result<Bytes>>,
    interval: Duration,
) -> Result<Messages> {
    if let Ok(message) = tokio::time::timeout(interval, &mut answer).await {
        return Ok(stream::iter([Ok(message?)]).boxed());
    }
    let messages = stream::unfold(Some(answer), move |answer| async move {
        let mut answer = answer?;
        Some(match tokio::time::timeout(interval, &mut answer).await {
            Ok(message) => (message, None),
            Err(_) => (Ok(Bytes::new()), Some(answer)),
        })
    });
    Ok(messages.boxed())
}

/// The bytes of a response.
pub(crate) fn framed(messages: Messages) -> Messages {
    let frame = |message: Bytes| {
        let [length, checksum] = [message.len() as u32 + 4, crc32c::crc32c(&message)]
            .map(|number| Bytes::copy_from_slice(&number.to_le_bytes()));
        stream::iter([length, message, checksum].map(Ok))
    };
    messages.map_ok(frame).try_flatten().chain(stream::iter([Ok(Bytes::from_static(&[0; 4]))])).boxed()
}

/// The messages of a response. A damaged one is an error, so that it is fetched again and never reaches the relay log.
pub(crate) fn verified(bytes: Messages) -> Messages {
    let verify = |frame: Bytes| match frame.split_last_chunk() {
        Some((message, checksum)) if crc32c::crc32c(message) == u32::from_le_bytes(*checksum) => {
            Ok(frame.slice(..message.len()))
        }
        _ => Err(AnswerError::Damaged.into()),
    };
    unframed(bytes, 0).map(move |frame| frame.and_then(verify)).boxed()
}

/// The frames of a response, or of a backup file of the same form, after its first `header_bytes`.
pub(crate) fn unframed(bytes: Messages, header_bytes: usize) -> Messages {
    let next =
        |mut reader: FrameReader| async move { Ok(reader.next_frame().await?.map(|frame| (frame, reader))) };
    stream::try_unfold(FrameReader { bytes, unread: Bytes::new(), header_bytes }, next).boxed()
}

struct FrameReader {
    bytes: Messages,
    /// The rest of the last piece of `bytes`.
    unread: Bytes,
    /// What is still to be skipped.
    header_bytes: usize,
}

impl FrameReader {
    async fn next_frame(&mut self) -> Result<Option<Bytes>> {
        let header_bytes = std::mem::take(&mut self.header_bytes);
        self.take(header_bytes).await?;
        match self.take(4).await?.get_u32_le() as usize {
            0 => {
                // A connection is used again only if its response was read to the end.
                while self.bytes.try_next().await?.is_some() {}
                Ok(None)
            }
            length if length > MESSAGE_BYTES_MAX => Err(AnswerError::TooLong(length).into()),
            length => self.take(length).await.map(Some),
        }
    }

    /// The buffer has the exact size, since one that grows by doubling would hold a large message up to three times.
    async fn take(&mut self, length: usize) -> Result<Bytes> {
        let mut taken = Vec::with_capacity(length.min(RESERVED_BYTES_MAX));
        while taken.len() < length {
            if self.unread.is_empty() {
                self.unread = self.bytes.try_next().await?.ok_or(AnswerError::BrokenOff(None))?;
            }
            taken.extend_from_slice(&self.unread.split_to(self.unread.len().min(length - taken.len())));
        }
        Ok(taken.into())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn collected(messages: Messages) -> Result<Vec<Bytes>> {
        messages.try_collect().now_or_never().expect("nothing waits")
    }

    #[tokio::test]
    async fn a_slow_answer_comes_after_empty_messages() {
        let (sender, answer) = tokio::sync::oneshot::channel();
        let messages = kept_alive(answer.map(|it| Ok(it.unwrap())).boxed(), Duration::from_millis(1)).await;
        let mut received = verified(framed(messages.unwrap()));
        assert_eq!(received.try_next().await.unwrap().unwrap(), "");
        sender.send(Bytes::from("entries")).unwrap();
        assert_eq!(collected(received).unwrap(), ["entries"]);
    }

    #[test]
    fn a_response_is_read_in_any_pieces_and_fails_if_it_is_cut_short_or_damaged() {
        let messages = [Bytes::from("a"), Bytes::from(vec![7; 300])];
        let whole = collected(framed(stream::iter(messages.clone().map(Ok)).boxed())).unwrap().concat();
        let read = |bytes: &[u8], piece: usize| {
            let pieces: Vec<_> = bytes.chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
            collected(verified(stream::iter(pieces).boxed()))
        };
        for piece in [1, 3, 1000] {
            assert_eq!(read(&whole, piece).unwrap(), messages);
        }
        for length in 0..whole.len() {
            assert!(read(&whole[..length], 7).is_err(), "{length} bytes");
            let mut damaged = whole.clone();
            damaged[length] ^= 0x10;
            assert!(read(&damaged, 7).is_err(), "byte {length} is damaged");
        }
    }
}
