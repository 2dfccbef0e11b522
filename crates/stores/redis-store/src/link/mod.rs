//! A front-end's access to one shard, whether or not this member hosts it, and across changes of its hosts.

mod attach;
mod local_read;
mod parts;
mod queries;
mod route;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use keyspaces::{GroupId, Keyspace, Keyspaces};
use redis_machine::reshard::SlotSet;
use redis_machine::{Batch, ClientId, Outcome, Request};
use service_kit::{Host, UsersCheck};
use tokio::task::JoinSet;
use types::NodeId;

use self::attach::Attacher;
pub use self::attach::Observer;
pub use self::local_read::{LocalState, Trial};
pub use self::queries::Gauges;
pub(crate) use self::queries::serve_queries;
use self::route::{Replica, Route, Use};
use crate::pieces::{ExportScope, Pieces};
use crate::remote::{CallError, Leadership, Remote};
use crate::rounds::{Company, Plain, Receipt};
use crate::shard::{Mode, RunError, Shard, Summary, TIMEOUT};

/// Runs requests on this member's replica of a shard, or on that of a host.
pub struct Link {
    users_check: UsersCheck,
    keyspaces: Keyspaces,
    group: GroupId,
    route: Arc<Route>,
    /// Ends when the link is dropped.
    _attacher: JoinSet<()>,
}

/// A shard's part of an RDB file.
pub(crate) enum Download {
    Local(Pieces),
    Remote {
        /// Keeps the session open.
        _link: Link,
        remote: Arc<Remote>,
        number: u64,
    },
}

impl Link {
    /// Begins to look for a replica of one of the keyspace's shards. Must be called inside a tokio runtime.
    pub fn new(
        host: &Host,
        keyspaces: &Keyspaces,
        keyspace: &Keyspace,
        shard: usize,
        observer: Option<Observer>,
    ) -> Link {
        let (group, route, mut tasks) = (keyspace.groups[shard].id, Arc::<Route>::default(), JoinSet::new());
        let attacher = Attacher {
            host: host.clone(),
            keyspaces: keyspaces.clone(),
            keyspace: keyspace.name.clone(),
            shard,
            group,
            observer,
            route: route.clone(),
        };
        serving::spawn_in(&mut tasks, serving::supervise("link to a Redis shard", attacher, Attacher::run));
        Link {
            users_check: host.users_check().clone(),
            keyspaces: keyspaces.clone(),
            group,
            route,
            _attacher: tasks,
        }
    }

    /// The shard's group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Waits until a replica has been found.
    pub async fn attached(&self) {
        self.route.replica().await;
    }

    /// This member's replica, if that is the one in use.
    pub fn local(&self) -> Option<Shard> {
        self.route.look(
            |replica| if let Replica::Local(shard) = replica { Some(Shard::clone(shard)) } else { None },
        )
    }

    /// The same, while it knows a leader and requests need no check of the users.
    fn local_with_leader(&self) -> Option<Arc<Shard>> {
        if self.users_check.is_needed() {
            return None;
        }
        self.route.look(|replica| match replica {
            Replica::Local(shard) if shard.node().metrics().has_leader.load(Ordering::Relaxed) => {
                Some(shard.clone())
            }
            _ => None,
        })
    }

