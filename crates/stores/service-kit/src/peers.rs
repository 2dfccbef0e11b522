//! Lets a service call the same service in the other members. It needs neither a quorum nor the keyspace `system`.

use std::time::Duration;

use api_types::health::Condition;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use rpc::{CallError, Codec, Declined, Method, Registration};
use types::ColdSort;

use crate::accounts::{Accounts, USERS_LEASE};
use crate::error::StoreError;
use crate::host::Host;
use crate::store::Store;

/// How often a waiting request checks that its leader still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a request still waits after a change of leader. A leader that has handed over answers or declines it, and that answer may
/// arrive after the news of its successor.
const FORMER_LEADER_WAIT: Duration = Duration::from_millis(500);

const LEARN_USERS: Method<(), ()> = Method::new("learn-users", Codec::EMPTY, Codec::EMPTY);

/// What one other member said.
#[derive(Debug)]
pub struct PeerAnswer<R> {
    /// Its id.
    pub id: u64,
    /// Its name; empty until it has started once.
    pub name: String,
    /// Its response.
    pub answer: Result<R, CallError>,
}

impl Host {
    /// As [`Rpc::serve`](rpc::Rpc::serve), until this member stops.
    pub fn serve_peers<Q: 'static, R: 'static, F>(
        &self,
        method: &Method<Q, R>,
        handler: impl Fn(Q) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<R, Declined>> + Send + 'static,
    {
        self.keep_serving(self.rpc().serve(method, handler));
    }

    /// Returns when no member that reaches a quorum acts on older users and roles than this one has. A member that does not answer
    /// stops trusting its copy by itself, when its lease ends.
    pub fn announce_users(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let lease_end = tokio::time::sleep(USERS_LEASE);
            let others = self.members().into_iter().filter(|member| member.id.0 != self.member_id());
            let calls: Vec<_> =
                others.map(|member| self.rpc().call(member.id, &LEARN_USERS, &(), USERS_LEASE)).collect();
            let (answers, ()) = tokio::join!(join_all(calls), self.users().accounts().recheck_waits());
            if answers.iter().any(Result::is_err) {
                lease_end.await;
            }
        })
    }

    /// Answers the other members' [`announce_users`](Host::announce_users), once `default` has caught up, and their
    /// [`users_check`](Host::users_check). It also starts watching for the loss of that keyspace's quorum.
    pub fn serve_user_announcements(&self, default: etcd_store::Handle) {
        self.keep_serving(self.users_check().serve());
        let accounts = self.users().accounts().clone();
        self.spawn(serving::supervise(
            "watching the users' quorum",
            accounts.clone(),
            Accounts::keep_looking,
        ));
        self.serve_peers(&LEARN_USERS, move |()| {
            let (default, accounts) = (default.clone(), accounts.clone());
            async move {
                default.read_barrier(USERS_LEASE).await.map_err(Declined::from)?;
                accounts.learn_logouts().map_err(|_| Declined::new("it cannot read the logouts"))?;
                accounts.recheck_waits().await;
                Ok(())
            }
        });
    }

    /// Prepares a condition for another member. One of an earlier release would show its restricted names to every user.
    pub fn redact_for_peer(&self, condition: &mut Condition) {
        if !self.has(node::Feature::RestrictedConditions) && self.users().is_enabled() {
            condition.redact(|_| false);
        }
    }

    /// Holds a registration until this member stops.
    pub fn keep_serving(&self, registration: Registration) {
        self.spawn(async move {
            let _registration = registration;
            std::future::pending().await
        });
    }

    /// Calls all other members at once. Returns when each has answered or failed, in the order of their names.
    pub async fn ask_peers<Q, R>(
        &self,
        method: &Method<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Vec<PeerAnswer<R>> {
        let request = method.encode_request(request);
        let answers = self.ask_peers_encoded(&method.encoded(), &request, timeout).await;
        let mut decoded = Vec::with_capacity(answers.len());
        for PeerAnswer { id, name, answer } in answers {
            decoded.push(PeerAnswer {
                id,
                name,
                answer: answer.and_then(|bytes| method.decode_response(bytes)),
            });
        }
        decoded
    }

    fn ask_peers_encoded<'a>(
        &'a self,
        method: &'a Method<Bytes, Bytes>,
        request: &'a Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Vec<PeerAnswer<Bytes>>> {
        Box::pin(async move {
            let mut peers = self.members();
            peers.retain(|member| member.id.0 != self.member_id());
            peers.cold_sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
            let calls: Vec<_> =
                peers.iter().map(|peer| self.rpc().call(peer.id, method, request, timeout)).collect();
            let answers = peers.into_iter().zip(join_all(calls).await);
            answers.map(|(peer, answer)| PeerAnswer { id: peer.id.0, name: peer.name, answer }).collect()
        })
    }

    /// Calls the member that leads `store`, which must be another one.
    ///
    /// # Errors
    /// `Unavailable` if the request was not served; `Unknown` if the leader changed or did not answer in time.
    pub async fn call_leader<Q, R>(
        &self,
        store: &Store,
        method: &Method<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, StoreError> {
        let group = store.handle();
        let leader = group.leader().filter(|leader| *leader != group.id());
        let leader = leader.ok_or_else(|| StoreError::Unavailable("no leader is ready".to_owned()))?;
        let deposed = async {
            while group.leader() == Some(leader) {
                tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
            }
            tokio::time::sleep(FORMER_LEADER_WAIT).await;
        };
        let rpc = self.rpc().in_group(group);
        tokio::select! {
            answer = rpc.call(leader, method, request, timeout) => answer.map_err(|error| match error {
                CallError::NotSent(cause) => StoreError::Unavailable(format!("no leader is ready: {cause}")),
                CallError::Unknown(_) => StoreError::Unknown,
            }),
            () = deposed => Err(StoreError::Unknown),
        }
    }

    /// Serves the other members' [`call_leader`](Host::call_leader) until it is dropped. A keyspace may have one such method.
    pub async fn serve_followers<Q: 'static, R: 'static, F>(
        &self,
        store: &Store,
        method: &Method<Q, R>,
        handler: impl Fn(Q) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<R, Declined>> + Send + 'static,
    {
        let _registration = self.rpc().in_group(store.handle()).serve(method, handler);
        std::future::pending().await
    }
}
