//! Messages of cluster version 3. Each becomes a submitted `msg` transaction whose gid is the message's id.

use futures_util::future::join_all;
use saga_core::{Status, Transaction};
use service_kit::outbox::{Message, Queued};
use service_kit::{ApiError, Store};

use super::{no_subscribers, to_api};
use crate::error::DtmError;
use crate::records::{self, Records, Writer};
use crate::request::{Subscriptions, TransRequest};
use crate::topics;

pub(super) async fn deliver(system: &Store, topic: &str, batch: &[Queued]) -> Result<(), ApiError> {
    // An old copy of the topic must not make a message miss a subscriber.
    system.barrier().await?;
    let (subscriptions, _) = topics::subscriptions(system, [topic].into_iter()).map_err(to_api)?;
    if subscriptions.values().all(|urls| urls.is_empty()) {
        // They were committed, so they wait for the next subscriber.
        return Err(no_subscribers(topic));
    }
    let submitted = batch.iter().map(|queued| submit(system, topic, &subscriptions, &queued.message));
    join_all(submitted).await.into_iter().collect::<Result<(), _>>().map_err(to_api)
}

/// A gid that exists is a message that was taken before.
async fn submit(
    system: &Store,
    topic: &str,
    subscriptions: &Subscriptions,
    message: &Message,
) -> Result<(), DtmError> {
    let request = TransRequest::of_message(&message.id, topic, &message.body.to_string());
    let transaction = request.to_transaction(Status::Submitted, subscriptions, records::stamp())?;
    let transaction = Transaction { owner: message.owner.clone(), ..transaction };
    system.txn(Records(system.clone()).to_write(&transaction, 0, Writer::Client)?).await?;
    Ok(())
}
