//! The records of each name.
//!
//! ```text
//!   [TAG.]NAME.service[.DC].DOMAIN     _NAME._TAG[.service][.DC].DOMAIN  (`_tcp`: any tag)
//!   NAME.node[.DC].DOMAIN              HEX.addr[.DC].DOMAIN              reverse names of registered addresses
//! ```

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use registry_catalog::{Catalog, Endpoint, RowKey};

use crate::names::Names;
use crate::state::catalog::MEMBERS_SERVICE;

/// How many aliases within the zone are followed.
const ALIAS_DEPTH_MAX: u8 = 3;
/// The most addresses that come with the target of one SRV or NS record.
const TARGET_ADDRESSES_MAX: usize = 3;
const TXT_STRING_BYTES_MAX: usize = 255;

/// The zone, as one query sees it.
#[derive(Clone, Copy)]
pub(super) struct Zone<'z> {
    pub catalog: &'z Catalog,
    pub names: &'z Names,
    pub count_max: usize,
    /// The client and a salt, which fix the order of instances on every server.
    pub order: (IpAddr, u64),
    /// How many aliases have been followed.
    pub depth: u8,
}

/// What a name in the zone stands for.
#[derive(Debug, PartialEq, Eq)]
enum Subject {
    Apex,
    /// A name such as `service.consul`, which exists only because of the names below it (RFC 8020).
    Branch,
    Service {
        name: String,
        tag: Option<String>,
    },
    Node(String),
    Address(IpAddr),
}

/// A record, and the addresses of its target.
pub(super) struct Answer {
    pub record: Record,
    pub additionals: Vec<Record>,
}

/// The lower-case labels before the domain; `None` for a name outside it.
pub(super) fn labels_below(name: &Name, names: &Names) -> Option<Vec<String>> {
    let mut labels: Vec<String> =
        name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
    let is_inside = names.domain.rsplit('.').all(|own| labels.pop().is_some_and(|label| label == own));
    is_inside.then_some(labels)
}

/// The service that a name stands for, if it does.
pub(super) fn service_of(name: &Name, names: &Names) -> Option<String> {
    match subject(&labels_below(name, names)?, &names.datacenter)? {
        Subject::Service { name, .. } => Some(name),
        _ => None,
    }
}

