//! Versions of behaviour, and the features that each one turns on.
//!
//! **Invariant:** a log entry means what it meant when it was written. A change to a command's effect, to a snapshot or to a peer message
//! is therefore a [`Feature`]. A state machine keeps the old behaviour for ever. Other code keeps it for one release, and a feature that
//! nothing asks for any more is deleted.

use std::fmt;

use bytes::Bytes;
use types::{Reader, Wire, WireError};

/// A version of the replicated behaviour. A program supports a range of them; a group has one active version, which only rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u8);

/// A behaviour that older versions lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// A command sets back the time of a group that a wrong clock has moved ahead.
    TimeReset,
    /// A replica stops at an entry that it cannot decode. Before, such an entry changed nothing.
    StrictDecoding,
    /// Under an LFU policy, a Redis key keeps its access frequency when its value is replaced.
    OverwriteKeepsFrequency,
    /// A Redis script that outlasts a small budget is undone and then run outside the log. Cached scripts can be evicted.
    LongScripts,
    /// The commands and options of Redis 7.2 to 8 and Valkey 9, and the values that they dump.
    CurrentRedisCommands,
    /// The estimated size of a Redis collection is that of its packed form.
    CompactCollections,
    /// A user can have lasting tokens, and an old password during a rotation.
    Credentials,
    /// Permissions can name a scope, roles can be built in, and Redis lists the keys that a user may read.
    ScopedPermissions,
    /// An import into a Redis keyspace takes values that are longer than the longest string.
    LargeImports,
    /// A ZooKeeper keyspace has SASL identities, a super user, quotas and the other behaviour of ZooKeeper 3.9.
    CurrentZooKeeper,
    /// The catalog holds the settings and the state of automatic repair and balancing.
    SelfHealing,
    /// A Redis keyspace can split and merge its shards by itself, and its quota is shared among them.
    ElasticShards,
    /// An etcd keyspace stores its values apart from its keys, and its term does not fall after an import.
    SeparateValues,
    /// The remaining time of an etcd lease can be written to the log.
    LeaseCheckpoints,
    /// A Redis keyspace that follows a source keeps its lifetimes and idle times, and evicts nothing.
    ExactImports,
    /// Large Redis collections are packed, large work goes in steps, and a script is charged for what it reads.
    BoundedRedisWork,
    /// The remaining commands of Redis 7.4, and corrections to earlier ones.
    Redis74,
    /// A group can be frozen, and can copy and follow a group of another cluster. The role `althing:mirror` is built in.
    Mirrors,
    /// The catalog has a row for each keyspace and group, and a member holds up to 1,000 groups.
    CatalogRows,
    /// Group 0 stores cluster records, among them the timeline that the cluster archives to. Archives may have merged segments.
    Ancestry,
    /// Members report their memory and the state of each replica, and a replica that stays bad is copied again.
    ReplicaRepair,
    /// Redis commands and scripts store and answer what Redis 7.4 does, where they used to follow Redis 7.0.
    Redis74Results,
    /// A Redis or memcached keyspace with an eviction policy also evicts for its members' memory limits.
    MemberEviction,
    /// A user can be disabled, can get a first password later, and can be granted channels and single commands.
    AclUsers,
    /// A Redis shard can record the effects of its writes, for Redis replicas that follow it.
    RedisFollowers,
    /// A fork in history is recorded: a repair raises counters, and work that was open is in doubt.
    Forks,
    /// A Redis shard knows its fallback server and where its import ended, and can be fenced.
    RedisFallback,
    /// `^` and `math.pow` in scripts are one function of our own. Before, `^` came from the C library.
    PortablePowers,
    /// One command of an etcd keyspace can grant leases and write their keys, and a lease can keep its end when the leader changes.
    LeasedTransactions,
    /// A branch in a keyspace can commit in one phase, and the coordinator sends independent steps together.
    ShortCommits,
    /// Every fork draws an identity for its history, and a cluster that finds a live twin records a fork.
    HistoryIdentity,
    /// A Redis command that pads or copies a value is refused if that would take its shard past the hard limit.
    CheckedGrowth,
    /// The source of a reshard keeps the keys that it has handed over until every replica of the target has them.
    RepairableReshards,
    /// A Redis request can be logged in parts, and `CONFIG SET` takes Redis' limits on requests and output buffers.
    LargeRedisRequests,
    /// `XREADGROUP` has the option `CLAIM`.
    ClaimingReads,
    /// A ZooKeeper keyspace stores the numbers of its servers, and can remove containers that were never used.
    ZooKeeperUpkeep,
    /// An import into an etcd keyspace can compact in the same entry, so that no watcher reads an incomplete history.
    CompactingImports,
    /// A cluster record names the fallback of each Redis keyspace, so that one which is cut off is reported.
    RememberedFallbacks,
    /// A ZooKeeper keyspace stores the zxid of its last fork, and fires the watches that clients bring from before it.
    ZooKeeperForks,
    /// Members show routes with placeholders for their secrets, and put the secrets back into a route that is written so.
    HiddenRouteSecrets,
    /// A topic's row may name subscribers that have left, and the outbox sets their backlog aside.
    DepartedSubscribers,
    /// Members store a grant of etcd's API for the keyspace that it was sent to, and show and revoke it there.
    GrantsNameKeyspace,
    /// A cluster record lists the login tokens whose users have logged out, and every member refuses them.
    Logouts,
    /// Members send each other conditions with their restricted names, and remove those for each reader.
    RestrictedConditions,
    /// A Redis shard checks what a command would add whatever `althing-check-growth` says, and refuses to turn that off.
    GrowthAlwaysChecked,
    /// The replicas of an eventual keyspace tell each other how many members or fields a key has, without sending the key.
    EventualCounts,
    /// The parts of a large Redis request do not count as used memory, so other writes are not refused and no key is evicted for them.
    BufferedParts,
    /// A sweep packs the markers of finished transactions into shared rows of the database's table, which 0.8.0 cannot read.
    PackedMarkers,
    /// A Redis command that pads or extends a string is refused beyond a lowered `proto-max-bulk-len`.
    BoundedStrings,
    /// A Redis user who may ask Sentinel for the master may subscribe to Sentinel's events.
    SentinelListeners,
    /// A keyspace's options name ports, which every member opens.
    CatalogPorts,
    /// Scripts call Lua's own string and table functions, pass values on the stack, and are charged less for that.
    DirectLuaCalls,
}

