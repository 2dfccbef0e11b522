//! Lets the transaction coordinator's outbox call the subscribers of topics.

mod legacy;

use std::sync::Mutex;
use std::time::Duration;

use etcd_machine::{Scope, Verb};
use saga_core::Answer;
use service_kit::outbox::{Destination, Message, Outlet, Queued, Subscriber, Topics};
use service_kit::{ApiError, Feature, Host, Identity};
use serving::routes::Pending;
use tokio::time::Instant;
use types::sync::lock;

use crate::delivery::{CatalogSource, Delivery, without_password};
use crate::error::DtmError;
use crate::lanes::Lanes;
use crate::request::REQUEST_TIMEOUT_SECONDS;
use crate::{callback, topics};

/// Leaves room in a gid for the rest of a message's id.
const TOPIC_CHARS_MAX: usize = 64;
const FORGET_LANES_EVERY: Duration = Duration::from_secs(60);

/// The outlet for topics.
pub struct TopicOutlet {
    host: Host,
    delivery: Delivery,
    lanes: Lanes,
    lanes_forgotten_at: Mutex<Instant>,
}

impl TopicOutlet {
    /// `catalog` is for URLs that name a service of the registry.
    pub fn new(host: Host, catalog: CatalogSource) -> TopicOutlet {
        let delivery = Delivery { outbound: host.outbound().clone(), catalog };
        TopicOutlet { host, delivery, lanes: Lanes::new(), lanes_forgotten_at: Mutex::new(Instant::now()) }
    }

    fn forget_idle_lanes(&self) {
        let mut forgotten_at = lock(&self.lanes_forgotten_at);
        if forgotten_at.elapsed() > FORGET_LANES_EVERY {
            *forgotten_at = Instant::now();
            self.lanes.forget_idle();
        }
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
        let subscribers = topics::subscribers(&self.host.system()?, topic).map_err(to_api)?;
        match self.host.has(Feature::OutboxCursors) {
            _ if subscribers.is_empty() => Err(no_subscribers(topic)),
            true => Ok(()),
            false => legacy::check_size(topic, &subscribers, body),
        }
    }

    fn deliver<'a>(
        &'a self,
        destination: &'a Destination,
        batch: &'a [Queued],
    ) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(async move { legacy::deliver(&self.host.system()?, topic_of(destination)?, batch).await })
    }
}

impl Topics for TopicOutlet {
    fn subscribers(&self, topic: &str) -> Result<Vec<Subscriber>, ApiError> {
        let stored = topics::subscribers(&self.host.system()?, topic).map_err(to_api)?;
        let with_defaults = |it: topics::Subscriber| Subscriber {
            name: without_password(&it.url),
            url: it.url,
            id: it.id,
            accept: it.accept.unwrap_or_default(),
            timeout: Duration::from_secs(it.timeout.unwrap_or(REQUEST_TIMEOUT_SECONDS).into()),
        };
        Ok(stored.into_iter().map(with_defaults).collect())
    }

    fn call<'a>(
        &'a self,
        subscriber: &'a Subscriber,
        number: u64,
        message: &'a Message,
    ) -> Pending<'a, Result<(), ApiError>> {
        self.forget_idle_lanes();
        Box::pin(async move {
            let call = callback::call_subscriber(&self.delivery, subscriber, number, message);
            match self.lanes.run(message.owner.as_deref(), &subscriber.url, call).await {
                Answer::Success => Ok(()),
                Answer::Ongoing => {
                    Err(ApiError::unavailable("status 425, or the word ONGOING in the answer"))
                }
                Answer::Failure(error) | Answer::Unknown(error) => Err(ApiError::unavailable(error)),
            }
        })
    }
}

fn topic_of(destination: &Destination) -> Result<&str, ApiError> {
    match destination {
        Destination::Topic(topic) => Ok(topic),
        other => Err(ApiError::internal(format_args!("{other} is no topic"))),
    }
}

fn no_subscribers(topic: &str) -> ApiError {
    ApiError::not_found(format_args!("the topic {topic:?} has no subscribers"))
}

fn to_api(error: DtmError) -> ApiError {
    match error {
        DtmError::Api(error) => error,
        other => ApiError::invalid(other),
    }
}
