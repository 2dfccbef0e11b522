//! Two replicas, the leader's timers, and clients whose actions complete when a test says so.

use std::net::Ipv4Addr;
use std::task::Waker;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use state_machine::{Applier, Content, Header, LeaderTimers, StateMachine};
use types::{Epoch, Now, SessionId, WallTime, Wire};

use crate::protocol::*;
use crate::*;

pub(super) const TIMEOUT: Duration = Duration::from_secs(9);

pub(super) struct Cluster {
    pub(super) members: [Applier<Machine>; 2],
    pub(super) timers: Timers,
    pub(super) now: Now,
    pub(super) quota_bytes: u64,
    /// Of the next connection.
    pub(super) settings: Settings,
    next_id: u64,
}

pub(super) struct Client {
    pub(super) connection: Connection,
    pub(super) session: ConnectResponse,
    pub(super) status: Status,
    xid: i32,
}

/// A packet from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Got {
    Body(Vec<u8>),
    Error(i32),
    Event(i32, String),
    Pong,
}

impl Cluster {
    pub(super) fn new() -> Cluster {
        let mut cluster = Cluster {
            members: [(); 2].map(|()| Applier::new(Machine::default(), Header::default())),
            timers: Timers::default(),
            now: Now { wall: WallTime(1_000_000), ..Now::default() },
            quota_bytes: u64::MAX,
            settings: Settings::default(),
            next_id: 0,
        };
        cluster.elect();
        cluster.append(Bytes::new()).ok();
        cluster
    }

    pub(super) fn with(settings: Settings) -> Cluster {
        let mut cluster = Cluster { settings, ..Cluster::new() };
        cluster.upgrade();
        cluster
    }

    pub(super) fn upgrade(&mut self) {
        self.append(state_machine::Version::SUPPORTED.to_command()).unwrap();
    }

    /// Raises the zxid, as a repair does.
    pub(super) fn fork(&mut self) {
        self.append(state_machine::mirror::Bump { by: 1000, at_least: 0 }.to_command()).unwrap();
    }

    pub(super) fn elect(&mut self) {
        self.timers.lead(self.now, self.members[0].machine()).unwrap();
    }

    pub(super) fn replica(&self, member: usize) -> Replica {
        self.members[member].machine().reader()
    }

    pub(super) fn paths(&self) -> Vec<String> {
        let paths = self.replica(1).export().unwrap().nodes().map(|node| node.path).collect::<Vec<_>>();
        paths.into_iter().filter(|path| path != "/" && !path.starts_with("/zookeeper")).collect()
    }

    pub(super) fn commit(&mut self, command: &Command) -> Result<(), ImportError> {
        self.append(command.to_bytes())
    }

    /// The first entry opens the log's own session.
    fn append(&mut self, body: Bytes) -> Result<(), ImportError> {
        let (applied, _) = self.members[0].applied();
        let commands =
            vec![types::Command { session: SessionId(1), number: applied.0, acked_below: applied.0, body }];
        let entry =
            [(Epoch::of(1), Content::Commands(types::Batch { wall: self.now.wall, commands }.to_bytes()))];
        let [mut first, second] =
            self.members.each_mut().map(|member| member.apply(applied.next(), &entry).unwrap());
        assert_eq!(first.replies, second.replies);
        self.timers.observe(self.now, self.members[0].machine(), &first.changes);
        first.replies.pop().unwrap_or(Ok(()))
    }

    /// Lets time pass without firing any timer.
    pub(super) fn skip(&mut self, time: Duration) {
        self.now =
            Now { mono: self.now.mono + time, wall: WallTime(self.now.wall.0 + time.as_millis() as i64) };
    }

    pub(super) fn fire(&mut self) -> Option<Command> {
        self.timers.fire(self.now, self.members[0].machine())
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.skip(time);
        while let Some(command) = self.fire() {
            self.commit(&command).unwrap();
        }
    }

    pub(super) fn renew(&mut self, member: usize) {
        let replica = self.replica(member);
        if let Some(renewal) = replica.take_renewal(self.now.mono) {
            assert!(replica.confirm(&renewal, self.timers.answer(self.now, renewal.question()).unwrap()));
        }
    }

    pub(super) fn connect(&mut self, member: usize) -> Client {
        self.resume(member, ConnectResponse::default())
    }

    pub(super) fn resume(&mut self, member: usize, session: ConnectResponse) -> Client {
        let mut client = self.send_handshake(member, session, 0);
        self.settle(&mut client);
        client.session = client.greeting(self).unwrap();
        client
    }