impl Zone<'_> {
    /// `None` if the name does not exist.
    pub fn look_up(&self, name: &Name, kind: RecordType) -> Option<Vec<Answer>> {
        let record = |data| Record::from_rdata(name.clone(), 0, data);
        let Some(labels) = labels_below(name, self.names) else {
            let owner = (kind == RecordType::PTR).then(|| self.owner_of(name))??;
            return Some(vec![Answer { record: record(RData::PTR(PTR(owner))), additionals: Vec::new() }]);
        };
        let records = match subject(&labels, &self.names.datacenter)? {
            Subject::Apex if kind == RecordType::SOA => Vec::from_iter(self.soa()),
            Subject::Apex if kind == RecordType::NS => {
                let (mut members, mut seen) =
                    (self.usable(MEMBERS_SERVICE, None).unwrap_or_default(), HashSet::new());
                members.retain(|member| seen.insert(member.host()));
                return Some(self.with_targets(&members, |_, target| record(RData::NS(NS(target)))));
            }
            Subject::Apex | Subject::Branch => Vec::new(),
            Subject::Address(address) => self.addresses(name, kind, &[&address.to_string()]),
            Subject::Node(wanted) => {
                let node = self.catalog.node(self.catalog.spelling(&RowKey::Node(wanted))?)?;
                if kind == RecordType::TXT {
                    let text = |pair: String| {
                        TXT::try_new(pair.as_bytes().chunks(TXT_STRING_BYTES_MAX).map(<[u8]>::to_vec)).ok()
                    };
                    node.meta
                        .iter()
                        .filter_map(|(key, value)| text(format!("{key}={value}")))
                        .map(RData::TXT)
                        .map(record)
                        .collect()
                } else {
                    self.addresses(name, kind, &[&node.address])
                }
            }
            Subject::Service { name: service, tag } => {
                let usable = self.usable(&service, tag.as_deref())?;
                if kind == RecordType::SRV {
                    return Some(self.with_targets(&usable, |endpoint, target| {
                        record(RData::SRV(SRV::new(1, endpoint.weight(), endpoint.instance.port, target)))
                    }));
                }
                self.addresses(name, kind, &Vec::from_iter(usable.iter().map(|endpoint| endpoint.host())))
            }
        };
        Some(records.into_iter().map(|record| Answer { record, additionals: Vec::new() }).collect())
    }

    /// Its minimum of 0 keeps resolvers from caching that a name does not exist.
    pub fn soa(&self) -> Option<Record> {
        let name = |prefix: &str| host_name(&format!("{prefix}{}", self.names.domain));
        let soa =
            SOA::new(name("ns.")?, name("hostmaster.")?, self.catalog.revision() as u32, 3600, 600, 86400, 0);
        Some(Record::from_rdata(name("")?, 0, RData::SOA(soa)))
    }

    /// Ordered by rendezvous hashing, so that one instance more or less does not reorder the others. Never empty.
    fn usable(&self, service: &str, tag: Option<&str>) -> Option<Vec<&Endpoint>> {
        let endpoints = self.catalog.service(service)?.endpoints().map(|endpoint| &**endpoint);
        let mut usable: Vec<&Endpoint> = endpoints
            .filter(|endpoint| endpoint.weight() > 0 && tag.is_none_or(|tag| endpoint.has_tag(tag)))
            .collect();
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        usable.sort_by_cached_key(|endpoint| {
            hasher.hash_one((self.order, &endpoint.instance.node, &endpoint.instance.id))
        });
        Some(usable).filter(|usable| !usable.is_empty())
    }

    /// The distinct addresses of the wanted type. If all hosts are names, an alias to any one: a name has only one alias.
    fn addresses(&self, name: &Name, kind: RecordType, hosts: &[&str]) -> Vec<Record> {
        let record = |data| Record::from_rdata(name.clone(), 0, data);
        let mut addresses = hosts.iter().filter_map(|host| host.parse::<IpAddr>().ok()).peekable();
        if addresses.peek().is_none() {
            let (earlier, later) = hosts.split_at(rand::random_range(0..hosts.len()));
            let Some(target) = later.iter().chain(earlier).find_map(|host| host_name(host)) else {
                return Vec::new();
            };
            let resolved = self.follow(&target, kind, self.count_max);
            return std::iter::once(record(RData::CNAME(CNAME(target)))).chain(resolved).collect();
        }
        let mut seen = HashSet::new();
        let distinct = addresses.filter(|address| seen.insert(*address)).map(address_data);
        distinct
            .filter(|data| kind == RecordType::ANY || kind == data.record_type())
            .take(self.count_max)
            .map(record)
            .collect()
    }

    /// The records of a target that is in this zone.
    fn follow(&self, target: &Name, kind: RecordType, count_max: usize) -> Vec<Record> {
        let deeper = Zone { depth: self.depth + 1, count_max, ..*self };
        let answers = (self.depth < ALIAS_DEPTH_MAX).then(|| deeper.look_up(target, kind)).flatten();
        answers.into_iter().flatten().map(|answer| answer.record).collect()
    }

    fn with_targets(
        &self,
        endpoints: &[&Endpoint],
        record: impl Fn(&Endpoint, Name) -> Record,
    ) -> Vec<Answer> {
        let mut followed = HashSet::new();
        let answer = |endpoint: &&Endpoint| {
            let address = endpoint.host().parse::<IpAddr>().ok();
            let target = match address {
                Some(IpAddr::V4(address)) => self.qualified(&format!("{:08x}.addr", address.to_bits())),
                Some(IpAddr::V6(address)) => self.qualified(&format!("{:032x}.addr", address.to_bits())),
                None => host_name(endpoint.host()),
            }?;
            let additionals = match address {
                Some(address) => vec![Record::from_rdata(target.clone(), 0, address_data(address))],
                None if followed.insert(target.clone()) => {
                    self.follow(&target, RecordType::ANY, TARGET_ADDRESSES_MAX)
                }
                None => Vec::new(),
            };
            Some(Answer { record: record(endpoint, target), additionals })
        };
        endpoints.iter().filter_map(answer).take(self.count_max).collect()
    }

    /// The node, or else a service, with the address of a reverse name.
    fn owner_of(&self, reverse: &Name) -> Option<Name> {
        let network = reverse
            .parse_arpa_name()
            .ok()
            .filter(|network| network.prefix_len() == network.max_prefix_len())?;
        let address = network.addr().to_string();
        if let Some(node) = self.catalog.nodes().find(|node| node.address == address) {
            return self.qualified(&format!("{}.node", node.name));
        }
        let (name, _) = self
            .catalog
            .services()
            .find(|(_, service)| service.endpoints().any(|endpoint| endpoint.host() == address))?;
        self.qualified(&format!("{name}.service"))
    }

    fn qualified(&self, start: &str) -> Option<Name> {
        host_name(&format!("{start}.{}.{}", self.names.datacenter, self.names.domain))
    }
}

fn subject(labels: &[String], datacenter: &str) -> Option<Subject> {
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    if labels.is_empty() {
        return Some(Subject::Apex);
    }
    let labels = labels.strip_suffix(&[datacenter]).unwrap_or(&labels);
    match labels {
        [] | ["service" | "node" | "addr"] | ["_tcp"] | ["_tcp", "service"] => Some(Subject::Branch),
        [name, tag] | [name, tag, "service"] if name.starts_with('_') && tag.starts_with('_') => {
            Some(Subject::Service {
                name: name[1..].to_owned(),
                tag: (*tag != "_tcp").then(|| tag[1..].to_owned()),
            })
        }
        [tag @ .., name, "service"] => {
            Some(Subject::Service { name: (*name).to_owned(), tag: (!tag.is_empty()).then(|| tag.join(".")) })
        }
        [name @ .., "node"] => Some(Subject::Node(name.join("."))),
        [hex, "addr"] if hex.len() == 8 => {
            Some(Subject::Address(Ipv4Addr::from(u32::from_str_radix(hex, 16).ok()?).into()))
        }
        [hex, "addr"] if hex.len() == 32 => {
            Some(Subject::Address(Ipv6Addr::from(u128::from_str_radix(hex, 16).ok()?).into()))
        }
        _ => None,
    }
}

fn address_data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

fn host_name(host: &str) -> Option<Name> {
    Name::from_labels(host.trim_end_matches('.').split('.').map(str::as_bytes))
        .ok()
        .filter(|_| !host.contains([':', '/']))
}
