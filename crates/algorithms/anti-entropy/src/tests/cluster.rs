//! Nodes on engines in memory, with a network that delivers at once and disks that sync at once, unless a test says otherwise.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use storage::{Engine, MemEngine};
use types::{NodeId, Now, WallTime, Wire};

use crate::{
    Config, ExpiryClock, Field, Member, Message, Node, Output, Planted, Quorums, Record, Request,
    RequestError, RequestId, Response, Ring, Status, Update, Value, Write, local_record,
};

pub type Reply = Result<Response, RequestError>;

#[derive(Clone)]
pub struct Envelope {
    pub from: NodeId,
    pub to: NodeId,
    pub message: Message,
}

pub struct Host {
    pub node: Node,
    pub engine: MemEngine,
    /// Every write that it has asked for.
    pub log: Vec<Write>,
}

pub struct Cluster {
    pub config: Config,
    pub ring: Ring,
    pub hosts: BTreeMap<NodeId, Host>,
    pub now: Now,
    /// Nodes whose disks do not finish a sync.
    pub stalled: BTreeSet<NodeId>,
    /// Messages of this kind are put into `held` instead of being delivered.
    pub holds: Option<&'static str>,
    pub held: Vec<Envelope>,
    pub sent_bytes: usize,
    pub repair_bytes: usize,
    pub longest_message: usize,
    /// The first message of each kind.
    pub samples: BTreeMap<&'static str, Message>,
    /// Whether nodes start with the joining state enabled.
    pub has_joining: bool,
    /// Nodes whose idea of the time that has passed is so many milliseconds ahead.
    pub clock_errors: BTreeMap<NodeId, i64>,
    pub may_sweep: bool,
    planted: Option<Planted>,
    /// One side of a partition.
    isolated: Vec<NodeId>,
    network: VecDeque<Envelope>,
    replies: BTreeMap<RequestId, Reply>,
    /// Numbers boots and requests.
    serial: u64,
}

pub fn config(n: u8, r: u8, w: u8) -> Config {
    Config::new(Quorums::new(n, r, w).unwrap(), [7; 32])
}

/// Strict quorums, and nothing but anti-entropy to repair replicas.
pub fn bare_config(n: u8, r: u8, w: u8) -> Config {
    Config { sloppy: false, hints: false, read_repair: false, ..config(n, r, w) }
}

