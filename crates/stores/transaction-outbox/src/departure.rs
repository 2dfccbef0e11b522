//! Turns the backlog of a subscriber that has left into dead letters, and then removes its cursor.
//!
//! dtm's `unsubscribe` cannot be refused. A cursor that stayed would keep every later message, until the topic refused new ones.

use std::ops::Range;

use sim_hooks::reached;
use tokio::sync::watch;
use transaction_contract::participant::BranchError;

use crate::backlog::Failure;
use crate::logs::Progress;
use crate::relay::{PAGE_BYTES, Reader};
use crate::{BATCH_MESSAGES_MAX, entry, held};

/// The error of each dead letter.
const REASON: &str = "the subscriber unsubscribed before it had taken this message";

/// Sets aside what waits for a reader before the index `end`. Returns when that is done, or the reader is not a departed one any more.
pub async fn set_backlog_aside(reader: &Reader<'_>, end: u64, looked: &mut watch::Receiver<()>) {
    let mut failure = None;
    while let Some(indexes) = next_or_finish(reader, end) {
        match move_page(reader, indexes.clone()).await {
            Ok(()) => {
                failure = None;
                // A write takes only so many dead letters.
                reader.outbox.coordinator.save_logs(vec![reader.destination.clone()]).await;
            }
            Err(error) => {
                failure = Some(Failure::after(failure, error.message));
                reader.report(Progress { oldest_ms: reader.oldest_ms(indexes), failure: failure.clone() });
                looked.changed().await.expect("the relay outlives its readers");
            }
        }
    }
}

/// The next indexes to set aside. If none is left, it removes the cursor under the same lock.
fn next_or_finish(Reader { outbox, destination, name }: &Reader<'_>, end: u64) -> Option<Range<u64>> {
    let mut logs = outbox.logs();
    let open = logs.get(destination)?;
    open.subscribers.get(name).filter(|subscriber| subscriber.has_departed)?;
    let waiting = open.log.waiting_from(name, 0)?;
    let indexes = waiting.start..waiting.end.min(end).min(waiting.start + BATCH_MESSAGES_MAX.get() as u64);
    if !indexes.is_empty() {
        return Some(indexes);
    }
    logs.move_cursors(destination, |open| open.log.remove_departed(name));
    logs.parked.schedule_collection(destination);
    outbox.cursors_moved.notify_one();
    None
}

/// Sets at least the first of these messages aside.
async fn move_page(reader: &Reader<'_>, indexes: Range<u64>) -> Result<(), BranchError> {
    let Reader { outbox, destination, name } = reader;
    let quota_bytes = outbox.host.system().map_err(BranchError::unavailable)?.quota_bytes();
    let page = entry::read(&outbox.store, destination, indexes, PAGE_BYTES.get())
        .map_err(BranchError::unavailable)?;
    for (moved, entry) in page.into_iter().enumerate() {
        // A retry sends a dead letter at once, so only a message that could be sent now may become one.
        reader.await_applied(&entry).await?;
        held::check(outbox, &entry.published.queued)?;
        if outbox.logs().move_aside(name, entry, REASON.to_owned(), quota_bytes) {
            reached!("a departed subscriber's message is set aside");
            outbox.cursors_moved.notify_one();
        } else if moved == 0 {
            return Err(BranchError::unavailable(
                "it has unsubscribed, and the rest of its backlog does not fit among the dead letters; retry or discard those",
            ));
        } else {
            break;
        }
    }
    Ok(())
}
