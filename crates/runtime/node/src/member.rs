//! A member's context in the log (peer URLs and public key), and its description for clients.

use consensus::{Membership, Standing};
use types::{NodeId, Reader, Wire, WireError};

/// What [`consensus::Member::context`] holds: where the other members reach this one, and know it by.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberContext {
    /// Sorted.
    pub peer_urls: Vec<String>,
    /// Its public key (Ed25519), under BFT.
    pub key: Option<[u8; 32]>,
}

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

/// Changes when an older program would misread the rest.
const FORMAT: u8 = 1;
/// A key follows.
const FORMAT_WITH_KEY: u8 = 2;

impl Wire for MemberContext {
    fn encode(&self, out: &mut Vec<u8>) {
        if self.key.is_some() { FORMAT_WITH_KEY } else { FORMAT }.encode(out);
        self.peer_urls.encode(out);
        out.extend(self.key.iter().flatten());
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        match u8::decode(input)? {
            FORMAT => Ok(MemberContext { peer_urls: Vec::decode(input)?, key: None }),
            FORMAT_WITH_KEY => {
                Ok(MemberContext { peer_urls: Vec::decode(input)?, key: Some(input.array()?) })
            }
            tag => Err(WireError::Tag { what: "member context", tag }),
        }
    }
}

impl MemberContext {
    /// Of a member that signs nothing.
    pub fn at(peer_urls: Vec<String>) -> MemberContext {
        MemberContext { peer_urls, key: None }
    }

    /// What is said of a member; nothing if it is not one, or its context is not ours.
    fn of(membership: &Membership, node: NodeId) -> MemberContext {
        let context = membership.members.get(&node).map(|member| member.context.clone());
        context.and_then(|bytes| MemberContext::from_bytes(bytes).ok()).unwrap_or_default()
    }
}

/// The peer URLs of a member, if any are known.
pub(crate) fn peer_urls(membership: &Membership, node: NodeId) -> Vec<String> {
    MemberContext::of(membership, node).peer_urls
}

/// The public key of a member, if one is known.
pub(crate) fn key_of(membership: &Membership, node: NodeId) -> Option<[u8; 32]> {
    MemberContext::of(membership, node).key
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

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_context_survives_the_trip_and_garbage_is_no_address() {
        let context = MemberContext::at(vec!["http://h:1".to_owned(), "http://h:2".to_owned()]);
        for key in [None, Some([7; 32])] {
            let context = MemberContext { key, ..context.clone() };
            assert_eq!(MemberContext::from_bytes(context.to_bytes()), Ok(context));
        }
        let mut membership = Membership::of([NodeId(1), NodeId(2)]);
        membership.members.get_mut(&NodeId(1)).unwrap().context = context.to_bytes();
        membership.members.get_mut(&NodeId(2)).unwrap().context = Bytes::from_static(b"\xff\xff");
        assert_eq!(peer_urls(&membership, NodeId(1)), context.peer_urls);
        assert!(peer_urls(&membership, NodeId(2)).is_empty() && peer_urls(&membership, NodeId(3)).is_empty());
    }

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
