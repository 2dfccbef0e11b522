//! The thread that drives a keyspace's core.
//!
//! ```text
//!   all inputs that wait ──▶ core ──▶ send, reply ──▶ one sync ──▶ core: durable ──▶ send, reply
//! ```
//!
//! Inputs that arrive during a sync form the next batch, so the number of syncs does not grow with the load.
//!
//! A request that has begun makes work for every replica, and cannot be taken back. So under overload requests wait in a queue, where
//! those whose clients have left cost nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anti_entropy::{
    HeavyKeys, MANY_SIBLINGS, Node, Output, PENDING_REQUESTS_MAX, Request, RequestError, RequestId, Response,
    Ring, position_of,
};
use crossbeam_channel::{Receiver, Sender};
use protocol::{Dest, Lane};
use sim_hooks::knob;
use tokio::sync::{oneshot, watch};
use transport::{Outbox, protocol_frame};
use types::{NodeId, Now, Time};
use write_queue::{WaitQueue, Waiter};

use crate::deadlines::expiry_clock;
use crate::error::Fault;
use crate::large_reads::{LargeReads, READS_IN_FLIGHT_MAX};
use crate::links::{Links, PeerMessage};
use crate::liveness::Liveness;
use crate::wal::Wal;

knob! {
    /// The most inputs between two syncs.
    const BATCH_INPUTS_MAX: usize = 1024, simulated: 4..=16;
}

/// How often links are looked at while clients wait for them after the start.
const CONNECTING_INTERVAL: Duration = Duration::from_millis(10);

/// One batch begins clients' requests for this long at most. The next then does the work that is under way, which the other members wait for.
const ADMISSION_TIME: Duration = Duration::from_millis(5);

/// A batch that has run this long sends what is ready, so that answers do not wait for the large records behind them.
const OUTPUT_DELAY_MAX: Duration = Duration::from_millis(5);

/// The keyspace is congested once a request has waited this long. The ports then watch for clients that leave.
const CONGESTED_AFTER: Duration = Duration::from_millis(50);

type Reply = oneshot::Sender<Result<Response, RequestError>>;

/// A client's request that the core has not begun.
struct Queued {
    request: Request,
    reply: Reply,
    /// Set for a whole read of a large key.
    large_cost: Option<usize>,
}

/// Reads of large keys wait for more than other requests do, so they are never in front of those.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flow {
    Ordinary,
    LargeReads,
}

impl Queued {
    fn flow(&self) -> Flow {
        if self.large_cost.is_some() { Flow::LargeReads } else { Flow::Ordinary }
    }

    /// Whether it may begin beside the requests that have.
    fn has_room(&self, begun: usize, large_reads: &LargeReads) -> bool {
        match self.large_cost {
            Some(cost) => large_reads.has_room(cost),
            // The core would refuse more. The last places are kept for large reads, which are admitted second.
            None => begun < PENDING_REQUESTS_MAX - READS_IN_FLIGHT_MAX,
        }
    }
}

impl Waiter for Queued {
    fn has_left(&self) -> bool {
        self.reply.is_closed()
    }
}

pub(crate) enum Input {
    Client {
        request: Request,
        reply: Reply,
    },
    Peer {
        from: NodeId,
        message: PeerMessage,
    },
    Ring(Ring),
    Options(crate::options::Options),
    EnableJoining {
        is_complete: bool,
    },
    RingDigest(Sender<u64>),
    /// It is answered once all earlier writes are durable.
    Sync(Sender<()>),
    FreeSpace,
    Stop,
}

/// What the thread shows to others. It is renewed before replies leave.
#[derive(Clone, Debug)]
pub(crate) struct Published {
    pub(crate) core: anti_entropy::Status,
    pub(crate) heavy_keys: HeavyKeys,
    pub(crate) ring: Ring,
    pub(crate) down: Vec<NodeId>,
    pub(crate) joining: Vec<NodeId>,
    pub(crate) to_copy: Vec<NodeId>,
    /// The thread has just started, and has neither found all members alive nor given up on them.
    pub(crate) is_connecting: bool,
    /// Requests wait before the core begins them.
    pub(crate) is_congested: bool,
    /// When the thread published this. It does so at least once for each tick of the core, unless its disk hangs.
    pub(crate) at: Instant,
}

/// Both clocks of this run of the keyspace.
#[derive(Clone, Copy)]
pub(crate) struct Clock(Instant);

