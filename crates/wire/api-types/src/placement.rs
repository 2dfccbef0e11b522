//! The JSON of `/althing/v1/placement`: the members' zones and loads, and the steps that the planner has left.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The placement. Below it are `drains/ID`, `maintenance/ID`, `automation`, `moves` and `history`.
pub const PATH: &str = "/althing/v1/placement";
/// `GET` gives the names of the members that have not started, by their ids. `POST` adds some.
pub const ADDED_MEMBERS_PATH: &str = "/althing/v1/added-members";

/// Where replicas are, and where they are to go.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Placement {
    /// Every member.
    pub members: Vec<MemberLoad>,
    /// Of the keyspaces that were created with `--replicas`.
    pub shards: Vec<PlacedShard>,
    /// In order; the first ones may be under way.
    pub moves: Vec<Move>,
    /// One for each zone.
    pub zones: Vec<ZoneLoss>,
    /// Of the shards of all keyspaces, as far as their members have reported them.
    #[serde(default)]
    pub loads: Vec<ShardLoad>,
    /// What the cluster does unasked. Earlier releases do not say.
    #[serde(default)]
    pub automation: Option<Automation>,
    /// The repairs that are due, and that no member has room for.
    #[serde(default)]
    pub waiting: Vec<WaitingRepair>,
    /// The losses that the other members would have no room to make up for.
    #[serde(default)]
    pub misfits: Vec<Misfit>,
}

/// A repair that waits for room.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct WaitingRepair {
    /// The keyspace of the shard.
    pub keyspace: String,
    /// The shard, from 0.
    pub shard: usize,
    /// Why it is due, for people.
    pub reason: String,
    /// What the members lack.
    #[schemars(extend("enum" = ["memory", "disk space"]))]
    pub lack: String,
}

/// The loss of a member or a zone whose replicas would not fit on the others.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Misfit {
    /// The members that would be lost.
    pub members: Vec<MemberName>,
    /// Their zone, if they are several.
    pub zone: Option<String>,
    /// A keyspace that would stay short of replicas.
    pub keyspace: String,
    /// What the others lack.
    #[schemars(extend("enum" = ["memory", "disk space"]))]
    pub lack: String,
}

/// Moves or rebuilds one replica.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct MoveRequest {
    /// The id of the member that has it, in hexadecimal.
    pub from: String,
    /// That of the member that gets it. If it is null, the cluster chooses, and may rebuild the replica in place.
    pub to: Option<String>,
}

/// What the cluster has lately done unasked.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ActionHistory {
    /// The oldest first.
    pub actions: Vec<PastAction>,
}

/// One thing that the cluster decided.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PastAction {
    /// When, in seconds since 1970.
    pub at: i64,
    /// What, for people.
    pub action: String,
    /// Why.
    pub reason: String,
}

/// The load of one shard.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ShardLoad {
    /// Its keyspace.
    pub keyspace: String,
    /// Its number, from 0.
    pub shard: usize,
    /// The size of one replica.
    pub size_bytes: u64,
    /// At all replicas together, over the last 20 seconds.
    pub requests_per_second: u64,
}

/// The state of automatic repair and balancing.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Automation {
    /// `off` in an upgraded cluster until it is turned on.
    #[schemars(extend("enum" = ["on", "paused", "off"]))]
    pub state: String,
    /// The `--replace-dead-after` of the member that answers; 0 is never.
    pub replace_dead_after_seconds: u64,
    /// Why no member is replaced although some are down.
    pub held_off_by: Option<String>,
}

/// Turns automation on, or pauses it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct AutomationRequest {
    /// Whether it is to be paused.
    pub paused: bool,
}

/// Begins or ends a member's maintenance.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct MaintenanceRequest {
    /// For how long from now the member keeps its replicas while it is down; 0 ends that.
    pub seconds: u64,
}

/// A member's maintenance.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Maintenance {
    /// The member's id, in hexadecimal.
    pub id: String,
    /// When it ends, in seconds since 1970; null if it has ended.
    pub until: Option<i64>,
}

/// What one member hosts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct MemberLoad {
    /// The member.
    #[serde(flatten)]
    pub member: MemberName,
    /// Its zone, if it has one.
    pub zone: Option<String>,
    /// Its part in group 0.
    pub role: Role,
    /// Whether it is being drained.
    pub state: DrainState,
    /// Its replicas of placed shards.
    pub replicas: usize,
    /// The placed shards that it is meant to lead.
    pub leaders: usize,
    /// The size of its replicas of placed shards.
    #[serde(default)]
    pub size_bytes: u64,
    /// The requests of the shards that it is meant to lead.
    #[serde(default)]
    pub requests_per_second: u64,
    /// Whether it has been down for so long that its replicas and its vote go to others.
    #[serde(default)]
    pub is_dead: bool,
    /// When its maintenance ends, in seconds since 1970.
    #[serde(default)]
    pub maintenance_until: Option<i64>,
}

