//! The life cycle of a client's connection, which is the same on every port.
//!
//! | the member | a port | by |
//! |---|---|---|
//! | is starting | refuses at once what it cannot serve yet | [`Lifecycle::is_starting`] |
//! | is about to stop | names its successor, and closes connections where no client notices, while it still listens | [`Redirect`] |
//! | is stopping | takes what is in its accept queue, runs what has arrived, ends its waits, and then closes | [`Shutdown`], within [`DRAIN_TIMEOUT`] |
//! | was paused | runs no write whose client asked for a reply and has left meanwhile | [`Abandonment`], and [`ConnectionDriver`] |
//! | is cut off | ends the waits that promise fresh state | [`Lifecycle::interrupted`] |
//! | was replaced | ends all waits and subscriptions | [`Lifecycle::interrupted`] |
//!
//! Invariants:
//!   NoLostReply      a stop closes a socket only after its port has dropped it, and not while the client still sends
//!   NoSwallowedWrite a write that asks for no reply runs if it arrives before its socket closes
//!   NoAbandonedInput input that waited through a pause is marked or dropped, unless its client is still connected
//!
//! Not here: how a member finds out that it is cut off or replaced (`member`), and how each protocol words an [`Interruption`].

mod abandonment;
mod closing;
mod driver;
mod pause;
mod round_time;
mod socket;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sim_hooks::{planted, reached};
use tokio::sync::watch;

pub use self::abandonment::{Abandonment, WRITE_DROPPED, count_abandoned_writes, write_metrics};
pub use self::closing::Closing;
pub use self::driver::{ClientLeft, ConnectionDriver, Delay, Peeked, Received, Watch};
use self::pause::PauseDetector;
pub use self::round_time::{RoundTime, RoundTimer};
pub use self::socket::close;
pub(crate) use self::socket::{AcceptQueue, ClientSocket, Transport};
pub use self::tasks::{Shutdown, Tasks};
use crate::Stream;

/// How long the ports of a stopping member may take to deliver their last replies.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopping port waits for a request that is on its way, such as the first of a new connection.
pub const LAST_REQUEST_WAIT: Duration = Duration::from_millis(250);

/// How long a port that redirects its clients waits for a reply to close a connection with. Busy clients send a request in this time.
/// The others are unlikely to send one just as their connection closes.
pub const REDIRECT_WAIT: Duration = Duration::from_secs(1);

/// Covers the naming of a successor, a pause of writes, and [`REDIRECT_WAIT`].
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(6);

/// What a member tells one of its ports. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Lifecycle {
    /// Of this port alone, which may stop before the member does.
    stopping: watch::Receiver<bool>,
    member: Arc<MemberState>,
}

/// What all ports of a member share.
#[derive(Debug, Default)]
struct MemberState {
    pauses: Arc<PauseDetector>,
    standing: watch::Sender<Standing>,
    is_starting: AtomicBool,
    /// Each receiver is a [`Redirect`].
    is_redirecting: watch::Sender<bool>,
}

/// Keeps all ports of a stopping member open until it is dropped, so that one of them can send its clients elsewhere.
#[derive(Debug)]
pub struct Redirect(watch::Receiver<bool>);

impl Redirect {
    /// Returns once the member has handed over its leaderships. Cancel safe.
    pub async fn due(&mut self) {
        if self.0.wait_for(|is_due| *is_due).await.is_err() {
            std::future::pending().await
        }
    }
}

#[derive(Debug, Default)]
struct Standing {
    cut_off: CutOff,
    /// How often another cluster has taken this one's place.
    replacements: u64,
}

/// Which of a member's keyspaces learn of no more writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutOff {
    /// For each keyspace with a replica here, whether any of those replicas has no leader or has stalled.
    pub hosted: BTreeMap<String, bool>,
    /// The answer for the keyspaces that only other members host.
    pub others: bool,
}

/// What a wait promises its client. It has no default, because it is a part of each protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness<'a> {
    /// While the wait lasts, nothing that it waits for has happened in this keyspace.
    Of(&'a str),
    /// Nothing: the client has accepted a member that is out of date.
    StaleAllowed,
}

/// Why a wait must end. Its client should try again, at another member if it knows one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    /// The member, or this port, is stopping.
    #[error("this member is stopping")]
    Stopping,
    /// The member has known no leader for longer than an election takes, or has fallen behind.
    #[error("this member is cut off from the leader, or has fallen behind it")]
    CutOff,
    /// Another cluster has become the primary.
    #[error("another cluster has taken over from this one")]
    Replaced,
}

