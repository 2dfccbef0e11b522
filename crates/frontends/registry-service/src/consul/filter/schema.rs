//! The fields that a filter may name, with their types. Our records leave some of them out; those have their zero values.

use self::Type::{Flag, List, Map, Number, Record, Text};

type Fields = &'static [(&'static str, Type)];

#[derive(Clone, Copy)]
pub(super) enum Type {
    Text,
    Number,
    Flag,
    List(&'static Type),
    Map(&'static Type),
    /// Its fields, in groups that several records share.
    Record(&'static [Fields]),
}

/// The records of a listing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::consul) enum Schema {
    Node,
    Service,
    CatalogService,
    Check,
    ServiceHealth,
}

impl Schema {
    pub(super) fn record(self) -> Type {
        match self {
            Schema::Node => NODE,
            Schema::Service => SERVICE,
            Schema::CatalogService => CATALOG_SERVICE,
            Schema::Check => CHECK,
            Schema::ServiceHealth => SERVICE_HEALTH,
        }
    }

    /// JSON pointers to the names by which Consul orders the records, without their case.
    pub(super) fn order(self) -> &'static [&'static str] {
        match self {
            Schema::Node => &["/Node"],
            Schema::Service => &["/ID"],
            Schema::CatalogService => &["/Node", "/ServiceID"],
            Schema::Check => &["/Node", "/CheckID"],
            Schema::ServiceHealth => &["/Node/Node", "/Service/ID"],
        }
    }
}

impl Type {
    /// What one more part of a selector leads to. In a list, it selects from each element.
    pub fn field(self, name: &str) -> Option<Type> {
        match self {
            Text | Number | Flag => None,
            List(element) => element.field(name),
            Map(value) => Some(*value),
            Record(groups) => {
                groups.iter().copied().flatten().find(|(field, _)| *field == name).map(|(_, found)| *found)
            }
        }
    }
}

const COMMON: Fields = &[
    ("Namespace", Text),
    ("Partition", Text),
    ("PeerName", Text),
    ("CreateIndex", Number),
    ("ModifyIndex", Number),
];
const MACHINE: Fields =
    &[("ID", Text), ("Node", Text), ("Address", Text), ("Datacenter", Text), ("TaggedAddresses", Map(&Text))];

const NODE: Type = Record(&[COMMON, MACHINE, &[("Meta", Map(&Text))]]);
const SERVICE_HEALTH: Type = Record(&[&[("Node", NODE), ("Service", SERVICE), ("Checks", List(&CHECK))]]);

#[rustfmt::skip]
const SERVICE: Type = Record(&[COMMON, &[
    ("Kind", Text), ("ID", Text), ("Service", Text), ("Tags", List(&Text)), ("Meta", Map(&Text)), ("Datacenter", Text),
    ("Address", Text), ("Port", Number), ("SocketPath", Text), ("TaggedAddresses", Map(&ADDRESS)), ("Locality", LOCALITY),
    ("Weights", WEIGHTS), ("EnableTagOverride", Flag), ("Proxy", PROXY), ("Connect", CONNECT),
]]);

#[rustfmt::skip]
const CATALOG_SERVICE: Type = Record(&[COMMON, MACHINE, &[
    ("NodeMeta", Map(&Text)), ("ServiceKind", Text), ("ServiceID", Text), ("ServiceName", Text), ("ServiceTags", List(&Text)),
    ("ServiceMeta", Map(&Text)), ("ServiceAddress", Text), ("ServicePort", Number), ("ServiceSocketPath", Text),
    ("ServiceTaggedAddresses", Map(&ADDRESS)), ("ServiceWeights", WEIGHTS), ("ServiceEnableTagOverride", Flag),
    ("ServiceProxy", PROXY), ("ServiceConnect", CONNECT),
]]);

#[rustfmt::skip]
const CHECK: Type = Record(&[COMMON, &[
    ("Node", Text), ("CheckID", Text), ("Name", Text), ("Status", Text), ("Notes", Text), ("Output", Text), ("Type", Text),
    ("ServiceID", Text), ("ServiceName", Text), ("ServiceTags", List(&Text)), ("ExposedPort", Number),
]]);

const ADDRESS: Type = Record(&[&[("Address", Text), ("Port", Number)]]);
const LOCALITY: Type = Record(&[&[("Region", Text), ("Zone", Text)]]);
const WEIGHTS: Type = Record(&[&[("Passing", Number), ("Warning", Number)]]);
const CONNECT: Type = Record(&[&[("Native", Flag)]]);
const MESH_GATEWAY: Type = Record(&[&[("Mode", Text)]]);

#[rustfmt::skip]
const PROXY: Type = Record(&[&[
    ("DestinationServiceName", Text), ("DestinationServiceID", Text), ("LocalServiceAddress", Text), ("LocalServicePort", Number),
    ("LocalServiceSocketPath", Text), ("Mode", Text), ("MeshGateway", MESH_GATEWAY), ("Upstreams", List(&UPSTREAM)),
    ("Expose", Record(&[&[("Checks", Flag), ("Paths", List(&EXPOSED_PATH))]])),
    ("TransparentProxy", Record(&[&[("OutboundListenerPort", Number), ("DialedDirectly", Flag)]])),
]]);

#[rustfmt::skip]
const UPSTREAM: Type = Record(&[&[
    ("DestinationType", Text), ("DestinationNamespace", Text), ("DestinationPartition", Text), ("DestinationPeer", Text),
    ("DestinationName", Text), ("Datacenter", Text), ("LocalBindAddress", Text), ("LocalBindPort", Number),
    ("MeshGateway", MESH_GATEWAY),
]]);

#[rustfmt::skip]
const EXPOSED_PATH: Type = Record(&[&[
    ("ListenerPort", Number), ("Path", Text), ("LocalPathPort", Number), ("Protocol", Text), ("ParsedFromCheck", Flag),
]]);
