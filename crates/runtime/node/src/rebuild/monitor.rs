//! The worker that scrubs the state's tables and, once any thread has met damage, picks the moment to rebuild.
//! It also stops the node when a background write of the engine has failed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use consensus::{AdminRequest, FaultModel};
use disk::StateEngine;
use scheduler::Class;
use sim_hooks::knob;
use tokio::sync::oneshot;
use transport::peer_urls;
use types::NodeId;

use super::{Obstacle, Rebuilder, Source};
use crate::combining_lock::Worker;
use crate::config::Config;
use crate::errors::NodeError;
use crate::inputs::{ClientInput, ClientPort};
use crate::join;
use crate::mailbox::{Mailbox, Runner};
use crate::scheduling::Workers;
use crate::shared::Shared;

/// How often the monitor checks for damage that other threads have found.
const POLL: Duration = Duration::from_millis(100);

knob! {
    /// From the end of one scrub to the start of the next.
    const ROUND_PAUSE: Duration = Duration::from_secs(600), simulated: Duration::from_secs(5)..=Duration::from_secs(20);
}

/// Election timeouts between two attempts to hand over leadership: one that fails holds up writes. The pause doubles, or two damaged
/// members would pass leadership back and forth at this rate.
const HAND_OVER_TIMEOUTS: u32 = 5;
const DOUBLINGS_MAX: u32 = 7;

/// Election timeouts before the lack of another leader is worth a log line.
const QUIET_TIMEOUTS: u32 = 10;

/// In groups other than group 0, of which a member may have a thousand.
const GROUP_POLL: Duration = Duration::from_secs(1);

/// How many of those groups scrub at a time.
const SCRUBS_MAX: usize = 2;

sim_hooks::process_local! {
    static SCRUBS: AtomicUsize = AtomicUsize::new(0);
}

/// One of [`SCRUBS_MAX`] turns.
struct ScrubTurn;

impl ScrubTurn {
    fn take() -> Option<ScrubTurn> {
        let add = |running| (running < SCRUBS_MAX).then_some(running + 1);
        SCRUBS.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok().map(|_| ScrubTurn)
    }
}

