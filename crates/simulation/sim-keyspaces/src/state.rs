//! The state of a simulated cluster, and its events.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use keyspace_catalog::{Catalog, GroupChange, GroupId, Member, Observation, Replica, ShardLoad};
use sim_kernel::network::Network;
use sim_kernel::queue::Queue;
use sim_kernel::schedule::Timed;
use types::{NodeId, Rng, Time};

/// The members that the fault schedule is drawn for. A run begins with two to six.
pub(crate) const SCHEDULED_MEMBERS: u64 = 3;
pub(crate) const ZONES: [&str; 3] = ["a", "b", "c"];
/// Nodes that can ever be members; an id is used once.
pub(crate) const NODES: u64 = 12;
pub(crate) const FAULT_PHASE: Duration = Duration::from_secs(10);
/// How long a member waits for a read.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(300);
pub(crate) const GROUP_0: GroupId = GroupId(0);

/// A mistake that the code around the `catalog` crate could make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Acts on the catalog that the member has applied, without checking that it is current.
    TrustsLocalCatalog,
    /// Replaces the catalog without comparing generations.
    OverwritesCatalog,
    /// Removes a member from group 0 as soon as it is leaving.
    RemovesFromGroup0First,
    /// Serves a keyspace before it is ready.
    ServesBeforeReady,
    /// Removes the files of every group that the member's catalog does not list.
    RemovesUnlistedGroups,
    /// Stops a leaving member's replicas before their groups have removed it.
    LeavesAtOnce,
    /// Removes the files of every replica that the member's catalog does not list.
    RemovesUnlistedReplicas,
    /// Removes the files of a move's source when the move begins.
    RemovesSourceAtOnce,
    /// Keeps a retired replica's files, and starts them when the group returns to the member.
    ReusesOldFiles,
    /// Promotes a move's target and removes its source in two changes.
    ReplacesInTwoSteps,
    /// Removes the target of a cancelled move even if it has just been promoted.
    CancelsUnconditionally,
    /// Plans without the members' zones.
    IgnoresZones,
    /// Hands leadership over whenever another voter could take it.
    HandsOverToAnyVoter,
    /// Plans without the members' memory.
    IgnoresMemory,
}

/// What happened in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Keyspaces that were created.
    pub created: u64,
    /// Keyspaces that were deleted.
    pub deleted: u64,
    /// Members that became voters of a further group.
    pub promoted: u64,
    /// Members that were removed from group 0.
    pub removed: u64,
    /// Writes that a keyspace acknowledged.
    pub writes: u64,
    /// Replicas that took over the vote of another.
    pub moved: u64,
    /// Those of them whose member had run an earlier replica of the group.
    pub returned: u64,
    /// Targets of cancelled moves that were removed.
    pub cancelled: u64,
    /// Votes in group 0 that passed to a learner.
    pub swapped: u64,
    /// Transfers of leadership.
    pub transferred: u64,
    /// Replicas of keyspaces on every member that were copied again, and voted.
    pub rebuilt: u64,
}

pub(crate) struct Simulation {
    pub(crate) bug: Option<Bug>,
    pub(crate) queue: Queue<Event>,
    pub(crate) net: Network,
    pub(crate) rng: Rng,
    pub(crate) faults: Vec<Timed>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    /// Group 0 and every group that was ever in the catalog.
    pub(crate) groups: BTreeMap<GroupId, Group>,
    /// Every state that group 0 has had; members apply them with a lag.
    pub(crate) history: Vec<Rc<Version>>,
    /// Members that were added as voters, and become such when they are reachable.
    pub(crate) joining: BTreeSet<NodeId>,
    /// Members that an operator has begun to remove.
    pub(crate) dismissed: BTreeSet<NodeId>,
    /// Members that an operator has drained at some time.
    pub(crate) drained: BTreeSet<NodeId>,
    /// Groups that hold acknowledged writes of a keyspace that no operator has deleted.
    pub(crate) with_data: BTreeSet<GroupId>,
    /// Changes which voter leads.
    pub(crate) leader_offset: usize,
    pub(crate) is_operator_idle: bool,
    pub(crate) counts: Counts,
}

/// One state of group 0.
pub(crate) struct Version {
    pub(crate) generation: u64,
    pub(crate) catalog: Catalog,
    pub(crate) members: Vec<Member>,
}

