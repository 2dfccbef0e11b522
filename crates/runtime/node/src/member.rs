//! The members as the state machine has them, and as clients see them.

use consensus::{Membership, Standing};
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
    /// Whether clients see it as a learner. A member that was added as a voter and is still catching up is shown as a voter.
    pub fn is_learner(&self) -> bool {
        self.standing == Standing::Learner
    }

    /// Whether it has published its name, which it does at its first start.
    pub fn is_started(&self) -> bool {
        !self.name.is_empty()
    }
}

/// What a member publishes about itself. Its peer URLs are in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
}

/// The applied membership, and what members have published about themselves.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedMembers {
    pub(crate) membership: Membership,
    pub(crate) published: Vec<Publication>,
}

impl AppliedMembers {
    /// The members that have started at least once.
    pub(crate) fn started<C: FromIterator<NodeId>>(&self) -> C {
        self.published.iter().map(|member| member.id).collect()
    }
}

/// Joins what the log says about the members with what they have published about themselves.
pub(crate) fn infos(membership: &Membership, published: &[Publication]) -> Vec<MemberInfo> {
    let info = |(id, member): (&NodeId, &consensus::Member)| {
        let own = published.iter().find(|own| own.id == *id).cloned().unwrap_or_default();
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

/// Decodes the membership that the state holds. It is empty if no membership entry was applied.
pub(crate) fn membership(stored: Option<bytes::Bytes>) -> Membership {
    stored.and_then(|bytes| Membership::from_bytes(bytes).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_added_as_a_voter_is_no_learner_and_has_no_name_before_it_starts() {
        let mut membership = Membership::of([NodeId(1), NodeId(2)]);
        membership.members.get_mut(&NodeId(2)).unwrap().standing = Standing::Joining;
        let published = [Publication { id: NodeId(1), name: "one".to_owned(), client_urls: Vec::new() }];
        let listed = infos(&membership, &published);
        assert!(listed.iter().all(|member| !member.is_learner()));
        assert_eq!(listed.iter().map(MemberInfo::is_started).collect::<Vec<_>>(), [true, false]);
    }
}