pub(crate) struct CoreThread {
    /// Group 0.
    cluster: node::Handle,
    core: Node,
    wal: Wal,
    liveness: Liveness,
    links: Arc<Links>,
    outbox: Outbox,
    clock: Clock,
    connecting_until: Option<Time>,
    queue: WaitQueue<Queued, Flow>,
    large_reads: LargeReads,
    next_request: u64,
    /// The requests that have begun, with the positions of their keys.
    waiting: HashMap<RequestId, (u64, Reply)>,
    published: watch::Sender<Published>,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock(Instant::now())
    }

    pub(crate) fn now(self) -> Now {
        Now { mono: self.mono(), wall: node::cluster_time::now() }
    }

    fn mono(self) -> Time {
        Time::default() + self.0.elapsed()
    }
}

impl CoreThread {
    pub(crate) fn new(
        cluster: node::Handle,
        (core, clock): (Node, Clock),
        wal: Wal,
        links: Arc<Links>,
        election_timeout: Duration,
    ) -> CoreThread {
        let (now, ring) = (clock.now().mono, core.ring().clone());
        let published = Published {
            core: core.status(),
            heavy_keys: HeavyKeys::default(),
            ring,
            down: Vec::new(),
            joining: Vec::new(),
            to_copy: Vec::new(),
            is_connecting: true,
            is_congested: false,
            at: Instant::now(),
        };
        let mut thread = CoreThread {
            core,
            wal,
            liveness: Liveness::new(cluster.id(), election_timeout, now),
            cluster,
            outbox: links.outbox(),
            links,
            clock,
            connecting_until: Some(now + 2 * election_timeout),
            queue: WaitQueue::default(),
            large_reads: LargeReads::default(),
            next_request: 0,
            waiting: HashMap::new(),
            published: watch::Sender::new(published),
        };
        thread.watch_ring_members();
        thread
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Published> {
        self.published.subscribe()
    }

    /// Runs until [`Input::Stop`], or until the files turn out to be an old copy.
    pub(crate) fn run(mut self, inbox: &Receiver<Input>) -> Result<(), Fault> {
        while !self.published.borrow().core.is_rolled_back {
            let first = inbox.recv_timeout(self.next_timeout().since(self.clock.now().mono)).ok();
            let now = self.clock.now();
            self.take_verdicts(now);
            self.core.set_expiry_clock(expiry_clock(!self.cluster.is_read_only()));
            let mut sent_at = now.mono;
            for input in first.into_iter().chain(inbox.try_iter()).take(BATCH_INPUTS_MAX.get()) {
                if matches!(input, Input::Stop) {
                    return Ok(());
                }
                self.handle(now, input)?;
                if self.clock.mono().since(sent_at) >= OUTPUT_DELAY_MAX {
                    self.carry_out_outputs()?;
                    sent_at = self.clock.mono();
                }
            }
            // Each flow has its own share of the time, so that neither starves the other.
            self.admit(now, Flow::Ordinary)?;
            self.admit(now, Flow::LargeReads)?;
            // After the inputs, so that an answer which waited for a slow sync does not count as missing.
            self.liveness.handle_timeout(now.mono);
            self.core.handle_timeout(now)?;
            self.finish_batch()?;
        }
        tracing::error!(
            "an eventual keyspace has stopped, because its directory is an old copy; see `althing doctor`"
        );
        Ok(())
    }

    fn next_timeout(&self) -> Time {
        let now = self.clock.mono();
        if self.queue.is_ready(now, |queued| queued.has_room(self.waiting.len(), &self.large_reads)) {
            return Time::default();
        }
        let due = self.core.next_timeout().min(self.liveness.next_timeout());
        match self.connecting_until {
            Some(_) => due.min(now + CONNECTING_INTERVAL),
            None => due,
        }
    }

    fn take_verdicts(&mut self, now: Now) {
        for (member, is_alive) in self.liveness.changes() {
            tracing::debug!(%member, is_alive, "a member of an eventual keyspace changed its state");
            self.core.set_alive(now, member, is_alive);
        }
        self.connecting_until.take_if(|until| *until <= now.mono || self.liveness.down().is_empty());
    }

    fn admit(&mut self, now: Now, flow: Flow) -> Result<(), Fault> {
        let mut began = None;
        loop {
            let has_room = |queued: &Queued| {
                queued.flow() == flow && queued.has_room(self.waiting.len(), &self.large_reads)
            };
            let Some((Queued { request, reply, large_cost }, _)) = self.queue.pop(now.mono, has_room) else {
                return Ok(());
            };
            let began = *began.get_or_insert_with(Instant::now);
            let id = RequestId(self.next_request);
            self.next_request += 1;
            if let Some(cost) = large_cost {
                self.large_reads.begin(id, cost);
            }
            self.waiting.insert(id, (position_of(&request.key), reply));
            self.core.submit(now, id, request)?;
            if began.elapsed() >= ADMISSION_TIME {
                // The other replicas can work while this thread goes on.
                return self.carry_out_outputs();
            }
        }
    }

    fn handle(&mut self, now: Now, input: Input) -> Result<(), Fault> {
        match input {
            Input::Client { request, reply } => {
                let queued = Queued { large_cost: self.large_reads.cost_of(&request), request, reply };
                self.queue.push(queued.flow(), now.mono, queued);
            }
            Input::Peer { from, message: PeerMessage::Replication(message) } => {
                self.core.handle_message(now, from, message)?;
            }
            Input::Peer { message: PeerMessage::Gossip(packet), .. } => {
                self.liveness.handle_packet(now.mono, packet);
            }
            Input::Options(it) => {
                self.core.set_options(it.quorums, it.is_sloppy, it.has_hints, it.has_read_repair)
            }
            Input::Ring(ring) => {
                self.core.set_ring(ring)?;
                self.watch_ring_members();
            }
            Input::EnableJoining { is_complete } => self.core.enable_joining(is_complete)?,
            Input::RingDigest(reply) => {
                reply.send(self.core.ring().digest()).ok(); // or it has given up
            }
            Input::Sync(reply) => {
                self.finish_batch()?;
                reply.send(()).ok(); // or it has given up
            }
            Input::FreeSpace => {
                self.finish_batch()?; // so that the log has every write that the engine has
                self.wal.free_space(self.core.status().bytes)?;
            }
            Input::Stop => {}
        }
        Ok(())
    }

    fn watch_ring_members(&mut self) {
        let others = self.core.ring().members().iter().filter(|member| **member != self.cluster.id());
        self.liveness.set_others(others.map(|member| (*member, self.links.traffic(*member))));
    }

    /// A durable write can release a message of the core to itself, and so cause another write.
    fn finish_batch(&mut self) -> Result<(), Fault> {
        while let Some((to, packet)) = self.liveness.poll_packet() {
            self.send(to, Lane::Control, &PeerMessage::Gossip(packet));
        }
        self.take_verdicts(self.clock.now());
        self.carry_out_outputs()?;
        while let Some(upto) = self.wal.sync()? {
            self.core.handle_durable(self.clock.now(), upto)?;
            self.carry_out_outputs()?;
        }
        Ok(())
    }

    fn carry_out_outputs(&mut self) -> Result<(), Fault> {
        self.log_heavy_keys();
        let now = self.clock.mono();
        self.published.send_replace(Published {
            core: self.core.status(),
            heavy_keys: self.core.heavy_keys().clone(),
            ring: self.core.ring().clone(),
            down: self.liveness.down(),
            joining: self.core.joining_members(),
            to_copy: self.core.members_to_copy(),
            is_connecting: self.connecting_until.is_some(),
            is_congested: self.queue.flows().any(|(_, since)| now.since(since) >= CONGESTED_AFTER),
            at: Instant::now(),
        });
        while let Some(output) = self.core.poll_output() {
            match output {
                Output::Persist(write) => self.wal.append(&write)?,
                Output::Send { to, message } => {
                    let lane = if message.is_background() { Lane::Bulk } else { Lane::Control };
                    self.send(to, lane, &PeerMessage::Replication(message));
                }
                Output::Reply { id, result } => {
                    if let Some((position, reply)) = self.waiting.remove(&id) {
                        self.large_reads.finish(id, position, result.as_ref().ok());
                        reply.send(result).ok(); // or the client has left
                    }
                }
            }
        }
        self.outbox.flush();
        Ok(())
    }

    /// Logs the first key of each sort. Keys are users' data, so the line does not name it.
    fn log_heavy_keys(&self) {
        let before = &self.published.borrow().heavy_keys;
        let now = self.core.heavy_keys();
        if before.with_many_siblings() == 0 && now.with_many_siblings() > 0 {
            tracing::warn!(
                "a key of an eventual keyspace has {MANY_SIBLINGS} siblings or more; see `althing doctor`"
            );
        }
        if before.large() == 0 && now.large() > 0 {
            tracing::warn!(
                "a key of an eventual keyspace has reached half its size limit; see `althing doctor`"
            );
        }
    }

    fn send(&mut self, to: NodeId, lane: Lane, message: &PeerMessage) {
        self.outbox.push(&Dest::Node(to), lane, &protocol_frame(message));
    }
}
