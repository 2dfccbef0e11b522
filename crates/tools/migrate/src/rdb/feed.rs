//! The replication streams of a source's primaries, on their way into the keyspace.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use redis_machine::follow::{Change, Position, Step};
use report::failure::Failure;
use report::output;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use types::Wire;

use super::Target;
use super::replication::{Replication, Stretch};
use super::slot_guard::{SlotGuard, is_deletion};
use super::upload::with_hint;
use super::writers::LateWrites;

/// How many reads of a stream may wait here. Later ones wait in the source's buffer for its replica.
const QUEUED_MAX: usize = 4096;
const BATCH_BYTES: u64 = 512 << 10;
/// How long a stream may take to end by itself, when its source has failed.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_millis(10);

/// Why following stopped.
pub(super) enum Stop {
    Source(io::Error),
    Fatal(Failure),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Source(error)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Fatal(failure)
    }
}

/// One primary's stream.
pub(super) struct Feed {
    /// Holds the one task that reads the connection, and ends it on drop.
    reader: JoinSet<io::Result<Infallible>>,
    stretches: mpsc::Receiver<Stretch>,
    /// The part of a stretch that lay beyond the offset that was asked for.
    rest: Option<Stretch>,
    /// A step that was taken from the stream, and that the keyspace has not confirmed.
    unconfirmed: Option<Bytes>,
    /// Whether that step deletes keys.
    has_deletions: bool,
    slot_guard: Option<SlotGuard>,
    /// Where the stream can be resumed after the changes that were taken.
    pub(super) position: Position,
    /// Every change up to this offset has been taken, and no later one.
    pub(super) offset: u64,
    /// Set once no client is expected to write any more.
    pub(super) late_writes: Option<LateWrites>,
}

impl Feed {
    pub(super) fn start(mut stream: Replication) -> Feed {
        let (sender, stretches) = mpsc::channel(QUEUED_MAX);
        let mut feed = Feed::new(stream.position.clone(), stretches);
        feed.slot_guard = stream.slot_guard.take();
        feed.reader.spawn(stream.forward(sender));
        feed
    }

    fn new(position: Position, stretches: mpsc::Receiver<Stretch>) -> Feed {
        let offset = position.offset;
        Feed {
            reader: JoinSet::new(),
            stretches,
            rest: None,
            unconfirmed: None,
            has_deletions: false,
            slot_guard: None,
            position,
            offset,
            late_writes: None,
        }
    }

    /// Applies one batch of the changes up to the offset `end`, or waits a moment for them.
    pub(super) async fn advance(&mut self, target: &Target, end: u64) -> Result<(), Stop> {
        if !self.apply_batch(target, end).await? {
            self.wait().await?;
        }
        Ok(())
    }

    /// Ends the stream, and applies all that has arrived. The source may never send it again.
    pub(super) async fn close(mut self, target: &Target) -> Result<(), Failure> {
        if tokio::time::timeout(CLOSE_WAIT, self.reader.join_next()).await.is_err() {
            self.reader.shutdown().await;
        }
        loop {
            match self.apply_batch(target, u64::MAX).await {
                Ok(true) => {}
                // If slots have moved, the rest is no loss: their new owner has the keys.
                Ok(false) | Err(Stop::Source(_)) => return Ok(()),
                Err(Stop::Fatal(failure)) => return Err(failure),
            }
        }
    }

    /// Reads the stream up to the offset `end` without applying it.
    pub(super) async fn skip_to(&mut self, end: u64) -> io::Result<()> {
        self.inspect_to(end, &mut |_| {}).await
    }

    /// The same, and shows each change to `inspect`.
    pub(super) async fn inspect_to(&mut self, end: u64, inspect: &mut dyn FnMut(&Change)) -> io::Result<()> {
        while self.offset < end {
            match self.take(end) {
                Some((_, changes)) => changes.iter().for_each(&mut *inspect),
                None => self.wait().await?,
            }
        }
        Ok(())
    }

