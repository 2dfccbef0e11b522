//! Moves the rows `outbox/POSITION`, which releases up to cluster version 3 wrote, into their destinations' logs.
//!
//! A restore can bring such rows back, so every leader looks for them before it loads the logs.

use std::collections::BTreeMap;

use etcd_machine::{Compare, KeyValue, TxnRequest};
use service_kit::outbox::{Destination, Queued};
use service_kit::{ApiError, ops};
use sim_hooks::reached;
use transaction_contract::row::now_ms;
use transaction_contract::xid::{Attempt, TransactionId};

use crate::log::Log;
use crate::{Outbox, Published, decode_log, entry, rows};

/// Bounds one write, like a batch of the record writer.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// Each write leaves the rows whole, so a later leader goes on where this one has stopped. `fence` holds while this one leads.
pub async fn convert(outbox: &Outbox, fence: &[Compare]) -> Result<(), ApiError> {
    let (_, old_rows) = outbox.store.list(rows::OUTBOX).await?;
    let mut by_destination: BTreeMap<Destination, Vec<(KeyValue, Queued)>> = BTreeMap::new();
    for row in old_rows {
        match rows::decode::<Queued>(&row) {
            Ok(queued) => {
                by_destination.entry(queued.message.destination.clone()).or_default().push((row, queued))
            }
            Err(error) => tracing::error!("{error}"),
        }
    }
    for (destination, messages) in by_destination {
        reached!("a new leader converts messages of cluster version 3");
        let log = match outbox.store.get_local(rows::log(&destination))?.as_ref().map(decode_log) {
            None => outbox.logs().new_log(destination, messages.len() as u64),
            Some(Ok(log)) => log,
            // Loading reports it. The messages keep their rows until an operator has discarded that log.
            Some(Err(_)) => continue,
        };
        move_into(outbox, fence, log, messages).await?;
    }
    Ok(())
}

/// `messages` are in the order of their positions.
async fn move_into(
    outbox: &Outbox,
    fence: &[Compare],
    mut log: Log,
    mut messages: Vec<(KeyValue, Queued)>,
) -> Result<(), ApiError> {
    // Redis takes a lower position for a repeat, so there they go before the log's own. A topic's had no order.
    let goes_first = !matches!(log.destination, Destination::Topic(_));
    if !goes_first {
        messages.reverse();
    }
    while !messages.is_empty() {
        let (mut success, mut bytes) = (Vec::new(), 0);
        while bytes < WRITE_BYTES_MAX
            && let Some((row, queued)) = messages.pop()
        {
            bytes += row.value.len();
            let size = queued.message.bytes() as u64;
            let index = if goes_first { log.prepend(size) } else { log.append(size) };
            // Such a row was written with the end of its transaction, and does not name it. No attempt has this number.
            let transaction =
                TransactionId::assigned(Attempt { origin: queued.origin, epoch: 0, sequence: 0 });
            success.push(entry::put(index, Published { queued, transaction, sequence: 0 }, now_ms()));
            success.push(ops::delete(row.key));
        }
        log.check();
        success.push(ops::put(rows::log(&log.destination), rows::encode(&log)));
        let (_, response) =
            outbox.store.txn(TxnRequest { compare: fence.to_vec(), success, failure: Vec::new() }).await?;
        if !response.succeeded {
            return Err(ApiError::unavailable("the leader is changing"));
        }
    }
    Ok(())
}