/// Begins the command that raises a group's version. No machine's command begins with its first byte.
const RAISE: &[u8] = b"\xffversion";

impl Version {
    /// A member that is bound to nothing: the first release, which knows only the keyspace `default`, can still run it.
    pub const UNBOUND: Version = Version(0);
    /// The version of a group whose log names none. It added the catalog of keyspaces.
    pub const BASE: Version = Version(1);
    /// The oldest version at which a group serves clients: that of the last release. Older data is raised to it first.
    pub const OLDEST_SERVED: Version = Version(7);
    /// The highest version that this program supports.
    pub const SUPPORTED: Version = Version(8);

    /// Whether `feature` is on in this version.
    #[inline]
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.since()
    }

    /// The command that makes this the active version of a group, from the next entry on. It never lowers a version. Propose it only
    /// once every member is bound to this version.
    pub fn to_command(self) -> Bytes {
        [RAISE, &[self.0]].concat().into()
    }

    /// The version that a command of [`to_command`](Version::to_command) names.
    pub fn of_command(body: &[u8]) -> Option<Version> {
        let [version] = body.strip_prefix(RAISE)? else { return None };
        Some(Version(*version))
    }

    /// Decodes the version of a stored state. [`BASE`](Version::BASE) is never stored, so that older programs can read that state.
    ///
    /// # Errors
    /// It is not above `BASE`, or not supported.
    pub fn decode_raised(input: &mut Reader) -> Result<Version, WireError> {
        match Version::decode(input)? {
            version if version > Version::BASE && version <= Version::SUPPORTED => Ok(version),
            Version(tag) => Err(WireError::Tag { what: "active version", tag }),
        }
    }
}

impl Feature {
    /// The first version that has it. This never changes once that version is released.
    #[inline]
    const fn since(self) -> Version {
        match self {
            Feature::TimeReset
            | Feature::Credentials
            | Feature::ScopedPermissions
            | Feature::LargeImports
            | Feature::CurrentZooKeeper
            | Feature::StrictDecoding
            | Feature::LongScripts
            | Feature::CurrentRedisCommands
            | Feature::CompactCollections
            | Feature::OverwriteKeepsFrequency => Version(2),
            Feature::SelfHealing
            | Feature::ElasticShards
            | Feature::SeparateValues
            | Feature::LeaseCheckpoints
            | Feature::ExactImports
            | Feature::BoundedRedisWork
            | Feature::Redis74
            | Feature::Mirrors
            | Feature::CatalogRows => Version(3),
            Feature::Ancestry
            | Feature::ReplicaRepair
            | Feature::Redis74Results
            | Feature::MemberEviction
            | Feature::AclUsers
            | Feature::RedisFollowers => Version(4),
            Feature::Forks | Feature::RedisFallback | Feature::PortablePowers => Version(5),
            Feature::LeasedTransactions | Feature::ShortCommits | Feature::HistoryIdentity => Version(6),
            Feature::CheckedGrowth
            | Feature::RepairableReshards
            | Feature::LargeRedisRequests
            | Feature::ClaimingReads
            | Feature::ZooKeeperUpkeep => Version(7),
            Feature::GrantsNameKeyspace
            | Feature::Logouts
            | Feature::RestrictedConditions
            | Feature::GrowthAlwaysChecked
            | Feature::EventualCounts
            | Feature::BufferedParts
            | Feature::PackedMarkers
            | Feature::BoundedStrings
            | Feature::SentinelListeners
            | Feature::CatalogPorts
            | Feature::DirectLuaCalls
            | Feature::CompactingImports
            | Feature::RememberedFallbacks
            | Feature::ZooKeeperForks
            | Feature::HiddenRouteSecrets
            | Feature::DepartedSubscribers => Version(8),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Wire for Version {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Version, WireError> {
        u8::decode(input).map(Version)
    }
}