    /// `false` if nothing has arrived. If this is cancelled, the next call sends the same batch.
    async fn apply_batch(&mut self, target: &Target, end: u64) -> Result<bool, Stop> {
        if self.unconfirmed.is_none()
            && let Some((position, changes)) = self.take(end)
        {
            self.has_deletions = self.slot_guard.is_some() && changes.iter().any(is_deletion);
            self.unconfirmed = Some(Step::Advance(position, changes).to_bytes());
        }
        let Some(step) = self.unconfirmed.clone() else { return Ok(false) };
        if let Some(guard) = self.slot_guard.as_mut().filter(|_| self.has_deletions) {
            guard.check().await?;
        }
        send_encoded(target, step).await?;
        self.unconfirmed = None;
        Ok(true)
    }

    fn take(&mut self, end: u64) -> Option<Stretch> {
        let (start, mut batch) = (self.offset, Vec::new());
        while self.offset < end.min(start + BATCH_BYTES)
            && let Some((position, mut changes)) = self.rest.take().or_else(|| self.stretches.try_recv().ok())
        {
            self.offset = position.offset.min(end);
            if position.offset <= end {
                self.position = position;
            } else {
                let later = changes.split_off(changes.partition_point(|change| change.offset <= end));
                self.rest = Some((position, later));
                if let Some(last) = changes.last() {
                    (self.position.offset, self.position.db) = (last.offset, last.db);
                }
            }
            batch.extend(changes);
        }
        if let Some(late_writes) = &mut self.late_writes {
            batch.iter().for_each(|change| late_writes.record(change));
        }
        (self.offset > start).then(|| (self.position.clone(), batch))
    }

    /// Pauses, and fails if the stream has ended.
    async fn wait(&mut self) -> io::Result<()> {
        if self.stretches.is_closed()
            && self.stretches.is_empty()
            && let Some(ended) = self.reader.join_next().await
        {
            let Err(error) = ended.map_err(io::Error::other)?;
            return Err(error);
        }
        tokio::time::sleep(IDLE_PAUSE).await;
        Ok(())
    }
}

/// Applies each stream up to its offset in `ends`, and no further.
pub(super) async fn drain(target: &Target, feeds: &mut [Feed], ends: &[u64]) -> Result<(), Stop> {
    let drains = feeds.iter_mut().zip(ends).map(|(feed, &end)| async move {
        while feed.offset < end {
            feed.advance(target, end).await?;
        }
        Ok::<(), Stop>(())
    });
    try_join_all(drains).await.map(drop)
}

/// Takes a step in every shard of the keyspace.
pub(super) async fn send(target: &Target, step: Step) -> Result<(), Failure> {
    send_encoded(target, step.to_bytes()).await
}

async fn send_encoded(target: &Target, step: Bytes) -> Result<(), Failure> {
    target.post("follow", &[step]).await.map_err(|failure| with_hint(failure.into()))
}

/// Fails if the keyspace would evict keys or refuse writes once it is opened.
pub(super) async fn check_room(target: &Target) -> Result<(), Failure> {
    send(target, Step::CheckRoom).await
}

/// Reports each change of whether the copy fits into the keyspace.
#[derive(Default)]
pub(super) struct Room {
    is_lacking: bool,
}

impl Room {
    pub(super) async fn report(&mut self, target: &Target) {
        let checked = check_room(target).await;
        match (&checked, self.is_lacking) {
            (Err(failure), false) => output::warning(format_args!("a cut-over would fail now: {failure}")),
            (Ok(()), true) => eprintln!("the copy fits into the keyspace now"),
            _ => {}
        }
        self.is_lacking = checked.is_err();
    }
}

#[cfg(test)]
mod tests {
    use redis_machine::Commands;

    use super::*;

    #[test]
    fn a_feed_stops_within_a_stretch_and_loses_nothing() {
        let at = |offset, db| Position { offset, db, ..Position::default() };
        let change = |offset, db| Change { offset, db, command: Commands::default() };
        let (sender, stretches) = mpsc::channel(1);
        sender.try_send((at(50, 2), vec![change(10, 1), change(40, 2)])).unwrap();
        let mut feed = Feed::new(at(0, 0), stretches);

        assert_eq!(feed.take(20), Some((at(10, 1), vec![change(10, 1)])));
        assert_eq!((feed.take(20), feed.offset), (None, 20));
        assert_eq!(feed.take(u64::MAX), Some((at(50, 2), vec![change(40, 2)])));
    }
}
