//! What of an answer is the same at every honest replica: everything but who gave it, and in which epoch.

use etcd_proto::etcdserverpb as pb;
use pb::ResponseHeader;
use tonic::{Code, Status};

/// A response with a header.
pub(crate) trait Answer: Clone + PartialEq + Send + 'static {
    /// Its header.
    fn header(&mut self) -> Option<&mut ResponseHeader>;

    /// Takes out what replicas may honestly say differently.
    fn common(mut self) -> Self {
        if let Some(header) = self.header() {
            (header.member_id, header.raft_term) = (0, 0);
        }
        self
    }

    /// Takes out what replicas may honestly say differently of something that is not ordered: they stand at different revisions.
    fn timeless(mut self) -> Self {
        if let Some(header) = self.header() {
            header.revision = 0;
        }
        self.common()
    }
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

/// What one replica says: an answer, or a refusal by its code and text.
pub(crate) type Said<A> = Result<A, (Code, String)>;

/// A refusal as it is compared.
pub(crate) fn refusal(status: &Status) -> (Code, String) {
    (status.code(), status.message().to_owned())
}

/// Whether a refusal is about the command, and not about the replica or the way to it: only those are votes.
pub(crate) fn is_about_the_command(status: &Status) -> bool {
    !matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal
    )
}