impl Drop for ScrubTurn {
    fn drop(&mut self) {
        SCRUBS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The monitor's state. It holds a thread only while it scrubs, or waits to rebuild.
pub(crate) struct Monitor {
    rebuilder: Rebuilder,
    shared: Arc<Shared>,
    port: Arc<dyn ClientPort>,
    /// Nothing is posted to it; it is only closed.
    inbox: Arc<Mailbox<()>>,
    /// A scrub or a wait ends when its sender is dropped.
    stop: Receiver<()>,
    scrub_at: Instant,
    config: Config,
}

impl Worker for Monitor {
    const NAME: &'static str = "state-monitor";

    /// Checks for failures, and scrubs if that is due. After damage it requests a rebuild, and ends.
    fn work(&mut self, _: Runner) -> bool {
        if !self.inbox.take_now(&mut Vec::new()) || self.shared.has_failed() {
            return false;
        }
        if self.shared.store.damage().is_none() {
            self.stop_if_unwritable();
            self.finish_rebuild();
            if !self.scrub_if_due() && self.shared.store.damage().is_none() {
                return false;
            }
        }
        let Some(reason) = self.shared.store.damage() else { return true };
        if let Some(error) = self.request_rebuild(&reason) {
            self.shared.fail(error);
        }
        false
    }

    fn wakes_at(&self) -> Option<Instant> {
        Some(Instant::now() + if self.config.group.is_some() { GROUP_POLL } else { POLL })
    }

    fn end(self) {}
}

impl Monitor {
    /// Starts a monitor. Returns the function that stops it.
    pub(crate) fn start(
        config: &Config,
        rebuilder: Rebuilder,
        workers: &Workers,
        port: Arc<dyn ClientPort>,
    ) -> impl FnOnce() + Send + Sync + use<> {
        let ((stopper, stop), inbox) = (mpsc::channel(), Arc::new(Mailbox::new(0, 0)));
        let (shared, config) = (workers.shared.clone(), config.clone());
        let monitor =
            Monitor { rebuilder, shared, port, inbox: inbox.clone(), stop, scrub_at: Instant::now(), config };
        workers.start(monitor, &inbox, Class::Background);
        move || {
            drop(stopper);
            inbox.close_and_wait();
        }
    }

    /// Returns `false` if a scrub has ended early.
    fn scrub_if_due(&mut self) -> bool {
        if Instant::now() < self.scrub_at {
            return true;
        }
        let turn = self.config.group.as_ref().map(|_| ScrubTurn::take());
        if matches!(turn, Some(None)) {
            return true;
        }
        let is_complete = self.scrub();
        self.scrub_at = Instant::now() + ROUND_PAUSE.get();
        is_complete
    }

    /// Reads every table once. Returns what [`watch_for`](Monitor::watch_for) does.
    fn scrub(&self) -> bool {
        let mut is_running = true;
        if self.config.scrub_bytes_per_second > 0
            && let Some(engine) = self.shared.store.engine()
        {
            engine.scrub(|bytes| {
                self.shared.metrics.state_scrub_bytes.add(bytes);
                is_running = self
                    .watch_for(Duration::from_micros(bytes * 1_000_000 / self.config.scrub_bytes_per_second));
                is_running
            });
        }
        is_running
    }

    /// Waits. Returns `false`, early, if the state is damaged or the node ends.
    fn watch_for(&self, time: Duration) -> bool {
        let until = Instant::now() + time;
        while self.shared.store.damage().is_none() {
            self.stop_if_unwritable();
            self.finish_rebuild();
            let left = until.saturating_duration_since(Instant::now());
            if !self.sleep(left.min(POLL)) {
                break;
            }
            if left <= POLL {
                return true;
            }
        }
        false
    }

    /// An idle replica would otherwise look healthy, and count towards the quorum, until the next write stops it.
    fn stop_if_unwritable(&self) {
        if let Some(error) = self.shared.store.engine().and_then(StateEngine::write_failure) {
            let path = self.rebuilder.directory.state().display().to_string();
            self.shared.fail(NodeError::State { path, reason: error.to_string() });
        }
    }

    /// Returns `false`, early, if the node ends.
    fn sleep(&self, time: Duration) -> bool {
        self.stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout) && !self.shared.has_failed()
    }

    /// Removes the damaged files once the member serves again, because it then has everything that was committed (`KeepsOnlyCopy`).
    fn finish_rebuild(&self) {
        let metrics = &self.shared.metrics;
        if !metrics.state_rebuilding.load(Ordering::Relaxed) || self.shared.waiting.borrow().is_some() {
            return;
        }
        metrics.state_rebuilds.add(1);
        metrics.state_rebuilding.store(false, Ordering::Relaxed);
        match self.rebuilder.directory.remove_set_aside() {
            Ok(()) => tracing::info!("the state is rebuilt"),
            Err(error) => {
                tracing::warn!("the state is rebuilt, but member/damaged-state cannot be removed: {error}")
            }
        }
    }

    /// Waits until a rebuild is safe, and requests it. `None` if the node ends before.
    fn request_rebuild(&self, reason: &str) -> Option<NodeError> {
        let found_at = Instant::now();
        let (mut blocked_at, mut hand_over_at, mut hand_overs) = (found_at, found_at, 0u32);
        let mut reported = None;
        loop {
            let may_rebuild = self.rebuilder.check_rate();
            if may_rebuild.is_ok()
                && self.shared.is_leading()
                && Instant::now() >= hand_over_at
                && let Some(successor) = self.voters_with_state().into_iter().cycle().nth(hand_overs as usize)
            {
                self.hand_over(successor)?;
                let timeouts = HAND_OVER_TIMEOUTS << hand_overs.min(DOUBLINGS_MAX);
                (hand_over_at, hand_overs) =
                    (Instant::now() + self.config.election_timeout * timeouts, hand_overs + 1);
            }
            let obstacle = match may_rebuild.and_then(|()| self.source()) {
                Ok(Source::Peers) if blocked_at.elapsed() < self.stagger() => None,
                Ok(source) => match self.rebuilder.request(source, reason) {
                    Ok(error) => return Some(error),
                    Err(obstacle) => Some(obstacle),
                },
                Err(obstacle) => Some(obstacle),
            };
            if let Some(obstacle) = obstacle {
                blocked_at = Instant::now();
                let may_be_transient = obstacle == Obstacle::NeededForQuorum
                    && found_at.elapsed() < self.config.election_timeout * QUIET_TIMEOUTS;
                if !may_be_transient && reported.as_ref() != Some(&obstacle) {
                    let path = self.rebuilder.directory.state();
                    tracing::error!(path = %path.display(), "the state is damaged ({reason}); {obstacle}");
                    reported = Some(obstacle);
                }
            }
            self.sleep(POLL).then_some(())?;
        }
    }

    /// Chooses where the new state comes from. Peers qualify only if they have a leader and a quorum without this member (`KeepsQuorum`).
    fn source(&self) -> Result<Source, Obstacle> {
        if self.rebuilder.is_log_complete(&self.shared) {
            return Ok(Source::Log);
        }
        let voters = self.voters();
        if voters.iter().all(|voter| *voter == self.shared.id) {
            return Err(Obstacle::OnlyCopy);
        }
        let fault = self.shared.protocol().name().unwrap_or_default().capabilities().fault;
        // Under BFT a leader cannot hand over, and any member can send the state.
        let has_sender = fault == FaultModel::Byzantine
            || self.shared.leader.borrow().is_some_and(|leader| leader != self.shared.id);
        let is_quorum = |others: Vec<NodeId>| others.len() as u64 >= fault.quorum(voters.len() as u64);
        // The last check costs a connection to each, so it is made only when it can matter.
        if has_sender && is_quorum(self.connected_voters()) && is_quorum(self.voters_with_state()) {
            Ok(Source::Peers)
        } else {
            Err(Obstacle::NeededForQuorum)
        }
    }

    /// How long a rebuild must have been safe before it is requested. It differs for each member, so that two damaged ones do not leave
    /// the quorum together.
    fn stagger(&self) -> Duration {
        self.voters()
            .iter()
            .filter(|voter| **voter < self.shared.id)
            .map(|_| self.config.election_timeout)
            .sum()
    }

    /// Transfers leadership to `successor`, and waits for the outcome. Returns `None` if the node stops.
    fn hand_over(&self, successor: NodeId) -> Option<()> {
        let (reply, mut answer) = oneshot::channel();
        let admin = AdminRequest::TransferLeadership(Some(successor));
        if self
            .port
            .offer(ClientInput::AdminRequest { admin, timeout: self.config.election_timeout, reply })
            .is_ok()
        {
            self.port.dispatch();
        }
        while answer.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
            self.sleep(POLL).then_some(())?;
        }
        Some(())
    }

    fn voters(&self) -> Vec<NodeId> {
        self.shared.status().membership.voters().collect()
    }

    /// The connected voters that are not rebuilding themselves. A member with an empty state reports that no member has ever started.
    fn voters_with_state(&self) -> Vec<NodeId> {
        let membership = self.shared.status().membership.clone();
        let has_state = |voter: &NodeId| {
            let answer =
                peer_urls(&membership, *voter).iter().find_map(|url| join::ask(&self.config, url).ok());
            answer.is_some_and(|answer| !answer.started.is_empty())
        };
        self.connected_voters().into_iter().filter(has_state).collect()
    }

    /// The other voters that this member is connected to.
    fn connected_voters(&self) -> Vec<NodeId> {
        let is_connected = |voter: &NodeId| {
            *voter != self.shared.id && self.shared.metrics.peers.of(*voter).lanes_connected.get() > 0
        };
        self.voters().into_iter().filter(is_connected).collect()
    }
}
