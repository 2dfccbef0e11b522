//! Reads the members from the state machine, and describes them for clients.

use consensus::{Membership, Standing};
use disk::StateEngine;
use kv::Kv;
use transport::peer_urls;
use types::{NodeId, Wire};

/// One member, as clients see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// Its id.
    pub id: NodeId,
    /// Its name; empty until it has started once.
    pub name: String,
    /// Where the other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it; empty until it has started once.
    pub client_urls: Vec<String>,
    /// Whether it votes.
    pub standing: Standing,
}

impl MemberInfo {
    /// Whether clients are told that it is a learner. One that is about to vote is not: they asked for a voter.
    pub fn is_learner(&self) -> bool {
        self.standing == Standing::Learner
    }

    /// Whether it has ever told its name.
    pub fn is_started(&self) -> bool {
        !self.name.is_empty()
    }
}

/// Joins what the log says about the members with what they have published about themselves.
pub(crate) fn infos(membership: &Membership, published: &[kv::Member]) -> Vec<MemberInfo> {
    let info = |(id, member): (&NodeId, &consensus::Member)| {
        let own = published.iter().find(|own| own.id == id.0).cloned().unwrap_or_default();
        MemberInfo {
            id: *id,
            name: own.name,
            peer_urls: peer_urls(membership, *id),
            client_urls: own.client_urls,
            standing: member.standing,
        }
    };
    membership.members.iter().map(info).collect()
}

/// What the state keeps about who takes part; nobody if no entry ever said it.
pub(crate) fn membership(stored: Option<bytes::Bytes>) -> Membership {
    stored.and_then(|bytes| Membership::from_bytes(bytes).ok()).unwrap_or_default()
}

/// Who takes part as far as it is applied, and what members have published about themselves. Nobody while the state
/// waits for a checkpoint.
pub(crate) fn members(kv: &Kv<StateEngine>) -> Result<(Membership, Vec<kv::Member>), kv::ReadError> {
    if kv.is_incomplete() {
        return Ok(Default::default());
    }
    let reader = kv.reader();
    Ok((membership(reader.membership()?), reader.members()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_added_as_a_voter_is_no_learner_and_has_no_name_before_it_starts() {
        let mut membership = Membership::of([NodeId(1), NodeId(2)]);
        membership.members.get_mut(&NodeId(2)).unwrap().standing = Standing::Joining;
        let published = [kv::Member { id: 1, name: "one".to_owned(), ..kv::Member::default() }];
        let told = infos(&membership, &published);
        assert!(told.iter().all(|member| !member.is_learner()));
        assert_eq!(told.iter().map(MemberInfo::is_started).collect::<Vec<_>>(), [true, false]);
    }
}
