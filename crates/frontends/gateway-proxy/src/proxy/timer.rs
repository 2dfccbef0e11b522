//! One timer for the successive deadlines of a connection's requests.
//!
//! Nearly every request ends long before its deadline, and the next deadline is later. So the timer stays set for the first of them,
//! and moves on only when it fires.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::time::Sleep;
use types::Time;

use crate::util::sleep_until;

pub(crate) struct Timer {
    sleep: Pin<Box<Sleep>>,
    fires_at: Time,
}

impl Timer {
    pub(super) fn new(deadline: Time) -> Timer {
        Timer { sleep: Box::pin(sleep_until(deadline)), fires_at: deadline }
    }

    pub(super) fn poll_until(&mut self, deadline: Time, cx: &mut Context<'_>) -> Poll<()> {
        if self.fires_at < deadline {
            ready!(self.sleep.as_mut().poll(cx));
        }
        if self.fires_at != deadline {
            self.sleep.set(sleep_until(deadline));
            self.fires_at = deadline;
        }
        self.sleep.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;
    use crate::util::now;

    #[sim_test::test]
    async fn it_fires_at_the_latest_deadline_whether_that_is_earlier_or_later_than_the_first() {
        for seconds in [1, 2, 3] {
            let start = now();
            let mut timer = Timer::new(start + Duration::from_secs(2));
            poll_fn(|cx| timer.poll_until(start + Duration::from_secs(seconds), cx)).await;
            assert_eq!(now().since(start).as_secs(), seconds);
        }
    }
}
