//! Hedged requests, which keep a lock or a wait going past a member that has failed.
//!
//! A try that stays unanswered is kept, since its member may only be slow. The next try goes to the next endpoint, on a new
//! connection: behind a load balancer, only a new connection can reach another member.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use crate::failure::Failure;
use crate::output;
use client::api::ApiFailure;
use client::{CallError, Cause, Client};

/// Between the starts of two tries, at least.
pub const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A request that is unserved for this long is reported, once.
const WARN_AFTER: Duration = Duration::from_secs(10);
/// A member blocks a waiter's poll for a third of the TTL, and at most for this long.
const POLL_MAX: Duration = Duration::from_secs(5);

/// A client that remembers which connection answered last. Clones share that choice.
#[derive(Clone)]
pub struct HedgedClient {
    all: Client,
    current: Rc<RefCell<Route>>,
}

#[derive(Clone)]
struct Route {
    endpoint_index: usize,
    client: Client,
}

/// When the tries of one request start.
#[derive(Clone, Copy)]
pub struct Schedule {
    /// How long a try may be unanswered before the next starts.
    pub hedge_after: Duration,
    /// No try starts later than this after the first.
    pub retry_for: Duration,
}

/// A result, and when the try was sent that got it. A renewed TTL counts from then.
pub struct Answer<T> {
    pub value: T,
    pub sent: Instant,
}

/// The failure of one try.
pub trait TryError: Into<Failure> {
    fn cause(&self) -> Cause;
}

impl HedgedClient {
    /// Fails if no endpoint answers at all, since a wrong address must not look like a long wait.
    pub async fn connect(client: &Client) -> Result<HedgedClient, Failure> {
        if let Err(error) = client.live_channel().await
            && error.cause != Cause::Unavailable
        {
            return Err(error.into());
        }
        let route = Route { endpoint_index: 0, client: client.clone() };
        Ok(HedgedClient { all: client.clone(), current: Rc::new(RefCell::new(route)) })
    }

    pub fn current(&self) -> Client {
        self.current.borrow().client.clone()
    }

    /// Gives the current connection up.
    pub fn move_on(&self) {
        self.current.replace_with(|route| self.after(route));
    }

    /// Returns the first answer or refusal. `call` must be safe to run several times at once.
    pub async fn ask<T, E: TryError>(
        &self,
        schedule: Schedule,
        call: impl AsyncFn(&Client) -> Result<T, E>,
    ) -> Result<Answer<T>, E> {
        let call = &call;
        let start = |route: Route, sent: Instant| async move { (call(&route.client).await, route, sent) };
        let started = Instant::now();
        let mut last_route = self.current.borrow().clone();
        let mut last_sent = started;
        let mut tries = FuturesUnordered::from_iter([start(last_route.clone(), started)]);
        let mut next_at = started + schedule.hedge_after;
        let mut has_warned = false;
        loop {
            tokio::select! {
                biased;
                Some((result, route, sent)) = tries.next() => {
                    let error = match result {
                        Ok(value) => {
                            self.current.replace(route);
                            return Ok(Answer { value, sent });
                        }
                        Err(error) => error,
                    };
                    let is_final = match error.cause() {
                        Cause::Refused => true,
                        // The first try's token may have expired. The others have just logged in.
                        Cause::Credentials => sent != started,
                        Cause::Unreachable | Cause::Unavailable | Cause::Tls => false,
                    };
                    if is_final || (tries.is_empty() && started.elapsed() >= schedule.retry_for) {
                        return Err(error);
                    }
                    if !has_warned && started.elapsed() >= WARN_AFTER {
                        has_warned = true;
                        let failure: Failure = error.into();
                        output::warning(format_args!("still trying: {}", failure.what()));
                    }
                    if sent == last_sent {
                        next_at = Instant::now().max(sent + RETRY_DELAY);
                    }
                }
                () = sleep_until(next_at), if tries.is_empty() || next_at - started < schedule.retry_for => {
                    last_route = self.after(&last_route);
                    last_sent = Instant::now();
                    next_at = last_sent + schedule.hedge_after;
                    tries.push(start(last_route.clone(), last_sent));
                }
            }
        }
    }

    fn after(&self, route: &Route) -> Route {
        let mut unconnected = self.all.each();
        let endpoint_index = (route.endpoint_index + 1) % unconnected.len();
        Route { endpoint_index, client: unconnected.swap_remove(endpoint_index).1 }
    }
}

impl Schedule {
    pub const UNTIL_ANSWERED: Schedule =
        Schedule { hedge_after: Duration::from_secs(2), retry_for: Duration::MAX };
    /// For the last requests of a command. If they fail, the lease expires.
    pub const CLEANUP: Schedule = Schedule { retry_for: Duration::from_secs(5), ..Schedule::UNTIL_ANSWERED };

    pub fn of_renewal(ttl: Duration) -> Schedule {
        let longest = Schedule::UNTIL_ANSWERED;
        Schedule { hedge_after: longest.hedge_after.min(ttl / 10), ..longest }
    }
}

impl<T> Answer<T> {
    /// A grant that comes late, after a pause or an election, must be renewed before work starts.
    pub fn is_fresh(&self, ttl: Duration) -> bool {
        self.sent.elapsed() < ttl / 2
    }
}

/// How long a waiter blocks between two renewals.
pub fn poll_time(ttl: Duration) -> Duration {
    POLL_MAX.min(ttl / 3)
}

pub fn seconds(ttl_seconds: i64) -> Duration {
    Duration::from_secs(ttl_seconds.unsigned_abs())
}

impl TryError for CallError {
    fn cause(&self) -> Cause {
        self.cause
    }
}

impl TryError for ApiFailure {
    fn cause(&self) -> Cause {
        match self {
            ApiFailure::Refused { status, .. } => match status.as_u16() {
                401 => Cause::Credentials,
                429 | 500 | 502..=504 => Cause::Unavailable,
                _ => Cause::Refused,
            },
            ApiFailure::Unserved(error) => error.cause,
            ApiFailure::Lost(_) => Cause::Unreachable,
        }
    }
}
