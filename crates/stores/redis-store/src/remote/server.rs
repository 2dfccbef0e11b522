//! Answers the members that use this one's replicas.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use keyspaces::Keyspaces;
use redis_machine::Request;
use rpc::{Declined, Registration};
use service_kit::Host;
use serving::Shutdown;
use sim_hooks::reached;
use tokio::time::{sleep, timeout};
use types::Wire;
use types::sync::lock;

use super::messages::{
    Answer, Call, DRAIN_MAX, Exported, Leadership, Open, Opened, Operation, POLL_HOLD, Ran, SHARD,
};
use super::session::Session;
use crate::admission::admit_forwarded;
use crate::layout::Replicas;
use crate::pieces::{PIECE_BYTES, Pieces};
use crate::shard::{RunError, Shard, unix_ms};

const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct Server {
    keyspaces: Keyspaces,
    shutdown: Shutdown,
    sessions: Mutex<BTreeMap<u64, Arc<Session>>>,
    /// It starts from the clock, so that a session from before a restart is not mistaken for a new one.
    last_session: AtomicU64,
}

/// The sessions of the members that forward to this one.
#[must_use = "the sessions are served only until it is dropped"]
pub struct ForwardedSessions {
    server: Arc<Server>,
    registration: Registration,
}

impl ForwardedSessions {
    /// Serves them until the member stops, and then until the other members have all that their requests have caused.
    pub fn drain_at_stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let ForwardedSessions { server, registration } = self;
            server.shutdown.requested().await;
            let sessions = Vec::from_iter(lock(&server.sessions).values().cloned());
            sessions.iter().for_each(|session| session.begin_drain());
            let drained = async {
                while !sessions.iter().all(|session| session.is_drained()) {
                    reached!("a stopping host waits for a member that forwards to it");
                    sleep(DRAIN_CHECK_INTERVAL).await;
                }
            };
            timeout(DRAIN_MAX, drained).await.ok(); // a member that is down fetches nothing
            drop(registration);
        })
    }
}

impl Server {
    pub(crate) fn start(host: &Host, keyspaces: &Keyspaces) -> ForwardedSessions {
        let last_session = (unix_ms().unsigned_abs() << 16).into();
        let server = Arc::new(Server {
            keyspaces: keyspaces.clone(),
            shutdown: host.shutdown().clone(),
            sessions: Mutex::default(),
            last_session,
        });
        host.spawn(serving::supervise(
            "closing stale Redis links",
            server.clone(),
            Server::close_stale_sessions,
        ));
        let serving = server.clone();
        let registration = host.rpc().serve(&SHARD, move |call| {
            let server = serving.clone();
            async move { Ok::<_, Declined>(server.answer(call).await.unwrap_or(Answer::Closed)) }
        });
        ForwardedSessions { server, registration }
    }

    async fn close_stale_sessions(self: Arc<Self>) {
        let mut changes = self.keyspaces.changes();
        loop {
            timeout(self.keyspaces.scaled(POLL_HOLD), changes.next()).await.ok();
            let is_served = |session: &Session| {
                self.replica(&session.opened).is_some_and(|it| it.is_same(&session.shard))
            };
            lock(&self.sessions).retain(|_, session| {
                session.drop_unwanted_replies();
                if session.is_abandoned() || !is_served(session) {
                    session.begin_drain();
                }
                // Its member must still fetch the events of the last requests. A failed replica has none, and cannot restart while it is held.
                !(session.is_abandoned() || session.is_drained() || session.shard.node().has_failed())
            });
        }
    }

    fn replica(&self, open: &Open) -> Option<Shard> {
        Replicas::find(&self.keyspaces, &open.keyspace, open.group)?.local
    }

    /// `None` if nothing was done.
    async fn answer(&self, Call { session, wants_changes, operation }: Call) -> Option<Answer> {
        if let Operation::Open(open) = operation {
            return self.open(open, wants_changes).await;
        }
        let session = lock(&self.sessions).get(&session)?.clone();
        if wants_changes {
            session.report_changes();
        }
        let body = match operation {
            Operation::Open(_) => return None,
            Operation::Fetch(download) => return session.fetch(download).await.map(Answer::Done),
            Operation::Poll(known) => Ok(session.poll(&self.keyspaces, known).await?.to_bytes()),
            Operation::Summarise(client) => Ok(session.shard.summary(client).await.to_bytes()),
            Operation::Run(mode, request) => {
                let _running = session.begin_request()?;
                let mut request = Request::from_bytes(request).ok()?;
                if let Err(shortage) = admit_forwarded(&request) {
                    return Some(Answer::Failed(RunError::Unavailable(shortage.cause)));
                }
                // The client's member traces the command, but sees none of its stages.
                let mut span = match mode {
                    crate::Mode::Log => trace_spans::Span::server(crate::MODEL, "forwarded write"),
                    _ => trace_spans::Span::default(),
                };
                let run = async {
                    // A memcached write is never tried here. It may have to follow quiet writes that only the client's member knows of.
                    if mode == crate::Mode::Log
                        && matches!(request, redis_machine::Request::Batch(_))
                        && let Some(outcome) = session.shard.try_as_read(&request).await
                    {
                        return Ok(outcome);
                    }
                    session.shard.run(&mut request, mode).await
                };
                let outcome = span.scope(std::pin::pin!(run)).await;
                let events_before = session.event_count();
                outcome.map(|outcome| {
                    Ran { outcome, events_before, has_script_reads: wants_changes }.into_bytes()
                })
            }
            Operation::Export(scope) => {
                let exported = Pieces::export(&session.shard, &scope).await;
                exported.map(|(slots, pieces)| {
                    Exported { slots, download: session.offer(pieces, None) }.to_bytes()
                })
            }
        };
        Some(wrap(&session, body))
    }

    async fn open(&self, open: Open, wants_changes: bool) -> Option<Answer> {
        let shard = self.replica(&open)?;
        if open.origin.is_some() {
            shard.catch_up_for_listener().await;
        }
        let (leadership, session) = (Leadership::of(&shard), Session::open(open, shard));
        if wants_changes {
            session.report_changes();
        }
        let number = self.last_session.fetch_add(1, Ordering::Relaxed) + 1;
        let mut sessions = lock(&self.sessions);
        // Under the lock, so that a drain misses no session.
        if self.shutdown.is_requested() {
            return None;
        }
        sessions.insert(number, session);
        Some(Answer::Done(Opened { session: number, leadership }.to_bytes()))
    }
}

fn wrap(session: &Session, body: Result<Bytes, RunError>) -> Answer {
    match body {
        Ok(body) if body.len() > PIECE_BYTES.get() => Answer::Large {
            len: body.len() as u64,
            download: session.offer(Pieces::of(body), Some(Instant::now())),
        },
        Ok(body) => Answer::Done(body),
        Err(error) => Answer::Failed(error),
    }
}
