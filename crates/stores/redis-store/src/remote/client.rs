//! A session with the host of a shard.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use budget::memory::admit_buffer;
use bytes::Bytes;
use keyspaces::GroupId;
use redis_machine::reshard::SlotSet;
use redis_machine::{ClientId, Event, Origin, Outcome, Request};
use rpc::{Cause, Method, Rpc};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use types::sync::lock;
use types::{NodeId, Reader, Wire};

use super::messages::{
    Answer, Call, DRAIN_MAX, Exported, Leadership, Open, Opened, Operation, POLL_TIMEOUT, Polled, Ran, SHARD,
};
use crate::pieces::{ExportScope, PIECE_BYTES};
use crate::shard::{Mode, NO_TIMEOUT, RunError, Summary, TIMEOUT};
use crate::waiting::WaitingRequests;

/// The host gives up first, and says whether the request had an effect.
const CALL_TIMEOUT: Duration = TIMEOUT.saturating_add(Duration::from_secs(2));

/// A request that takes this long probably waits in the host's queue.
const OVERDUE_AFTER: Duration = Duration::from_millis(250);

/// The bytes that may be under way in each direction; a larger request goes alone.
const WINDOW_BYTES: usize = 4 << 20;

pub(crate) struct Remote {
    rpc: Rpc,
    /// The member that hosts the shard.
    pub(crate) member: NodeId,
    /// Dropping one of them cancels its call, which tells the host that its client has left.
    pub(crate) overdue: WaitingRequests,
    session: u64,
    wants_changes: AtomicBool,
    leadership: Mutex<Leadership>,
    /// How many events have been delivered; the maximum once the session has ended and the gap was reported.
    delivered: watch::Sender<u64>,
    is_broken: watch::Sender<bool>,
    /// No further request is sent. The events of those in flight are still fetched.
    is_draining: watch::Sender<bool>,
    /// A request holds its part until its events have been delivered.
    send_window: Semaphore,
    fetch_window: Semaphore,
}

/// Why a call has no answer.
pub(crate) enum CallError {
    /// The session is over, and the call had no effect.
    Closed,
    /// The session is over, and the call may have had an effect.
    Lost,
    /// The host's replica says so.
    Failed(RunError),
}

impl Remote {
    pub(crate) async fn open(
        rpc: &Rpc,
        member: NodeId,
        keyspace: &str,
        group: GroupId,
        origin: Option<Origin>,
    ) -> Option<Remote> {
        let mut remote = Remote {
            rpc: rpc.clone(),
            member,
            overdue: WaitingRequests::default(),
            session: 0,
            wants_changes: AtomicBool::new(false),
            leadership: Mutex::default(),
            delivered: watch::Sender::new(0),
            is_broken: watch::Sender::new(false),
            is_draining: watch::Sender::new(false),
            send_window: Semaphore::new(WINDOW_BYTES),
            fetch_window: Semaphore::new(WINDOW_BYTES),
        };
        let open = Operation::Open(Open { keyspace: keyspace.to_owned(), group, origin });
        let Opened { session, leadership } = remote.call(open, POLL_TIMEOUT).await.ok()?;
        (remote.session, remote.leadership) = (session, Mutex::new(leadership));
        Some(remote)
    }

    pub(crate) fn leadership(&self) -> Leadership {
        *lock(&self.leadership)
    }

    /// Takes effect with the next call, and lasts as long as the session.
    pub(crate) fn report_changes(&self) {
        self.wants_changes.store(true, Ordering::SeqCst);
    }

    /// Passes events to `deliver` until the session breaks.
    pub(crate) async fn follow(&self, deliver: impl Fn(&[Event])) {
        let mut is_broken = self.is_broken.subscribe();
        loop {
            let polled = tokio::select! {
                polled = self.call(Operation::Poll(self.leadership()), POLL_TIMEOUT) => polled,
                _ = is_broken.wait_for(|is_broken| *is_broken) => return,
            };
            let Ok(Polled { leadership, events }) = polled else { return };
            let Some(events) = decode_events(events) else { return };
            *lock(&self.leadership) = leadership;
            deliver(&events);
            self.delivered.send_modify(|count| *count += events.len() as u64);
        }
    }

    fn is_broken(&self) -> bool {
        *self.is_broken.borrow()
    }

    pub(crate) fn takes_requests(&self) -> bool {
        !self.is_broken() && !*self.is_draining.borrow()
    }

    /// Returns once the host has refused a request.
    pub(crate) async fn refused(&self) {
        self.is_draining.subscribe().wait_for(|is_draining| *is_draining).await.ok(); // `self` has the sender
    }

    /// Takes no further request, and waits for those in flight. [`follow`](Self::follow) must go on meanwhile.
    pub(crate) async fn drain(&self) {
        self.is_draining.send_replace(true);
        tokio::time::timeout(DRAIN_MAX, reserve(&self.send_window, WINDOW_BYTES)).await.ok();
    }

    /// Ends the session, and releases the outcomes that wait for events. The gap must have been reported.
    pub(crate) fn close(&self) {
        self.is_broken.send_replace(true);
        self.delivered.send_replace(u64::MAX);
    }

    pub(crate) async fn run(&self, request: &Request, mode: Mode) -> Result<Outcome, CallError> {
        let request = request.to_bytes();
        let _reserved = reserve(&self.send_window, request.len()).await;
        if !self.takes_requests() {
            return Err(CallError::Closed);
        }
        let Ran { outcome, events_before, .. } = match self.forward(request, mode).await? {
            Answer::Large { download, len } => self.fetch_outcome(download, len as usize, mode).await?,
            // The host may be stopping, and still have events of the requests in flight.
            Answer::Closed => {
                self.is_draining.send_replace(true);
                return Err(CallError::Closed);
            }
            answer => self.decode(answer).await?,
        };
        self.delivered.subscribe().wait_for(|count| *count >= events_before).await.ok(); // `self` has the sender
        Ok(outcome)
    }

