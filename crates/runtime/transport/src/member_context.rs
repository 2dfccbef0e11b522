//! What the log records about a member for its peers: its URLs and its public key.

use consensus::Membership;
use types::{NodeId, Reader, Wire, WireError};

/// What [`consensus::Member::context`] holds: where the other members reach this one, and know it by.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberContext {
    /// Sorted.
    pub peer_urls: Vec<String>,
    /// Its public key (Ed25519), under BFT.
    pub key: Option<[u8; 32]>,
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
pub fn peer_urls(membership: &Membership, node: NodeId) -> Vec<String> {
    MemberContext::of(membership, node).peer_urls
}

/// The public key of a member, if one is known.
pub fn key_of(membership: &Membership, node: NodeId) -> Option<[u8; 32]> {
    MemberContext::of(membership, node).key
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
}
