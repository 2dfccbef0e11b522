//! Bounds the calls in flight, so that a slow destination or a greedy user delays only its own transactions.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use saga_core::Answer;
use secret::SecretUrl;
use tokio::sync::Semaphore;
use types::sync::lock;

/// So that a takeover of many transactions does not use up the member's sockets.
const CALLS_MAX: usize = 512;
const USER_CALLS_MAX: usize = 384;
/// Of one user to one host and port.
const DESTINATION_CALLS_MAX: usize = 64;
/// To all destinations together whose last call failed.
const FAILING_CALLS_MAX: usize = 192;

/// A user, and a destination unless the lane is for all of that user's calls.
type Key = (Option<String>, Option<String>);

pub(crate) struct Lanes {
    all: Semaphore,
    failing: Semaphore,
    lanes: Mutex<HashMap<Key, Arc<Lane>>>,
}

struct Lane {
    permits: Semaphore,
    is_failing: AtomicBool,
}

impl Lanes {
    pub(crate) fn new() -> Lanes {
        Lanes {
            all: Semaphore::new(CALLS_MAX),
            failing: Semaphore::new(FAILING_CALLS_MAX),
            lanes: Mutex::default(),
        }
    }

    /// Runs `call` when it is its turn. It waits for the narrowest limit first, so that its wait holds up nobody else.
    pub(crate) async fn run(
        &self,
        user: Option<&str>,
        url: &SecretUrl,
        call: impl Future<Output = Answer>,
    ) -> Answer {
        let destination = self.lane(user, Some(url.host_and_port()), DESTINATION_CALLS_MAX);
        let user = self.lane(user, None, if user.is_some() { USER_CALLS_MAX } else { CALLS_MAX });
        let _permits = (
            destination.permits.acquire().await,
            match destination.is_failing.load(Ordering::Relaxed) {
                true => Some(self.failing.acquire().await),
                false => None,
            },
            user.permits.acquire().await,
            self.all.acquire().await,
        );
        let answer = call.await;
        destination.is_failing.store(matches!(answer, Answer::Unknown(_)), Ordering::Relaxed);
        answer
    }

    pub(crate) fn forget_idle(&self) {
        lock(&self.lanes).retain(|_, lane| Arc::strong_count(lane) > 1);
    }

    fn lane(&self, user: Option<&str>, destination: Option<&str>, calls_max: usize) -> Arc<Lane> {
        let key = (user.map(str::to_owned), destination.map(str::to_owned));
        let new = || Arc::new(Lane { permits: Semaphore::new(calls_max), is_failing: false.into() });
        lock(&self.lanes).entry(key).or_insert_with(new).clone()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn calls_that_hang_leave_room_for_other_destinations_and_users() {
        let (lanes, mut context) = (Lanes::new(), Context::from_waker(Waker::noop()));
        let urls: Vec<_> = (0..1000).map(|port| SecretUrl::new(format!("http://many:{port}/"))).collect();
        let dead = SecretUrl::new("http://dead/");
        let calls = urls.iter().flat_map(|url| [("greedy", url), ("ann", &dead)]);
        let mut hanging: Vec<_> =
            calls.map(|(user, url)| Box::pin(lanes.run(Some(user), url, pending()))).collect();
        assert!(hanging.iter_mut().all(|call| call.as_mut().poll(&mut context).is_pending()));
        for (user, url, runs) in [
            ("ann", "http://alive/", true),
            ("ann", "http://a:b@dead/x", false),
            ("greedy", "http://alive/", false),
        ] {
            let url = SecretUrl::new(url);
            let mut call = Box::pin(lanes.run(Some(user), &url, ready(Answer::Success)));
            assert_eq!(call.as_mut().poll(&mut context).is_ready(), runs, "{user} {url}");
        }
    }
}
