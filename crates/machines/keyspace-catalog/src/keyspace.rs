//! One keyspace as the catalog records it.

use std::collections::BTreeMap;

use types::{Reader, Wire, WireError};

use crate::group::Group;
use crate::ring::Ring;

/// The keyspace of group 0, which every cluster has. The catalog does not list it.
pub const DEFAULT: &str = "default";

/// The keyspace that holds the records of Althing's own services. Only administrators can open it.
pub const SYSTEM: &str = "system";

/// The model whose keyspaces have a [`Ring`] in place of consensus groups.
pub const EVENTUAL: &str = "eventual";

/// The longest name, in bytes: that of a DNS label.
const NAME_LEN_MAX: usize = 63;

/// What an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spec {
    /// The keyspace's name.
    pub name: String,
    /// The data model, such as `etcd`.
    pub model: String,
    /// The number of the consensus protocol.
    pub protocol: u8,
    /// How many groups the keys are spread over.
    pub shards: u32,
    /// As [`Keyspace::replicas`]. For [`EVENTUAL`], `None` is three, or every member if there are fewer.
    pub replicas: Option<u32>,
    /// As [`Keyspace::leader_zone`].
    pub leader_zone: Option<String>,
    /// Settings that the model defines.
    pub options: BTreeMap<String, String>,
    /// For [`EVENTUAL`], as [`Ring::secret`]; empty otherwise.
    pub secret: Vec<u8>,
}

/// A keyspace other than [`DEFAULT`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyspace {
    /// Its name.
    pub name: String,
    /// Its data model.
    pub model: String,
    /// The number of its consensus protocol.
    pub protocol: u8,
    /// Settings that the model defines.
    pub options: BTreeMap<String, String>,
    /// How many members hold each group, or each key of a ring. `None`: every member does, and votes if it votes in group 0.
    pub replicas: Option<u32>,
    /// The zone in which its leaders should be.
    pub leader_zone: Option<String>,
    /// How its keys map to its shards, in the model's own format. Empty at creation.
    pub layout: Vec<u8>,
    /// One group for each shard, in order.
    pub groups: Vec<Group>,
    /// Present if its model is [`EVENTUAL`]; then it has no groups.
    pub ring: Option<Ring>,
    pub(crate) is_ready: bool,
}

impl Spec {
    /// A keyspace of one shard, on every member, without options.
    pub fn new(name: &str, model: &str, protocol: u8) -> Spec {
        Spec {
            name: name.to_owned(),
            model: model.to_owned(),
            protocol,
            shards: 1,
            replicas: None,
            leader_zone: None,
            options: BTreeMap::new(),
            secret: Vec::new(),
        }
    }
}

impl Keyspace {
    /// Whether the groups that it was created with are bootstrapped, so that it may serve clients.
    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Whether the planner chooses its hosts. Otherwise every member is one.
    pub fn is_placed(&self) -> bool {
        self.replicas.is_some()
    }
}

/// Checks a keyspace's name, which also appears in flags, URLs and metric labels.
///
/// # Errors
/// The rule that it breaks.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    if name.len() <= NAME_LEN_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(is_allowed)
    {
        return Ok(());
    }
    Err("use 1 to 63 lowercase letters, digits, '-' or '_', starting with a letter")
}

/// One entry of [`Keyspace::options`].
struct Setting {
    name: String,
    value: String,
}

types::wire_fields! {
    Setting { name, value }
}

impl Wire for Keyspace {
    fn encode(&self, out: &mut Vec<u8>) {
        self.name.encode(out);
        self.model.encode(out);
        self.protocol.encode(out);
        let settings = self.options.clone().into_iter().map(|(name, value)| Setting { name, value });
        settings.collect::<Vec<_>>().encode(out);
        self.replicas.encode(out);
        self.leader_zone.encode(out);
        self.layout.encode(out);
        self.groups.encode(out);
        self.ring.encode(out);
        self.is_ready.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Keyspace, WireError> {
        Ok(Keyspace {
            name: String::decode(input)?,
            model: String::decode(input)?,
            protocol: u8::decode(input)?,
            options: Vec::decode(input)?.into_iter().map(|Setting { name, value }| (name, value)).collect(),
            replicas: Option::decode(input)?,
            leader_zone: Option::decode(input)?,
            layout: Vec::decode(input)?,
            groups: Vec::decode(input)?,
            ring: Option::decode(input)?,
            is_ready: bool::decode(input)?,
        })
    }
}
