//! A restarted member of a source asks its mirrors whether one was promoted meanwhile. Its clients' writes wait for the answers.
//!
//! A mirror that calls by itself has answered too: one that follows fetches, and one that was promoted fences. That covers a mirror that
//! this cluster cannot call, such as one of release 0.4.0.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::Keyspaces;
use recovery_core::mirror::{Admission, Follower, Inquiry, RESTART_WAIT, Role, Standing};
use sim_hooks::{planted, reached};
use tokio::time::{Instant, sleep, timeout};
use types::sync::lock;

use crate::live::Live;
use crate::protocol::{self, Login};
use crate::role::applied_role;
use crate::{Mirror, RETRY_DELAY, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What the mirrors have answered, by their ids.
type Standings = Mutex<BTreeMap<u64, Standing>>;

/// Makes writes wait if the cluster has ever had a mirror. Call it before any port serves; [`start`](crate::start) lets them go on.
pub fn defer_writes(keyspaces: &Keyspaces) {
    planted!(RestartedSourceDoesNotAsk => return);
    if applied_role(keyspaces).generation > 0 {
        keyspaces.default_store().defer_writes();
    }
}

impl Mirror {
    pub(crate) async fn resume_writes(self: Arc<Self>) {
        let default = self.keyspaces().default_store();
        if timeout(RESTART_WAIT, self.await_current_role()).await.is_err() {
            default.resume_leaderless_writes();
            self.await_current_role().await;
        }
        let standings = Standings::default();
        tokio::select! {
            () = self.await_admission(&standings) => {}
            () = self.ask_mirrors(&standings) => {}
        }
        default.resume_writes();
    }

    async fn await_current_role(&self) {
        self.keyspaces().default_store().wait_ready().await;
        // Without a quorum, which the member's health reports.
        while self.current_role().await.is_err() {
            sleep(RETRY_DELAY).await;
        }
    }

    async fn await_admission(&self, standings: &Standings) {
        let begun = Instant::now();
        loop {
            match self.try_admit(standings, begun.elapsed()).await {
                Ok(true) => return,
                Ok(false) => sleep(POLL_INTERVAL).await,
                Err(error) => {
                    tracing::warn!("writes still wait for the check of the mirrors: {}", error.describe());
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns whether writes may go on.
    async fn try_admit(&self, standings: &Standings, waited: Duration) -> Result<bool> {
        let mut known: BTreeMap<_, _> =
            self.contacts.ids().into_iter().map(|id| (id, Standing::Follows)).collect();
        known.extend(lock(standings).clone());
        let role = self.role();
        match role.admission(self.keyspaces().is_read_only(), &self.followers(&role)?, &known, waited) {
            Admission::Hold => Ok(false),
            Admission::Release => Ok(true),
            Admission::ReleaseUnconfirmed(ids) => {
                tracing::warn!(
                    "writes go on, although the mirrors {ids:x?} have not said that they still follow"
                );
                Ok(true)
            }
            Admission::Supersede(change) => {
                reached!("a restarted source learns that its mirror was promoted");
                self.store(change).await.map(|_| false)
            }
        }
    }

    /// Never returns.
    async fn ask_mirrors(&self, standings: &Standings) {
        let role = self.role();
        // `try_admit` reports an error.
        if let Ok(followers) = self.followers(&role) {
            let callable = followers.mirrors().iter().filter(|mirror| !mirror.urls.is_empty());
            let questions: Vec<_> =
                callable.map(|mirror| self.ask_mirror(&role, mirror, standings)).collect();
            join_all(questions).await;
        }
        std::future::pending().await
    }

    /// Asks until the answer is final.
    async fn ask_mirror(&self, role: &Role, mirror: &Follower, standings: &Standings) {
        let peer = Live::new(self, &mirror.urls, Login::default());
        let inquiry = Inquiry { mirror: mirror.id, timeline: role.timeline };
        let mut has_logged = false;
        loop {
            match peer.call(protocol::STANDING, &inquiry).await {
                Ok(Standing::Unknown) => return,
                Ok(standing) => {
                    lock(standings).insert(mirror.id, standing);
                    if standing != Standing::Forcing {
                        return;
                    }
                }
                Err(error) if !std::mem::replace(&mut has_logged, true) => {
                    tracing::info!(
                        "cannot ask mirror {:x} whether it was promoted: {}",
                        mirror.id,
                        error.describe()
                    );
                }
                Err(_) => {}
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// The mirror's side. Anybody may ask, so only a caller that knows this cluster's id costs a read of group 0.
    pub(crate) async fn standing(&self, inquiry: Inquiry) -> Result<Standing> {
        if self.role().cluster != inquiry.mirror {
            return Ok(Standing::Unknown);
        }
        Ok(self.current_role().await?.standing(inquiry))
    }
}
