//! Takes messages from the transaction coordinator's outbox. Each becomes a submitted `msg` transaction whose gid is the message's id.

use futures_util::future::join_all;
use kv::{Scope, Verb};
use saga::{RECORD_BYTES_MAX, Status, Transaction};
use service_kit::outbox::{Destination, Message, Outlet, Queued};
use service_kit::{ApiError, Host, Identity};
use serving::routes::Pending;

use crate::error::DtmError;
use crate::records::{self, Records, Writer};
use crate::request::{Subscriptions, TransRequest};
use crate::topics;

/// Leaves room in a gid for the rest of a message's id.
const TOPIC_CHARS_MAX: usize = 64;

/// The outlet for topics.
pub struct TopicOutlet(pub Host);

impl TopicOutlet {
    fn subscriptions(&self, topic: &str) -> Result<Subscriptions, ApiError> {
        let mut found = topics::subscriptions(&self.0.system()?, [topic].into_iter()).map_err(to_api)?;
        found.retain(|_, urls| !urls.is_empty());
        Ok(found)
    }

    /// A gid that exists is a message that was taken before.
    async fn submit(
        &self,
        topic: &str,
        subscriptions: &Subscriptions,
        message: &Message,
    ) -> Result<(), DtmError> {
        let request = TransRequest::of_message(&message.id, topic, &message.body);
        let transaction = request.to_transaction(Status::Submitted, subscriptions, records::now())?;
        let transaction = Transaction { owner: message.owner.clone(), ..transaction };
        Records(self.0.system()?).save(&transaction, 0, Writer::Client).await.map(drop)
    }
}

impl Outlet for TopicOutlet {
    fn admit(&self, identity: &Identity, destination: &Destination, body: &str) -> Result<(), ApiError> {
        let topic = topic_of(destination)?;
        if !(1..=TOPIC_CHARS_MAX).contains(&topic.chars().count()) {
            return Err(ApiError::invalid(format_args!(
                "publish needs a topic of 1 to {TOPIC_CHARS_MAX} characters"
            )));
        }
        identity.require_in(&Scope::Sagas, Verb::Write, topic.as_bytes())?;
        let subscriptions = self.subscriptions(topic)?;
        let urls = subscriptions.get(topic).ok_or_else(|| no_subscribers(destination))?;
        // Each subscriber gets a copy. Half of the record is left for those who subscribe before the delivery.
        let (stored_bytes, bytes_max) =
            (serde_json::Value::from(body).to_string().len(), RECORD_BYTES_MAX / 2);
        if urls.iter().map(|url| url.len() + stored_bytes).sum::<usize>() > bytes_max {
            return Err(ApiError::invalid(format_args!(
                "the copies of the message for the subscribers of {destination} exceed {} KiB",
                bytes_max >> 10
            )));
        }
        Ok(())
    }

    fn deliver<'a>(
        &'a self,
        destination: &'a Destination,
        batch: &'a [Queued],
    ) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let topic = topic_of(destination)?;
            // An old copy of the topic must not make a message miss a subscriber.
            self.0.system()?.barrier().await?;
            let subscriptions = self.subscriptions(topic)?;
            if subscriptions.is_empty() {
                // They were committed, so they wait for the next subscriber.
                return Err(no_subscribers(destination));
            }
            let submitted =
                join_all(batch.iter().map(|queued| self.submit(topic, &subscriptions, &queued.message)))
                    .await;
            submitted.into_iter().collect::<Result<(), _>>().map_err(to_api)
        })
    }
}

fn topic_of(destination: &Destination) -> Result<&str, ApiError> {
    match destination {
        Destination::Topic(topic) => Ok(topic),
        other => Err(ApiError::internal(format_args!("{other} is no topic"))),
    }
}

fn no_subscribers(destination: &Destination) -> ApiError {
    ApiError::not_found(format_args!("{destination} has no subscribers"))
}

fn to_api(error: DtmError) -> ApiError {
    match error {
        DtmError::Api(error) => error,
        other => ApiError::invalid(other),
    }
}