/// A member's part in group 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Role {
    /// It votes.
    Voter,
    /// It serves clients and hosts replicas, and has no vote only because enough others have one.
    Standby,
    /// It was added with `--learner`.
    Learner,
}

/// How far the drain of a member has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum DrainState {
    /// It takes replicas.
    Active,
    /// Its replicas are moving away.
    Draining,
    /// It can be removed.
    Drained,
}

/// The hosts of one shard.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PlacedShard {
    /// Its keyspace.
    pub keyspace: String,
    /// Its number, from 0.
    pub shard: usize,
    /// The members that have a replica.
    pub hosts: Vec<MemberName>,
    /// How many replicas were asked for. Earlier releases do not say.
    #[serde(default)]
    pub replicas: Option<usize>,
}

/// One step of the planner. It has no `from` if it only adds, and no `to` if it only removes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Move {
    /// What moves.
    pub what: Moved,
    /// The keyspace of the shard.
    pub keyspace: String,
    /// The shard, from 0.
    pub shard: usize,
    /// The member that gives it up.
    pub from: Option<MemberName>,
    /// The member that gets it.
    pub to: Option<MemberName>,
    /// Why, for people.
    #[serde(default)]
    pub reason: String,
}

/// What a step moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Moved {
    /// A copy of a shard.
    Replica,
    /// In group 0, and with it in the keyspaces that are on every member.
    Vote,
    /// The leadership of a shard.
    Leader,
}

/// What the loss of a zone would do.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ZoneLoss {
    /// The zone.
    pub zone: String,
    /// The keyspaces that would have no quorum without this zone.
    pub loss_stops: Vec<String>,
}

/// A member's id and name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyspaceMember")]
pub struct MemberName {
    /// In hexadecimal.
    pub id: String,
    /// Empty until it has started once.
    pub name: String,
}

impl MemberName {
    /// Its name, or its id if it has none yet.
    pub fn label(&self) -> &str {
        if self.name.is_empty() { &self.id } else { &self.name }
    }

    /// Whether it is the member `id`.
    pub fn is(&self, id: u64) -> bool {
        u64::from_str_radix(&self.id, 16) == Ok(id)
    }
}

impl Role {
    /// As tables print it.
    pub fn word(self) -> &'static str {
        match self {
            Role::Voter => "voter",
            Role::Standby => "standby",
            Role::Learner => "learner",
        }
    }
}

impl DrainState {
    /// As tables print it.
    pub fn word(self) -> &'static str {
        match self {
            DrainState::Active => "active",
            DrainState::Draining => "draining",
            DrainState::Drained => "drained",
        }
    }
}

impl MemberLoad {
    /// Its state, as tables print it.
    pub fn state_word(&self) -> &'static str {
        match self {
            MemberLoad { is_dead: true, .. } => "dead",
            MemberLoad { state: DrainState::Active, maintenance_until: Some(_), .. } => "maintenance",
            MemberLoad { state, .. } => state.word(),
        }
    }
}

impl Move {
    /// What moves, for people.
    pub fn subject(&self) -> String {
        match self.what {
            Moved::Replica => format!("replica of {}/{}", self.keyspace, self.shard),
            Moved::Vote => format!("vote in {}", self.keyspace),
            Moved::Leader => format!("leader of {}/{}", self.keyspace, self.shard),
        }
    }

    /// Where it comes from and where it goes, for people.
    pub fn ends(&self) -> [&str; 2] {
        [&self.from, &self.to].map(|member| member.as_ref().map_or("-", MemberName::label))
    }
}

impl Placement {
    /// Whether there is more to say than who is a member.
    pub fn is_in_use(&self) -> bool {
        let is_special = |load: &MemberLoad| {
            load.zone.is_some()
                || load.role == Role::Standby
                || load.state_word() != DrainState::Active.word()
        };
        !self.shards.is_empty() || self.members.iter().any(is_special)
    }

    /// The member with this id.
    pub fn member(&self, id: u64) -> Option<&MemberLoad> {
        self.members.iter().find(|load| load.member.is(id))
    }

    /// `n1 (zone)`, or `n1` if it has no zone.
    pub fn label_with_zone(&self, member: &MemberName) -> String {
        let load = self.members.iter().find(|load| load.member.id == member.id);
        match load.and_then(|load| load.zone.as_ref()) {
            Some(zone) => format!("{} ({zone})", member.label()),
            None => member.label().to_owned(),
        }
    }

    /// The hosts of a shard; `None` if its keyspace is on every member.
    pub fn hosts(&self, keyspace: &str, shard: usize) -> Option<&[MemberName]> {
        let placed = self.shards.iter().find(|placed| placed.keyspace == keyspace && placed.shard == shard);
        placed.map(|placed| &placed.hosts[..])
    }
}
