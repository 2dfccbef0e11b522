//! Bounds how long a member that is cut off goes on with its copy of the users.
//!
//! Such a member cannot know which logins and rights were withdrawn meanwhile. After [`CUT_OFF_MAX`] its ports refuse data to everybody.
//! Two things stay, because a cluster without a quorum must be examined and repaired: every login may read the cluster's state, and the
//! user `root` keeps etcd's and the HTTP API. That user cannot be deleted or lose its role, so only its password can be outdated.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::Accounts;

/// Far longer than an election or a restart takes, so that neither refuses a client.
pub const CUT_OFF_MAX: Duration = Duration::from_secs(30);

/// This member's copy of the users is too old to admit anybody. Another member may serve the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this member has had no quorum for over {} s, so it cannot confirm logins: use another member",
    CUT_OFF_MAX.as_secs()
)]
pub struct LoginsLapsed;

/// Whether the replica of `default` has been out of service for too long.
#[derive(Default)]
pub(super) struct Contact {
    is_lost: AtomicBool,
    lost: Notify,
}

impl Accounts {
    /// Whether this member has been without a quorum of `default` for over [`CUT_OFF_MAX`], with or without authentication.
    #[inline]
    pub fn is_cut_off(&self) -> bool {
        // The flag is cleared only at the next look, and a member that is back must serve at once.
        self.0.contact.is_lost.load(Ordering::Acquire) && !self.0.default.is_serving()
    }

    /// Checks that this member may still admit callers by its copy of the users.
    ///
    /// # Errors
    /// Authentication is on, and the member [is cut off](Accounts::is_cut_off).
    #[inline]
    pub fn check_contact(&self) -> Result<(), LoginsLapsed> {
        if self.is_cut_off() && self.is_enabled() { Err(LoginsLapsed) } else { Ok(()) }
    }

    /// Returns when [`check_contact`](Accounts::check_contact) fails.
    pub async fn lapsed(&self) {
        loop {
            let lost = self.0.contact.lost.notified();
            if self.check_contact().is_err() {
                return;
            }
            lost.await;
        }
    }

    /// Looks at the replica of `default` without reading from its group. `served_at` is when it last served, or the member's start.
    pub(super) fn look_at_contact(&self, served_at: &mut Instant) {
        if self.0.default.is_serving() {
            *served_at = Instant::now();
        }
        let is_lost = served_at.elapsed() > CUT_OFF_MAX;
        let was_lost = self.0.contact.is_lost.swap(is_lost, Ordering::AcqRel);
        if is_lost {
            self.0.contact.lost.notify_waiters();
        }
        if is_lost && !was_lost && self.is_enabled() {
            tracing::warn!("{LoginsLapsed}");
        }
    }
}
