//! Lets the transaction coordinator's outbox call the subscribers of topics.

use std::sync::Arc;

use etcd_machine::{Scope, Verb};
use http::StatusCode;
use saga_core::{Answer, Limits, Priority};
use secret::SecretUrl;
use service_kit::outbox::{Call, CallError, Topics};
use service_kit::topics::{TOPIC_CHARS_MAX, Topic};
use service_kit::{ApiError, Host, Identity};
use serving::routes::Pending;

use crate::delivery::{CatalogSource, Delivery};
use crate::error::DtmError;
use crate::queue::CallQueue;
use crate::{callback, commands};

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
    queue: CallQueue,
}

impl TopicOutlet {
    /// `catalog` is for URLs that name a service of the registry.
    pub fn new(host: Host, catalog: CatalogSource) -> TopicOutlet {
        let delivery = Delivery { outbound: host.outbound().clone(), catalog, instances: Arc::default() };
        TopicOutlet { host, delivery, queue: CallQueue::new(Limits::default()) }
    }

    /// Reports the instances of subscribers that hang or fail.
    pub fn collector(&self) -> Arc<dyn serving::prometheus::Collector> {
        self.delivery.instances.clone()
    }
}

impl Topics for TopicOutlet {
    fn admit(&self, identity: &Identity, topic: &str) -> Result<(), ApiError> {
        if !(1..=TOPIC_CHARS_MAX).contains(&topic.chars().count()) {
            return Err(ApiError::invalid(format_args!(
                "publish needs a topic of 1 to {TOPIC_CHARS_MAX} characters"
            )));
        }
        identity.require_in(&Scope::Sagas, Verb::Write, topic.as_bytes())?;
        if Topic::read_local(&self.host.system()?, topic)?.subscribers.is_empty() {
            return Err(ApiError::not_found(format_args!("the topic {topic:?} has no subscribers")));
        }
        Ok(())
    }

    fn check_url<'a>(&'a self, url: &'a SecretUrl) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(commands::check_url(&self.host, url))
    }

    fn call<'a>(&'a self, call: Call<'a>) -> Pending<'a, Result<(), CallError>> {
        Box::pin(async move {
            let mut place = (!call.is_extra).then(|| self.queue.enter(queued(call)));
            if let Some(place) = &mut place {
                place.turn().await;
            }
            let (answer, head) = callback::call_subscriber(&self.delivery, call).await;
            if let Some(place) = place {
                place.finish(&answer);
            }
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

/// Each subscription queues at most one call, so they take turns in their order of arrival.
fn queued(call: Call<'_>) -> saga_core::Call {
    let address = call.subscriber.url.host_and_port().to_owned();
    let destination = saga_core::Destination { user: call.message.owner.clone(), address };
    saga_core::Call { destination, priority: Priority::New, calls_left: 1 }
}

pub(crate) fn to_api(error: DtmError) -> ApiError {
    match error {
        DtmError::Api(error) => error,
        other => ApiError::invalid(other),
    }
}
