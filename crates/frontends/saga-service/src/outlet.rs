//! Lets the transaction coordinator's outbox call the subscribers of topics.

mod legacy;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_machine::{Scope, Verb};
use http::StatusCode;
use saga_core::Answer;
use secret::SecretUrl;
use service_kit::outbox::{Call, CallError, Destination, Outlet, Payload, Queued, Topics};
use service_kit::topics::{TOPIC_CHARS_MAX, Topic};
use service_kit::{ApiError, Feature, Host, Identity};
use serving::routes::Pending;
use tokio::time::Instant;
use types::sync::lock;

use crate::delivery::{CatalogSource, Delivery};
use crate::error::DtmError;
use crate::lanes::Lanes;
use crate::{callback, commands};

const FORGET_LANES_EVERY: Duration = Duration::from_secs(60);

/// The answers of a subscriber that is overloaded, or of a proxy that cannot reach it.
const OUTAGES: [StatusCode; 4] = [
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::BAD_GATEWAY,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];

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
        let delivery = Delivery { outbound: host.outbound().clone(), catalog, instances: Arc::default() };
        TopicOutlet { host, delivery, lanes: Lanes::new(), lanes_forgotten_at: Mutex::new(Instant::now()) }
    }

    /// Reports the instances of subscribers that hang or fail.
    pub fn collector(&self) -> Arc<dyn serving::prometheus::Collector> {
        self.delivery.instances.clone()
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
    fn admit(&self, identity: &Identity, destination: &Destination, body: &Payload) -> Result<(), ApiError> {
        let topic = topic_of(destination)?;
        if !(1..=TOPIC_CHARS_MAX).contains(&topic.chars().count()) {
            return Err(ApiError::invalid(format_args!(
                "publish needs a topic of 1 to {TOPIC_CHARS_MAX} characters"
            )));
        }
        identity.require_in(&Scope::Sagas, Verb::Write, topic.as_bytes())?;
        let subscribers = Topic::read_local(&self.host.system()?, topic)?.subscribers;
        match self.host.has(Feature::OutboxCursors) {
            _ if subscribers.is_empty() => Err(no_subscribers(topic)),
            true => Ok(()),
            false => legacy::check_size(topic, &subscribers, &body.to_string()),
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
    fn check_url<'a>(&'a self, url: &'a SecretUrl) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(commands::check_url(&self.host, url))
    }

    fn call<'a>(&'a self, call: Call<'a>) -> Pending<'a, Result<(), CallError>> {
        self.forget_idle_lanes();
        Box::pin(async move {
            let mut head = None;
            let sent = async {
                let (answer, answered) = callback::call_subscriber(&self.delivery, call).await;
                head = answered;
                answer
            };
            let answer = match call.is_extra {
                true => sent.await,
                false => self.lanes.run(call.message.owner.as_deref(), &call.subscriber.url, sent).await,
            };
            let reason = match answer {
                Answer::Success => return Ok(()),
                Answer::Ongoing => "status 425, or the word ONGOING in the answer".to_owned(),
                Answer::Failure(error) | Answer::Unknown(error) => error,
            };
            let retry_after = head.as_ref().and_then(|head| service_kit::retry_after(&head.headers));
            let is_outage = head.is_none_or(|head| OUTAGES.contains(&head.status));
            Err(CallError { reason, retry_after, is_outage })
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

pub(crate) fn to_api(error: DtmError) -> ApiError {
    match error {
        DtmError::Api(error) => error,
        other => ApiError::invalid(other),
    }
}