    /// The member that leads the shard, as far as the replica in use knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.route.look(|replica| match replica {
            Replica::Local(shard) => shard.node().leader(),
            Replica::Remote(remote) => remote.leadership().leader,
        })
    }

    /// Whether a replica has been found, and knows no leader.
    pub fn is_leaderless(&self) -> bool {
        self.route.look(|_| Some(())).is_some() && self.leader().is_none()
    }

    /// Whether writes wait for the replica in use.
    pub fn is_congested(&self) -> bool {
        let is_congested = self.route.look(|replica| match replica {
            Replica::Local(shard) => Some(shard.node().is_congested()),
            Replica::Remote(remote) => Some(remote.overdue.are_many()),
        });
        is_congested.unwrap_or(false)
    }

    /// What the replica in use knows of its group.
    pub fn leadership(&self) -> Leadership {
        let known = self.route.look(|replica| match replica {
            Replica::Local(shard) => Some(Leadership::of(shard)),
            Replica::Remote(remote) => Some(remote.leadership()),
        });
        known.unwrap_or_default()
    }

    /// Turns the events of client tracking on or off. They cover every request that is run, or summary that is taken, afterwards.
    pub fn report_changes(&self, is_wanted: bool) {
        self.route.report_changes(is_wanted);
    }

    /// Runs a request. The events that it causes reach the observer first.
    ///
    /// # Errors
    /// [`RunError`].
    pub async fn run(&self, request: &mut Request, mode: Mode) -> Result<Outcome, RunError> {
        if self.users_check.is_needed()
            && mode != Mode::Unordered
            && matches!(request, Request::Batch(_) | Request::Memcached(_))
        {
            self.check_users().await?;
        }
        if let Request::Batch(batch) = request
            && self.needs_parts(batch, mode)
        {
            return self.run_in_parts(batch).await;
        }
        let _use = Use(&self.route);
        loop {
            let remote = match self.replica().await? {
                Replica::Local(shard) => return shard.run(request, mode).await,
                Replica::Remote(remote) => remote,
            };
            match Box::pin(remote.run(request, mode)).await {
                Ok(outcome) => return Ok(outcome),
                Err(CallError::Failed(error)) => return Err(error),
                // A read that may block goes through the log, and is no more safe to repeat than a write.
                Err(CallError::Lost) if mode == Mode::Log || may_block(request) => {
                    return Err(RunError::Unknown);
                }
                Err(CallError::Closed | CallError::Lost) => {}
            }
        }
    }

    /// The outcome of a request that may write, if this member's replica finds that it changes nothing. It is linearizable, like a read.
    /// `None` if the request has had no effect, and must be [run](Link::run_write).
    pub async fn try_as_read(&self, request: &Request) -> Option<Outcome> {
        if self.users_check.is_needed() {
            return None;
        }
        let _use = Use(&self.route);
        self.local()?.try_as_read(request).await
    }

    /// As [`run`](Link::run) in the log, merged with other connections' writes if it can be.
    ///
    /// # Errors
    /// [`RunError`].
    pub async fn run_write(&self, request: &mut Request, company: Company) -> Result<Outcome, RunError> {
        if let Some(receipt) = self.run_plain(request, company).await
            && let Some(outcome) = receipt.answer().outcome()?
        {
            return Ok(outcome);
        }
        self.run(request, Mode::Log).await
    }

    /// Proposes a plain request once, merged with those of the open round. `None` if it was not proposed: it must then be
    /// [run](Link::run_write).
    pub async fn run_plain(&self, request: &Request, company: Company) -> Option<Receipt> {
        let plain = Plain::of(request).filter(|_| company.is_anonymous)?;
        if matches!(request, Request::Batch(batch) if self.needs_parts(batch, Mode::Log)) {
            return None;
        }
        // Held until the answer, so that a change of the replica waits for it.
        let shard = self.local_with_leader()?;
        let _use = Use(&self.route);
        let seat = shard.join_round(plain, company.label)?;
        Some(seat.receipt().await)
    }

    /// Waits until a request has been [run](Link::run) since this last returned. Only one task may call it. Cancel safe.
    pub async fn used(&self) {
        self.route.used().await;
    }

    /// Settings, figures, and what the shard remembers of `client` and its front-end. It may lag behind the leader.
    ///
    /// # Errors
    /// No replica answers.
    pub fn summary(&self, client: ClientId) -> BoxFuture<'_, Result<Summary, RunError>> {
        Box::pin(async move {
            loop {
                match self.replica().await? {
                    Replica::Local(shard) => return Ok(shard.summary(client).await),
                    Replica::Remote(remote) => match remote.summary(client).await {
                        Ok(summary) => return Ok(summary),
                        Err(CallError::Failed(error)) => return Err(error),
                        Err(CallError::Closed | CallError::Lost) => {}
                    },
                }
            }
        })
    }

    /// A summary with every write that was acknowledged before this call.
    ///
    /// # Errors
    /// The shard is not available.
    pub fn current_summary(&self) -> BoxFuture<'_, Result<Summary, RunError>> {
        Box::pin(async move {
            self.run(&mut Request::Batch(Batch::default()), Mode::Read).await?;
            self.summary(ClientId::default()).await
        })
    }

    pub(crate) async fn export(self, scope: &ExportScope) -> Result<(SlotSet, Download), RunError> {
        match self.replica().await? {
            Replica::Local(shard) => {
                Pieces::export(&shard, scope).await.map(|(slots, pieces)| (slots, Download::Local(pieces)))
            }
            Replica::Remote(remote) => {
                let (slots, number) = remote.export(scope).await.map_err(export_error)?;
                Ok((slots, Download::Remote { _link: self, remote, number }))
            }
        }
    }

    fn check_users(&self) -> BoxFuture<'_, Result<(), RunError>> {
        Box::pin(async move {
            let (members, quorum) = match self.local() {
                Some(shard) => shard.node().voters(),
                None => {
                    let catalog = self.keyspaces.catalog();
                    let replicas =
                        catalog.group(self.group).into_iter().flat_map(|(_, group)| &group.replicas);
                    let members: Vec<_> = replicas.map(|replica| replica.member).collect();
                    let majority = members.len() / 2 + 1;
                    (members, majority)
                }
            };
            self.users_check
                .ask(members, quorum)
                .await
                .map_err(|error| RunError::Unavailable(error.to_string()))
        })
    }

    async fn replica(&self) -> Result<Replica, RunError> {
        if let Some(replica) = self.route.look(|replica| replica.is_usable().then(|| replica.clone())) {
            return Ok(replica);
        }
        self.await_replica().await
    }

    fn await_replica(&self) -> BoxFuture<'_, Result<Replica, RunError>> {
        Box::pin(async move {
            let reason = tokio::select! {
                biased;
                replica = self.route.replica() => return Ok(replica),
                () = self.removed() => "the shard was just replaced or deleted; try again",
                () = tokio::time::sleep(TIMEOUT) => "no member that hosts the shard answers",
            };
            Err(RunError::Unavailable(reason.to_owned()))
        })
    }

    /// Returns once the group has left the catalog. No replica of it will ever be found then.
    async fn removed(&self) {
        let mut changes = self.keyspaces.changes();
        loop {
            // The catalog of the running groups may be older than this link. The stored one is not.
            if changes.next().await.group(self.group).is_none()
                && self.keyspaces.stored_catalog().is_ok_and(|(_, stored)| stored.group(self.group).is_none())
            {
                return;
            }
        }
    }
}

impl Download {
    /// The next piece; empty at the end.
    pub(crate) async fn next(&mut self) -> Result<Bytes, RunError> {
        match self {
            Download::Local(pieces) => pieces.next().await,
            Download::Remote { remote, number, .. } => {
                remote.fetch(*number, usize::MAX).await.map_err(export_error)
            }
        }
    }
}

fn export_error(error: CallError) -> RunError {
    match error {
        CallError::Failed(error) => error,
        CallError::Closed | CallError::Lost => {
            RunError::Unavailable("the member that hosts a shard stopped answering".to_owned())
        }
    }
}

fn may_block(request: &Request) -> bool {
    let Request::Batch(batch) = request else { return false };
    let (mut cursor, mut args) = (batch.commands.cursor(), Vec::new());
    while cursor.read(&mut args) {
        if redis_machine::table().named(args[0]).is_some_and(|spec| spec.has(redis_machine::flag::BLOCKING)) {
            return true;
        }
    }
    false
}
