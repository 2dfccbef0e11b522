//! Compares the replies of replicas. Correct ones differ only in parts of the header.

use bytes::Bytes;
use etcd_proto::{encode, etcdserverpb as pb};
use pb::ResponseHeader;
use prost::Message;
use tonic::{Code, Status};

use crate::ballot::Ballot;

/// A response with a header.
pub(crate) trait Answer: Message + Clone + PartialEq + 'static {
    /// Its header.
    fn header(&mut self) -> Option<&mut ResponseHeader>;
}

macro_rules! answers {
    ($($response:ident)*) => {
        $(impl Answer for pb::$response {
            fn header(&mut self) -> Option<&mut ResponseHeader> {
                self.header.as_mut()
            }
        })*
    };
}

answers! {
    RangeResponse PutResponse DeleteRangeResponse TxnResponse CompactionResponse
    LeaseGrantResponse LeaseRevokeResponse LeaseKeepAliveResponse LeaseTimeToLiveResponse LeaseLeasesResponse
    MemberListResponse AlarmResponse
}

/// Which fields of the header are left out of the comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// The member and its term.
    Ordered,
    /// The revision too, because each replica answers from the state that it has reached.
    Unordered,
}

/// Counts the encoded replies to one request, one from each replica.
pub(crate) trait Tally: Send {
    fn count(&mut self, reply: Result<Bytes, Status>) -> Count;
}

/// The state of a [`Tally`] after one more reply.
pub(crate) enum Count {
    /// This reply is an error of the replica or of the connection, and is not counted.
    NoVote(Status),
    Undecided,
    /// Enough replicas have sent this response or refusal.
    Agreed(Result<Bytes, Status>),
}

struct Votes<A> {
    /// Refusals are compared by code and text.
    ballot: Ballot<Result<A, (Code, String)>>,
    comparison: Comparison,
    decode: fn(Bytes) -> Result<A, Status>,
}

/// A tally that needs `needed` matching replies.
pub(crate) fn tally<A: Answer>(
    needed: usize,
    comparison: Comparison,
    decode: fn(Bytes) -> Result<A, Status>,
) -> Box<dyn Tally> {
    Box::new(Votes { ballot: Ballot::new(needed), comparison, decode })
}

impl<A: Answer> Tally for Votes<A> {
    fn count(&mut self, reply: Result<Bytes, Status>) -> Count {
        let mut original_header = None;
        let vote = match reply.and_then(self.decode) {
            Ok(mut answer) => {
                if let Some(header) = answer.header() {
                    original_header = Some(*header);
                    (header.member_id, header.raft_term) = (0, 0);
                    if self.comparison == Comparison::Unordered {
                        header.revision = 0;
                    }
                }
                Ok(answer)
            }
            Err(status) if is_about_the_command(&status) => Err((status.code(), status.message().to_owned())),
            Err(status) => return Count::NoVote(status),
        };
        match self.ballot.count(vote) {
            None => Count::Undecided,
            Some(Err((code, text))) => Count::Agreed(Err(Status::new(code, text))),
            Some(Ok(mut answer)) => {
                // The fields that were not compared come from the last replica.
                if let (Some(header), Some(original)) = (answer.header(), original_header) {
                    *header = original;
                }
                // The replica's own bytes could hold unknown fields, which were not compared.
                Count::Agreed(Ok(encode(&answer)))
            }
        }
    }
}

/// Whether a refusal is about the command, and not about the replica or the connection. Only those are votes.
fn is_about_the_command(status: &Status) -> bool {
    !matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal
    )
}