pub fn members(count: u64) -> Vec<Member> {
    (1..=count).map(|id| Member { id: NodeId(id), zone: String::new(), is_leaving: false }).collect()
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub fn put(value: &str, after: Option<&Response>) -> Update {
    Update::Put { value: bytes(value), context: after.map(|response| response.context.clone()) }
}

pub fn set(value: &str) -> Update {
    Update::Set { value: bytes(value) }
}

pub fn increment(field: Option<&str>, by: i64) -> Update {
    Update::Increment { field: field.map(bytes), by }
}

pub fn add(members: &[&str]) -> Update {
    Update::AddMembers { members: members.iter().copied().map(bytes).collect() }
}

pub fn remove(member: &str) -> Update {
    Update::RemoveMembers { members: vec![bytes(member)] }
}

pub fn set_field(name: &str, value: &str) -> Update {
    Update::SetFields { fields: vec![Field { name: bytes(name), value: bytes(value) }] }
}

pub fn remove_field(name: &str) -> Update {
    Update::RemoveFields { names: vec![bytes(name)] }
}

pub fn string(value: &str) -> Option<Value> {
    Some(Value::String(bytes(value)))
}

pub fn set_of(members: &[&str]) -> Option<Value> {
    Some(Value::Set(members.iter().copied().map(bytes).collect()))
}

impl Cluster {
    pub fn new(count: u64, config: Config) -> Cluster {
        Cluster::planted(count, config, None)
    }

    pub fn planted(count: u64, config: Config, planted: Option<Planted>) -> Cluster {
        let mut cluster = Cluster {
            ring: Ring::new(&members(count), config.quorums.n()),
            config,
            hosts: BTreeMap::new(),
            now: Now::default(),
            stalled: BTreeSet::new(),
            holds: None,
            held: Vec::new(),
            sent_bytes: 0,
            repair_bytes: 0,
            longest_message: 0,
            samples: BTreeMap::new(),
            has_joining: false,
            clock_errors: BTreeMap::new(),
            may_sweep: true,
            planted,
            isolated: Vec::new(),
            network: VecDeque::new(),
            replies: BTreeMap::new(),
            serial: 0,
        };
        (1..=count).for_each(|id| cluster.start(NodeId(id), MemEngine::default()));
        cluster
    }

    pub fn with_joining(mut self) -> Cluster {
        self.has_joining = true;
        self.hosts.values_mut().for_each(|host| host.node.enable_joining(true).unwrap());
        self.flush();
        self
    }

    /// Starts a node on this engine, in place of any that runs under its id.
    pub fn start(&mut self, id: NodeId, engine: MemEngine) {
        self.serial += 1;
        let mut node =
            Node::open(id, self.config.clone(), self.ring.clone(), engine.clone(), self.serial, self.now)
                .unwrap();
        self.planted.into_iter().for_each(|bug| node.plant(bug));
        if self.has_joining {
            node.enable_joining(false).unwrap();
        }
        self.hosts.insert(id, Host { node, engine, log: Vec::new() });
        self.tell_time();
    }

    fn tell_time(&mut self) {
        for (id, host) in &mut self.hosts {
            let passed = WallTime(self.now.wall.0 + self.clock_errors.get(id).unwrap_or(&0));
            host.node.set_expiry_clock(ExpiryClock {
                passed,
                latest: Some(passed),
                may_sweep: self.may_sweep,
            });
        }
    }

    /// Gives all nodes a new ring. Those that it lacks stop, and new ones start empty.
    pub fn set_members(&mut self, members: &[Member]) {
        self.ring = Ring::new(members, self.config.quorums.n());
        self.hosts.retain(|id, _| self.ring.contains(*id));
        for member in members {
            match self.hosts.get_mut(&member.id) {
                Some(host) => host.node.set_ring(self.ring.clone()).unwrap(),
                None => self.start(member.id, MemEngine::default()),
            }
        }
    }

    /// Separates these nodes from the others, without telling anybody.
    pub fn cut_unnoticed(&mut self, side: &[NodeId]) {
        self.isolated = side.to_vec();
    }

    /// Separates these nodes from the others, and all failure detectors know. An empty side heals the network.
    pub fn cut(&mut self, side: &[NodeId]) {
        self.cut_unnoticed(side);
        for (id, host) in &mut self.hosts {
            for peer in self.ring.members() {
                host.node.set_alive(self.now, *peer, side.contains(id) == side.contains(peer));
            }
        }
    }

    /// The home replicas of a key, and the other members.
    pub fn roles(&self, key: &str) -> (Vec<NodeId>, Vec<NodeId>) {
        let homes = self.ring.replicas_of(key.as_bytes()).to_vec();
        let others = self.hosts.keys().copied().filter(|id| !homes.contains(id)).collect();
        (homes, others)
    }

    pub fn submit(&mut self, at: NodeId, request: Request) -> RequestId {
        self.serial += 1;
        let id = RequestId(self.serial);
        self.hosts.get_mut(&at).unwrap().node.submit(self.now, id, request).unwrap();
        self.flush();
        id
    }

    pub fn take_reply(&mut self, id: RequestId) -> Option<Reply> {
        self.replies.remove(&id)
    }

    /// Lets time pass only if the reply needs it.
    pub fn request(&mut self, at: NodeId, request: Request) -> Reply {
        let id = self.submit(at, request);
        for _ in 0..self.config.request_time_max().as_secs() {
            if !self.replies.contains_key(&id) {
                self.run(1);
            }
        }
        self.take_reply(id).expect("a reply within the timeout")
    }

    pub fn update(&mut self, at: NodeId, key: &str, update: Update) -> Reply {
        self.request(at, Request::update(bytes(key), update))
    }

    pub fn read(&mut self, at: NodeId, key: &str) -> Reply {
        self.request(at, Request::read(bytes(key)))
    }

    pub fn value(&mut self, at: NodeId, key: &str) -> Option<Value> {
        self.read(at, key).unwrap().record.value()
    }

    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now.mono = self.now.mono + Duration::from_secs(1);
            self.now.wall.0 += 1000;
            self.tell_time();
            self.hosts.values_mut().for_each(|host| host.node.handle_timeout(self.now).unwrap());
            self.flush();
        }
    }

    pub fn deliver(&mut self, envelopes: impl IntoIterator<Item = Envelope>) {
        self.network.extend(envelopes);
        self.flush();
    }

    /// Carries out all outputs, until there are none.
    pub fn flush(&mut self) {
        let ids: Vec<NodeId> = self.hosts.keys().copied().collect();
        ids.into_iter().for_each(|id| self.carry_out(id));
        while let Some(Envelope { from, to, message }) = self.network.pop_front() {
            if self.isolated.contains(&from) == self.isolated.contains(&to)
                && let Some(host) = self.hosts.get_mut(&to)
            {
                host.node.handle_message(self.now, from, message).unwrap();
                self.carry_out(to);
            }
        }
    }

    pub fn record(&self, at: NodeId, key: &str) -> Option<Record> {
        local_record(&self.hosts[&at].engine.view(), key.as_bytes()).unwrap()
    }

    pub fn siblings(&self, at: NodeId, key: &str) -> Vec<Bytes> {
        let mut siblings = self.record(at, key).unwrap_or_default().siblings();
        siblings.sort();
        siblings
    }

    /// The sum of one figure over all nodes.
    pub fn total(&self, figure: impl Fn(Status) -> u64) -> u64 {
        self.hosts.values().map(|host| figure(host.node.status())).sum()
    }

    fn carry_out(&mut self, id: NodeId) {
        self.drain(id);
        while !self.stalled.contains(&id) {
            let host = self.hosts.get_mut(&id).unwrap();
            let Some(upto) = host.log.last().map(|write| write.seq) else { return };
            host.node.handle_durable(self.now, upto).unwrap();
            if self.drain(id) == 0 {
                return;
            }
        }
    }

    /// Returns the number of outputs.
    fn drain(&mut self, from: NodeId) -> usize {
        let host = self.hosts.get_mut(&from).unwrap();
        let mut count = 0;
        while let Some(output) = host.node.poll_output() {
            count += 1;
            match output {
                Output::Persist(write) => host.log.push(write),
                Output::Reply { id, result } => assert!(self.replies.insert(id, result).is_none()),
                Output::Send { to, message } => {
                    let encoded = message.to_bytes();
                    self.longest_message = self.longest_message.max(encoded.len());
                    self.sent_bytes += encoded.len();
                    self.repair_bytes += if message.is_repair() { encoded.len() } else { 0 };
                    let envelope = Envelope { from, to, message: Message::from_bytes(encoded).unwrap() };
                    if self.holds == Some(message.name()) {
                        self.held.push(envelope);
                    } else {
                        self.network.push_back(envelope);
                    }
                    self.samples.entry(message.name()).or_insert(message);
                }
            }
        }
        count
    }
}