    pub(crate) async fn summary(&self, client: ClientId) -> Result<Summary, CallError> {
        self.call(Operation::Summarise(client), CALL_TIMEOUT).await
    }

    /// Calls a method that only reads. A failure leaves the session open.
    pub(crate) async fn query<Q, R>(&self, method: &Method<Q, R>, query: &Q) -> Result<R, rpc::CallError> {
        self.rpc.call(self.member, method, query, POLL_TIMEOUT).await
    }

    /// Returns the slots that the export covers, and the number of its download.
    pub(crate) async fn export(&self, scope: &ExportScope) -> Result<(SlotSet, u64), CallError> {
        let Exported { slots, download } = self.call(Operation::Export(scope.clone()), CALL_TIMEOUT).await?;
        Ok((slots, download))
    }

    /// The next piece of a download that has at most `left` more bytes; empty at its end.
    pub(crate) async fn fetch(&self, download: u64, left: usize) -> Result<Bytes, CallError> {
        let _reserved = reserve(&self.fetch_window, left.min(PIECE_BYTES.get())).await;
        match self.exchange(Operation::Fetch(download), CALL_TIMEOUT).await {
            Ok(Answer::Done(piece)) => Ok(piece),
            _ => Err(self.broken(CallError::Lost)),
        }
    }

    /// A write may run a long script or wait for one, so it may take as long as the host answers the session's polls.
    async fn forward(&self, request: Bytes, mode: Mode) -> Result<Answer, CallError> {
        let timeout = if mode == Mode::Log { NO_TIMEOUT } else { CALL_TIMEOUT };
        let abandoned = async {
            tokio::time::sleep(OVERDUE_AFTER).await;
            let _waiting = self.overdue.add();
            tokio::time::sleep(CALL_TIMEOUT).await;
            self.is_broken.subscribe().wait_for(|is_broken| *is_broken).await.ok(); // `self` has the sender
        };
        tokio::select! {
            biased;
            answer = self.exchange(Operation::Run(mode, request), timeout) => answer,
            () = abandoned => Err(CallError::Lost),
        }
    }

    async fn call<T: Wire>(&self, operation: Operation, timeout: Duration) -> Result<T, CallError> {
        self.decode(self.exchange(operation, timeout).await?).await
    }

    /// Holds the replies once, and only if this member has room for them.
    async fn fetch_outcome(&self, download: u64, mut len: usize, mode: Mode) -> Result<Ran, CallError> {
        sim_hooks::reached!("a forwarded reply is fetched in pieces");
        match admit_buffer(len, "a forwarded Redis reply") {
            Ok(_held) => Ran::from_vec(self.fetch_all(download, len).await?)
                .ok_or_else(|| self.broken(CallError::Lost)),
            Err(shortage) => {
                // The host keeps a download until it has been fetched.
                while len > 0 {
                    len = len.saturating_sub(self.fetch(download, len).await?.len());
                }
                Err(CallError::Failed(if mode == Mode::Log {
                    RunError::Unknown
                } else {
                    RunError::Unavailable(shortage.cause)
                }))
            }
        }
    }

    async fn decode<T: Wire>(&self, answer: Answer) -> Result<T, CallError> {
        let body = match answer {
            Answer::Done(body) => body,
            Answer::Large { download, len } => self.fetch_all(download, len as usize).await?.into(),
            Answer::Failed(error) => return Err(CallError::Failed(error)),
            Answer::Closed => return Err(self.broken(CallError::Closed)),
        };
        T::from_bytes(body).map_err(|_| self.broken(CallError::Lost))
    }

    async fn fetch_all(&self, download: u64, len: usize) -> Result<Vec<u8>, CallError> {
        let mut body = Vec::new();
        body.try_reserve_exact(len).map_err(|_| self.broken(CallError::Lost))?;
        while body.len() < len {
            body.extend_from_slice(&self.fetch(download, len - body.len()).await?);
        }
        Ok(body)
    }

    async fn exchange(&self, operation: Operation, timeout: Duration) -> Result<Answer, CallError> {
        if self.is_broken() {
            return Err(self.broken(CallError::Closed));
        }
        let call = Call {
            session: self.session,
            wants_changes: self.wants_changes.load(Ordering::SeqCst),
            operation,
        };
        self.rpc.call(self.member, &SHARD, &call, timeout).await.map_err(|error| match error {
            rpc::CallError::NotSent(Cause::TooLarge) => {
                CallError::Failed(RunError::Unavailable(error.to_string()))
            }
            rpc::CallError::NotSent(_) => self.broken(CallError::Closed),
            rpc::CallError::Unknown(_) => self.broken(CallError::Lost),
        })
    }

    fn broken(&self, error: CallError) -> CallError {
        self.is_broken.send_replace(true);
        error
    }
}

async fn reserve(window: &Semaphore, bytes: usize) -> SemaphorePermit<'_> {
    window.acquire_many(bytes.min(WINDOW_BYTES) as u32).await.expect("a window is never closed")
}

fn decode_events(bytes: Bytes) -> Option<Vec<Event>> {
    let (mut input, mut events) = (Reader::new(bytes), Vec::new());
    while input.remaining() > 0 {
        events.push(Event::decode(&mut input).ok()?);
    }
    Some(events)
}