/// The replicated configuration of a group.
#[derive(Default)]
pub(crate) struct Group {
    /// By replica id, as is everything here.
    pub(crate) members: Vec<Member>,
    /// The member behind each replica id that is not a member id.
    pub(crate) hosts: BTreeMap<NodeId, NodeId>,
    /// Who leads for as long as it reaches a majority.
    pub(crate) incumbent: Option<NodeId>,
    /// The replicas that have caught up at some time.
    pub(crate) caught_up: BTreeSet<NodeId>,
    /// Whether all initial members have been connected at once.
    pub(crate) is_bootstrapped: bool,
    /// Who was a member, and can never take part again.
    pub(crate) removed: BTreeSet<NodeId>,
}

#[derive(Default)]
pub(crate) struct Node {
    pub(crate) zone: &'static str,
    /// Until when it is down; `None` while it runs.
    pub(crate) down_until: Option<Time>,
    pub(crate) paused_until: Time,
    /// Tells its runs apart: a crash ends the reads of the run before.
    pub(crate) run: u64,
    /// Its position in the history of group 0.
    pub(crate) applied: usize,
    /// Whether it has caught up with group 0 since it started.
    pub(crate) is_current: bool,
    pub(crate) is_reconciling: bool,
    /// The replicas whose files it has.
    pub(crate) files: BTreeSet<(GroupId, Replica)>,
    pub(crate) running: BTreeMap<GroupId, Replica>,
}

pub(crate) enum Event {
    /// A member follows the catalog, and reconciles.
    Tick(NodeId),
    /// The operator asks for something.
    Operate,
    /// A read barrier of an observation arrives, or times out.
    Read {
        reading: Box<Reading>,
        is_lost: bool,
    },
    /// A request arrives at its group's leader.
    Request(Request),
    /// The fault of this index begins.
    Fault(usize),
    Heal(usize),
}

/// An observation that is being made.
pub(crate) struct Reading {
    pub(crate) node: NodeId,
    pub(crate) run: u64,
    /// `None`: it is the reconciler's.
    pub(crate) operation: Option<Operation>,
    pub(crate) generation: u64,
    pub(crate) observation: Observation,
    /// The groups still to read, the next one last. Group 0 is read after all others.
    pub(crate) unread: Vec<GroupId>,
}

/// What an operator asks for.
#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Create { name: &'static str, shards: u32, replicas: Option<u32>, leader_zone: Option<&'static str> },
    AddShard(&'static str),
    KeepOneShard(&'static str),
    Delete(&'static str),
    Add { is_voter: bool },
    Promote(NodeId),
    Remove(NodeId),
    Move(NodeId),
    Drain(NodeId),
    Undrain(NodeId),
}

#[derive(Clone)]
pub(crate) enum Request {
    SetCatalog { generation: u64, catalog: Box<Catalog>, operation: Option<Operation> },
    Change(GroupId, GroupChange),
}

impl Group {
    pub(crate) fn host(&self, replica: NodeId) -> NodeId {
        self.hosts.get(&replica).copied().unwrap_or(replica)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = NodeId> + Clone + '_ {
        self.members.iter().filter(|member| member.is_voter).map(|member| member.id)
    }
}

impl Simulation {
    pub(crate) fn latest(&self) -> &Version {
        &self.history[self.history.len() - 1]
    }

    pub(crate) fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("every id is a node")
    }

    pub(crate) fn group(&mut self, id: GroupId) -> &mut Group {
        self.groups.get_mut(&id).expect("a group exists from when it enters the catalog")
    }

    pub(crate) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }
}

/// The load of a group follows from its id.
pub(crate) fn load_of(group: GroupId) -> ShardLoad {
    let mut rng = Rng::new(group.0);
    ShardLoad { bytes: rng.between(1, 8).pow(3) << 20, requests: rng.between(1, 12).pow(3) }
}

/// What the replicas of a member may take together. The smallest has room for one large shard.
pub(crate) fn memory_bytes_of(member: NodeId) -> u64 {
    [4096, 640, 2048, 1024][member.0 as usize % 4] << 20
}

pub(crate) fn new_member(id: NodeId, is_voter: bool) -> Member {
    Member { id, is_voter, peer_urls: vec![format!("http://{id}:2380")] }
}
