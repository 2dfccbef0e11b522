//! The peer port that all groups of a process share.
//!
//! Group 0 listens. Each further group has a cluster id of its own, and takes over the connections whose greeting names it,
//! or the frames for it on a shared connection.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use consensus::Lane;
use types::NodeId;
use types::sync::lock;

use crate::frame::{Frame, FrameError, Hello};
use crate::peer_set::Peers;
use crate::shared::SharedLinks;
use crate::starts::Starts;
use crate::stream::PeerStream;
use crate::version::MemberVersion;

/// What the groups of one process share.
#[derive(Default)]
pub struct PeerPort {
    /// The cluster version that the member is bound to.
    pub version: Arc<MemberVersion>,
    /// The starts of this member and of its peers.
    pub starts: Arc<Starts>,
    pub(crate) shared: Arc<SharedLinks>,
    groups: Mutex<BTreeMap<u64, Arc<dyn GroupAcceptor>>>,
}

/// The accepting side of a group other than group 0.
pub(crate) trait GroupAcceptor: Send + Sync {
    /// Answers `hello`, and reads the connection on this thread until it ends.
    fn adopt(&self, stream: &mut PeerStream<'_>, hello: Hello, address: SocketAddr);

    /// The group's outgoing side.
    fn peers(&self) -> &Peers;

    /// See [`Deliver::deliver_shared`](crate::Deliver::deliver_shared).
    fn deliver_shared(
        &self,
        from: NodeId,
        lane: Lane,
        frames: &mut Vec<Frame>,
        bytes: u64,
    ) -> Result<(), FrameError>;
}

impl PeerPort {
    /// Makes the shared connections go to the peers of group 0. A member that is silent for `timeout` counts as down.
    pub fn share_among(&self, members: &Arc<Peers>, timeout: Duration) {
        self.shared.follow(members, timeout);
    }

    pub(crate) fn attach(&self, cluster: u64, acceptor: Arc<dyn GroupAcceptor>) {
        self.groups().insert(cluster, acceptor);
    }

    pub(crate) fn detach(&self, cluster: u64) {
        self.groups().remove(&cluster);
    }

    pub(crate) fn find(&self, cluster: u64) -> Option<Arc<dyn GroupAcceptor>> {
        self.groups().get(&cluster).cloned()
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<dyn GroupAcceptor>>> {
        lock(&self.groups)
    }
}

impl fmt::Debug for PeerPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerPort").field("version", &self.version).finish_non_exhaustive()
    }
}
