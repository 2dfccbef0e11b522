//! Checks a member's copy of the users against its peers' copies, while it reaches no quorum of `default`.
//!
//! Without this, a member that is cut off would admit a write by rights that were withdrawn, and the write would commit when the
//! network heals. The peers that are asked are a quorum of the request's own group, which the request needs anyway.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use rpc::{CallError, Codec, Method, Registration, Rpc};
use sim_hooks::{planted, reached};
use types::NodeId;

use super::Accounts;
use super::freshness::Freshness;

const USERS_REVISION: Method<(), u64> = Method::new("users-revision", Codec::EMPTY, Codec::WIRE);

const TIMEOUT: Duration = Duration::from_secs(3);

/// The check for requests whose rights a port has taken from this member's copy. Cheap to clone.
#[derive(Clone)]
pub struct UsersCheck {
    freshness: Arc<Freshness>,
    rpc: Rpc,
}

/// Why a request is not run. Another member may run it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnconfirmedUsers {
    /// A peer has newer users or roles.
    #[error("this member has missed a change of users or roles")]
    Outdated,
    /// Too few peers have answered.
    #[error("no leader: this member reaches no quorum that can confirm its users and roles")]
    NoQuorum,
}

impl UsersCheck {
    pub(crate) fn new(accounts: &Accounts, rpc: Rpc) -> UsersCheck {
        UsersCheck { freshness: accounts.0.freshness.clone(), rpc }
    }

    /// Answers the other members.
    pub(crate) fn serve(&self) -> Registration {
        let reader = self.freshness.default.reader();
        self.rpc.serve(&USERS_REVISION, move |()| std::future::ready(Ok(reader.auth_status().revision)))
    }

    /// Whether requests must [`ask`](UsersCheck::ask) first.
    #[inline]
    pub fn is_needed(&self) -> bool {
        self.freshness.is_quorum_lost() && self.freshness.default.trusts_peers()
    }

    /// Asks the voters of `group`, if that [is needed](UsersCheck::is_needed).
    ///
    /// # Errors
    /// [`UnconfirmedUsers`].
    pub async fn admit(&self, group: &node::Handle) -> Result<(), UnconfirmedUsers> {
        if !self.is_needed() {
            return Ok(());
        }
        let (voters, quorum) = group.voters();
        self.ask(voters, quorum).await
    }

    /// Waits until `quorum` of `members` have said that they know no newer users than this member does now.
    ///
    /// # Errors
    /// [`UnconfirmedUsers`].
    pub fn ask(&self, members: Vec<NodeId>, quorum: usize) -> BoxFuture<'_, Result<(), UnconfirmedUsers>> {
        Box::pin(async move {
            planted!(CutOffMemberTrustsItsUsers => return Ok(()));
            let default = &self.freshness.default;
            let own = default.reader().auth_status().revision;
            let revision_at = |member: NodeId| async move {
                if member == default.id() {
                    return Ok(own);
                }
                self.rpc.call(member, &USERS_REVISION, &(), TIMEOUT).await
            };
            let answers: FuturesUnordered<_> = members.into_iter().map(revision_at).collect();
            let verdict = judge(own, quorum, answers).await;
            reached!("a member refuses a request because its users are unconfirmed", if verdict.is_err());
            verdict
        })
    }
}

async fn judge(
    own: u64,
    quorum: usize,
    mut answers: impl Stream<Item = Result<u64, CallError>> + Unpin,
) -> Result<(), UnconfirmedUsers> {
    let mut confirmations = 0;
    while confirmations < quorum {
        match answers.next().await.ok_or(UnconfirmedUsers::NoQuorum)? {
            Ok(revision) if revision > own => return Err(UnconfirmedUsers::Outdated),
            Ok(_) => confirmations += 1,
            Err(error) => tracing::debug!("cannot ask a member for the revision of its users: {error}"),
        }
    }
    Ok(())
}

impl fmt::Debug for UsersCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UsersCheck")
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};
    use rpc::Cause;

    use super::*;

    #[test]
    fn only_a_quorum_without_newer_users_confirms_a_copy() {
        let verdict = |answers: [Option<u64>; 3]| {
            let answers = answers.map(|answer| answer.ok_or(CallError::NotSent(Cause::Disconnected)));
            judge(7, 2, stream::iter(answers)).now_or_never().unwrap()
        };
        assert_eq!(verdict([Some(7), None, Some(6)]), Ok(()));
        assert_eq!(verdict([Some(7), None, Some(8)]), Err(UnconfirmedUsers::Outdated));
        assert_eq!(verdict([Some(7), None, None]), Err(UnconfirmedUsers::NoQuorum));
    }
}
