//! Answers the members that use this one's replicas.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use keyspaces::Keyspaces;
use node::Feature;
use redis_machine::Request;
use service_kit::Host;
use types::Wire;
use types::sync::lock;

use super::messages::{Answer, Call, Exported, Leadership, Open, Opened, Operation, POLL_HOLD, Ran, SHARD};
use super::session::Session;
use crate::admission::admit_forwarded;
use crate::layout::Replicas;
use crate::pieces::{PIECE_BYTES, Pieces};
use crate::shard::{RunError, Shard, unix_ms};

/// Below cluster version 2, answers travel without flow control. A longer one is fetched, so that the member decides how many are under way.
const LEGACY_INLINE_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Server {
    keyspaces: Keyspaces,
    sessions: Mutex<BTreeMap<u64, Arc<Session>>>,
    /// It starts from the clock, so that a session from before a restart is not mistaken for a new one.
    last_session: AtomicU64,
}

impl Server {
    pub(crate) fn start(host: &Host, keyspaces: &Keyspaces) {
        let last_session = (unix_ms().unsigned_abs() << 16).into();
        let server =
            Arc::new(Server { keyspaces: keyspaces.clone(), sessions: Mutex::default(), last_session });
        host.spawn(serving::supervise(
            "closing stale Redis links",
            server.clone(),
            Server::close_stale_sessions,
        ));
        host.serve_peers(&SHARD, move |call| {
            let server = server.clone();
            async move { Some(server.answer(call).await.unwrap_or(Answer::Closed)) }
        });
    }

    async fn close_stale_sessions(self: Arc<Self>) {
        let mut changes = self.keyspaces.changes();
        loop {
            tokio::time::timeout(self.keyspaces.scaled(POLL_HOLD), changes.next()).await.ok();
            let is_served = |session: &Session| {
                self.replica(&session.opened).is_some_and(|it| it.is_same(&session.shard))
            };
            lock(&self.sessions).retain(|_, session| !session.is_abandoned() && is_served(session));
        }
    }

    fn replica(&self, open: &Open) -> Option<Shard> {
        Replicas::find(&self.keyspaces, &open.keyspace, open.group)?.local
    }

    /// `None` if nothing was done.
    async fn answer(&self, Call { session, wants_changes, operation }: Call) -> Option<Answer> {
        if let Operation::Open(open) = operation {
            return self.open(open, wants_changes);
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
                let mut request = Request::from_bytes(request).ok()?;
                if let Err(shortage) = admit_forwarded(&request) {
                    return Some(Answer::Failed(RunError::Unavailable(shortage.cause)));
                }
                let outcome = session.shard.run(&mut request, mode).await;
                let has_script_reads =
                    wants_changes && session.shard.node().version().has(Feature::Redis74Results);
                let events_before = session.event_count();
                outcome.map(|outcome| Ran { outcome, events_before, has_script_reads }.into_bytes())
            }
            Operation::Export(scope) => {
                let exported = Pieces::export(&session.shard, &scope).await;
                exported.map(|(slots, pieces)| Exported { slots, download: session.offer(pieces) }.to_bytes())
            }
        };
        let inline_bytes_max =
            if self.keyspaces.rpc().is_enabled() { PIECE_BYTES } else { LEGACY_INLINE_BYTES_MAX };
        Some(wrap(&session, body, inline_bytes_max))
    }

    fn open(&self, open: Open, wants_changes: bool) -> Option<Answer> {
        let shard = self.replica(&open)?;
        let (leadership, session) = (Leadership::of(&shard), Session::open(open, shard));
        if wants_changes {
            session.report_changes();
        }
        let number = self.last_session.fetch_add(1, Ordering::Relaxed) + 1;
        lock(&self.sessions).insert(number, session);
        Some(Answer::Done(Opened { session: number, leadership }.to_bytes()))
    }
}

fn wrap(session: &Session, body: Result<Bytes, RunError>, inline_bytes_max: usize) -> Answer {
    match body {
        Ok(body) if body.len() > inline_bytes_max => {
            Answer::Large { len: body.len() as u64, download: session.offer(Pieces::of(body)) }
        }
        Ok(body) => Answer::Done(body),
        Err(error) => Answer::Failed(error),
    }
}