    pub(super) fn send_handshake(
        &mut self,
        member: usize,
        ConnectResponse { session, password, .. }: ConnectResponse,
        last_zxid: Zxid,
    ) -> Client {
        self.next_id += 1;
        let settings = ConnectionSettings {
            id: ConnectionId(self.next_id),
            password: [self.next_id as u8; 16],
            address: (Ipv4Addr::LOCALHOST, 1).into(),
            credentials: Credentials::anonymous(Ipv4Addr::LOCALHOST.into()),
            quota_bytes: self.quota_bytes,
        };
        let mut connection = Connection::open(&self.replica(member), settings);
        connection.configure(self.settings.clone().into());
        let mut client =
            Client { connection, session: ConnectResponse::default(), status: Status::Open, xid: 0 };
        let timeout_ms = TIMEOUT.as_millis() as i32;
        client.feed(|out| {
            ConnectRequest { last_zxid, timeout_ms, session, password: Some(password), ..Default::default() }
                .encode(out)
        });
        client
    }

    /// Performs a client's actions until it has none.
    pub(super) fn settle(&mut self, client: &mut Client) {
        while let Some(action) = client.connection.step(self.now.mono) {
            self.perform(client, action);
        }
    }

    pub(super) fn perform(&mut self, client: &mut Client, action: Action) {
        match action {
            Action::Propose(command) => self.commit(&command).unwrap(),
            Action::Read(read) => client.connection.replica().answer(&read, usize::MAX),
            Action::Sync | Action::LogIn(_) => {}
        }
        client.connection.complete(true);
    }

    /// Sends requests at once, and returns all that comes back.
    pub(super) fn call(&mut self, client: &mut Client, requests: &[Request<'_>]) -> Vec<Got> {
        client.send(requests);
        self.settle(client);
        client.output(self)
    }

    pub(super) fn succeed(&mut self, client: &mut Client, requests: &[Request<'_>]) {
        let got = self.call(client, requests);
        assert!(got.len() == requests.len() && got.iter().all(|got| matches!(got, Got::Body(_))), "{got:?}");
    }
}

impl Client {
    pub(super) fn send(&mut self, requests: &[Request<'_>]) {
        for request in requests {
            self.xid += 1;
            let xid = self.xid;
            self.feed(|out| request.encode(xid, out));
        }
    }

    pub(super) fn greeting(&mut self, cluster: &Cluster) -> Option<ConnectResponse> {
        self.packets(cluster).first().map(|packet| ConnectResponse::decode(packet).unwrap())
    }

    pub(super) fn output(&mut self, cluster: &Cluster) -> Vec<Got> {
        let read = |packet: &Bytes| match Reply::decode(packet).unwrap() {
            Reply { xid: EVENT_XID, mut body, .. } => {
                let (kind, _state) = (body.int().unwrap(), body.int().unwrap());
                Got::Event(kind, body.string().unwrap().into())
            }
            Reply { xid: PING_XID, error: 0, .. } => Got::Pong,
            Reply { error: 0, body, .. } => Got::Body(body.rest().to_vec()),
            Reply { error, .. } => Got::Error(error),
        };
        self.packets(cluster).iter().map(read).collect()
    }

    fn feed(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        self.connection.receive(&Bytes::from(bytes).slice(4..)).unwrap();
    }

    fn packets(&mut self, cluster: &Cluster) -> Vec<Bytes> {
        let mut output = Output::default();
        self.status = self.connection.take_output(cluster.now.mono, Waker::noop(), &mut output);
        let mut bytes = BytesMut::from(&output.bytes[..]);
        std::iter::from_fn(|| split_packet(&mut bytes).unwrap()).collect()
    }
}

impl Got {
    pub(super) fn error(code: ErrorCode) -> Got {
        Got::Error(code as i32)
    }

    pub(super) fn event(kind: EventKind, path: &str) -> Got {
        Got::Event(kind as i32, path.to_owned())
    }

    /// The buffer that a body starts with: a node's data, or its path.
    pub(super) fn text(&self) -> String {
        let Got::Body(body) = self else { panic!("{self:?} has no body") };
        Decoder::new(body).string().unwrap().into()
    }
}

pub(super) fn creation<'a>(path: &'a str, data: &'a [u8], flags: i32) -> Operation<'a> {
    let (opcode, ttl_ms) = match flags {
        4 => (opcode::CREATE_CONTAINER, None),
        5 => (opcode::CREATE_TTL, Some(2_000)),
        _ => (opcode::CREATE, None),
    };
    Operation::Create(Create {
        opcode,
        path: path.into(),
        data: Some(data),
        acl: vec![Acl::anyone(permission::ALL)],
        flags,
        ttl_ms,
    })
}

pub(super) fn create(path: &str, flags: i32) -> Request<'_> {
    Request::Write(Write::Single(creation(path, b"", flags)))
}

pub(super) fn set<'a>(path: &'a str, data: &'a [u8]) -> Request<'a> {
    Request::Write(Write::Single(Operation::SetData { path: path.into(), data: Some(data), version: -1 }))
}

pub(super) fn delete(path: &str) -> Request<'_> {
    Request::Write(Write::Single(Operation::Delete { path: path.into(), version: -1 }))
}

pub(super) fn get(path: &str, watch: bool) -> Request<'_> {
    Request::Read(Read::GetData { path: path.into(), watch })
}

pub(super) fn add_watch(path: &str, mode: i32) -> Request<'_> {
    Request::Read(Read::AddWatch { path: path.into(), mode })
}