impl Lifecycle {
    /// Returns when a wait that begins with this call must end. It sets no timer, so any number of waits may use it.
    ///
    /// A wait that is stored in the log must then be withdrawn through the log, and still gets what was decided for it until then.
    pub fn interrupted<'a>(
        &'a self,
        freshness: Freshness<'a>,
    ) -> impl Future<Output = Interruption> + Send + 'a {
        let mut standing = self.member.standing.subscribe();
        let replacements = standing.borrow().replacements;
        async move {
            let change = async {
                loop {
                    if let Some(interruption) = standing.borrow_and_update().ends(freshness, replacements) {
                        return interruption;
                    }
                    standing.changed().await.expect("this life cycle holds the sender");
                }
            };
            let interruption = tokio::select! {
                biased;
                () = self.stopping() => Interruption::Stopping,
                interruption = change => interruption,
            };
            reached!("a stop ends a wait", if interruption == Interruption::Stopping);
            reached!("a wait ends at a member that is cut off", if interruption == Interruption::CutOff);
            reached!("a wait ends because a mirror takes over", if interruption == Interruption::Replaced);
            interruption
        }
    }

    /// Gives a connection that no [`Acceptor`](crate::Acceptor) has accepted, such as a tunnel, the same protection against pauses.
    /// It replaces `abandonment` by the mark of the new stream.
    pub fn guard_marking(&self, stream: Box<dyn Stream>, abandonment: &mut Abandonment) -> Box<dyn Stream> {
        *abandonment = Abandonment::shared();
        Box::new(ClientSocket::new(Transport::Other(stream), self.clone(), false, abandonment.clone()))
    }

    /// The same for a proxy, which takes a client that has closed its side to be gone, as nginx does. Abandoned input is dropped.
    pub fn guard(&self, stream: Box<dyn Stream>) -> Box<dyn Stream> {
        Box::new(ClientSocket::new(Transport::Other(stream), self.clone(), false, Abandonment::default()))
    }

    /// Has the member notice its own pauses, from now until its tasks have ended. Must be called inside a tokio runtime.
    pub fn watch_for_pauses(&self) {
        let watching = match self.member.pauses.start() {
            Ok(watching) => watching,
            Err(error) => return tracing::error!(%error, "cannot start the thread that notices pauses"),
        };
        let lifecycle = self.clone();
        crate::spawn(async move {
            tokio::select! {
                () = watching.run() => {}
                () = lifecycle.stopped() => {}
            }
        });
    }

    /// Whether the member has not been ready yet. Other members can then serve what this one cannot, so no client should wait here.
    pub fn is_starting(&self) -> bool {
        self.member.is_starting.load(Ordering::Relaxed)
    }

    /// Tells all ports whether the member [is starting](Self::is_starting).
    pub fn set_starting(&self, is_starting: bool) {
        self.member.is_starting.store(is_starting, Ordering::Relaxed);
    }

    /// Makes [`redirect_clients`](Self::redirect_clients) wait for the caller.
    pub fn redirect(&self) -> Redirect {
        Redirect(self.member.is_redirecting.subscribe())
    }

    /// The step of a graceful stop before any port closes. Returns when each [`Redirect`] has been dropped, or after a few seconds.
    pub async fn redirect_clients(&self) {
        planted!(StopSkipsRedirect => return);
        self.member.is_redirecting.send_replace(true);
        if tokio::time::timeout(REDIRECT_TIMEOUT, self.member.is_redirecting.closed()).await.is_err() {
            tracing::warn!("some clients have not left within {REDIRECT_TIMEOUT:?}");
        }
    }

    /// Tells all ports which keyspaces are cut off now.
    pub fn set_cut_off(&self, cut_off: CutOff) {
        planted!(CutOffGoesUnnoticed => return);
        self.member.standing.send_if_modified(|standing| {
            let is_news = standing.cut_off != cut_off;
            standing.cut_off = cut_off;
            is_news
        });
    }

    /// Tells all ports that another cluster has taken this one's place. Later waits are served, because a mirror serves reads.
    pub fn note_replaced(&self) {
        planted!(ReplacedClusterKeepsListeners => return);
        self.member.standing.send_modify(|standing| standing.replacements += 1);
    }

    /// Whether the process has just woken from a pause. It reads the clock, so it is right at once.
    pub fn was_just_paused(&self) -> bool {
        self.member.pauses.count_now() > 0 && self.has_noticed_pause()
    }

    /// The same without the clock, for input that a guarded stream has just returned.
    pub(crate) fn has_noticed_pause(&self) -> bool {
        self.member.pauses.is_recent()
    }

    /// Runs `first`, the wait for a connection's first bytes. After a stop it gets [`LAST_REQUEST_WAIT`]: its client has seen the
    /// connection succeed, and may not try again.
    pub async fn first_request<T>(&self, first: impl Future<Output = T>) -> Option<T> {
        let given_up = async {
            self.stopping().await;
            tokio::time::sleep(LAST_REQUEST_WAIT).await;
        };
        tokio::select! {
            biased;
            first = first => Some(first),
            () = given_up => None,
        }
    }

    async fn stopping(&self) {
        self.stopping.clone().wait_for(|stopping| *stopping).await.ok();
    }

    async fn stopped(&self) {
        let mut stopping = self.stopping.clone();
        while stopping.changed().await.is_ok() {}
    }

    fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }
}

impl Standing {
    /// Why a wait must end, if it began after so many `replacements`.
    fn ends(&self, freshness: Freshness<'_>, replacements: u64) -> Option<Interruption> {
        if self.replacements > replacements {
            return Some(Interruption::Replaced);
        }
        let Freshness::Of(keyspace) = freshness else { return None };
        let is_cut_off = self.cut_off.hosted.get(keyspace).copied().unwrap_or(self.cut_off.others);
        is_cut_off.then_some(Interruption::CutOff)
    }
}

#[cfg(test)]
impl Lifecycle {
    /// Acts as if the process had been frozen until now.
    pub(crate) fn pretend_pause(&self) {
        self.member.pauses.pretend_pause();
    }
}
