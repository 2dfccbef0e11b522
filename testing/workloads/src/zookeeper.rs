//! A ZooKeeper keyspace, by a client that shares nothing with the server's codec and never retries.

mod watch;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context, ensure};

pub use self::watch::DataWatch;
use crate::applications::Counter;
use crate::freshness::Feed;
use crate::inserts::Set;
use crate::net;

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const GET_CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const PING: i32 = 11;
const AUTH: i32 = 100;
const CLOSE_SESSION: i32 = -11;

const PING_XID: i32 = -2;
const AUTH_XID: i32 = -4;
const ANY_VERSION: i32 = -1;
const PERSISTENT: i32 = 0;
const EPHEMERAL: i32 = 1;
const NODE_EXISTS: i32 = -110;
const ALL_PERMISSIONS: i32 = 31;
const SESSION_TIMEOUT_MS: i32 = 30_000;

/// A reply's xid, zxid and error code.
const REPLY_HEADER_BYTES: usize = 16;

/// A persistent child of the root for each number, in the keyspace with this name.
pub struct Znodes(pub &'static str);

/// A session. Dropping it asks the server to close it.
pub struct Session {
    stream: TcpStream,
    xid: i32,
    /// Its id and password, as the handshake has them.
    credentials: Vec<u8>,
}

impl Set for Znodes {
    type Connection = Session;

    fn port(&self) -> &str {
        self.0
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<Session> {
        Session::open(address, 0)
    }

    fn insert(&self, session: &mut Session, number: u64) -> anyhow::Result<()> {
        ensure!(session.create(&path_of(number), b"data", PERSISTENT)?, "the node of {number} exists");
        Ok(())
    }

    fn read(&self, session: &mut Session, _: u64) -> anyhow::Result<BTreeSet<u64>> {
        session.call(SYNC, &buffer(b"/"))?;
        let reply = session.call(GET_CHILDREN, &[buffer(b"/"), vec![0]].concat())?;
        let (mut rest, mut numbers) = (reply.get(4..).unwrap_or_default(), BTreeSet::new());
        for _ in 0..int(&reply)? {
            let length = usize::try_from(int(rest)?)?;
            let (name, after) = rest[4..].split_at_checked(length).context("a short reply")?;
            numbers.extend(str::from_utf8(name)?.strip_prefix('n').map(str::parse::<u64>).transpose()?);
            rest = after;
        }
        Ok(numbers)
    }
}

/// The root's data is set, and the position is the zxid of its last change.
impl Feed for Znodes {
    type Listener = Session;

    fn port(&self) -> &str {
        self.0
    }

    fn write(&self, member: SocketAddr, number: u64) -> anyhow::Result<u64> {
        let request = [buffer(b"/"), buffer(&number.to_be_bytes()), ANY_VERSION.to_be_bytes().into()];
        modified_at(&Session::open(member, 0)?.call(SET_DATA, &request.concat())?)
    }

    fn listen(&self, member: SocketAddr) -> anyhow::Result<Session> {
        Session::open(member, 0)
    }

    fn latest(&self, session: &mut Session) -> anyhow::Result<u64> {
        modified_at(&session.call(EXISTS, &[buffer(b"/"), vec![0]].concat())?)
    }
}

/// An ephemeral node is the lock, and nothing else guards the write.
impl Counter for Znodes {
    fn sell(&self, session: &mut Session) -> anyhow::Result<Option<u64>> {
        let [seller, tickets] = ["/seller", "/tickets"].map(|path| buffer(path.as_bytes()));
        if !session.create(&seller, b"", EPHEMERAL)? {
            return Ok(None);
        }
        session.create(&tickets, &0_i32.to_be_bytes(), PERSISTENT)?;
        let reply = session.call(GET_DATA, &[&tickets[..], &[0]].concat())?;
        let ticket = int(reply.get(4..).unwrap_or_default())? + 1;
        session.call(
            SET_DATA,
            &[tickets, buffer(&ticket.to_be_bytes()), ANY_VERSION.to_be_bytes().into()].concat(),
        )?;
        session.call(DELETE, &[seller, ANY_VERSION.to_be_bytes().into()].concat())?;
        Ok(Some(ticket.try_into()?))
    }
}

impl Session {
    /// Opens a session for a client that has seen `last_zxid`.
    ///
    /// # Errors
    /// The member does not serve, or is behind that zxid.
    pub fn open(address: SocketAddr, last_zxid: u64) -> anyhow::Result<Session> {
        let mut session = Session::greet(address, last_zxid)?;
        session.await_greeting()?;
        if let Some(token) = net::token() {
            let (kind, login) = ([0; 4], buffer(format!("root:{token}").as_bytes()));
            session.send(
                &[&AUTH_XID.to_be_bytes()[..], &AUTH.to_be_bytes(), &kind, &buffer(b"digest"), &login]
                    .concat(),
            )?;
            session.reply(AUTH_XID).context("the login failed")?;
        }
        Ok(session)
    }

    /// Sends the handshake, and does not wait for its reply.
    ///
    /// # Errors
    /// The member cannot be reached.
    pub fn greet(address: SocketAddr, last_zxid: u64) -> anyhow::Result<Session> {
        let mut session = Session::over(net::connect(address)?);
        session.send_handshake(last_zxid)?;
        Ok(session)
    }

    /// Goes on at another member. It does not log in again.
    ///
    /// # Errors
    /// That member does not serve, or the session has ended.
    pub fn move_to(&mut self, address: SocketAddr) -> anyhow::Result<()> {
        self.stream = net::connect(address)?;
        self.send_handshake(0)?;
        self.await_greeting()
    }

    /// Keeps the session alive.
    ///
    /// # Errors
    /// The member does not answer, or has closed the connection.
    pub fn ping(&mut self) -> anyhow::Result<()> {
        self.send(&[PING_XID.to_be_bytes(), PING.to_be_bytes()].concat())?;
        self.reply(PING_XID).map(drop)
    }

    /// Sets the data of these numbers' nodes. All requests are sent before a reply is read.
    ///
    /// # Errors
    /// The member does not answer, or a node does not exist.
    pub fn set_data(&mut self, numbers: &[u64], data: &[u8]) -> anyhow::Result<()> {
        let first = self.xid + 1;
        for &number in numbers {
            self.send_data(number, data)?;
        }
        (first..=self.xid).try_for_each(|xid| self.reply(xid).map(drop))
    }

    /// Asks to set the data of a number's node, and does not wait for the reply.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn send_data(&mut self, number: u64, data: &[u8]) -> anyhow::Result<()> {
        self.request(SET_DATA, &[path_of(number), buffer(data), ANY_VERSION.to_be_bytes().into()].concat())
    }

    /// The data of a number's node.
    ///
    /// # Errors
    /// As for [`Session::set_data`].
    pub fn data(&mut self, number: u64) -> anyhow::Result<Vec<u8>> {
        let reply = self.call(GET_DATA, &[path_of(number), vec![0]].concat())?;
        Ok(reply.get(4..4 + usize::try_from(int(&reply)?)?).context("a short reply")?.to_vec())
    }

    fn over(stream: TcpStream) -> Session {
        Session { stream, xid: 0, credentials: [&[0; 8], &buffer(&[0; 16])[..]].concat() }
    }

    fn send_handshake(&mut self, last_zxid: u64) -> anyhow::Result<()> {
        let version = [0; 4];
        let is_read_only = [0];
        let timeout = SESSION_TIMEOUT_MS.to_be_bytes();
        self.send(
            &[&version[..], &last_zxid.to_be_bytes(), &timeout, &self.credentials, &is_read_only].concat(),
        )
    }

    fn await_greeting(&mut self) -> anyhow::Result<()> {
        ensure!(self.is_welcome()?, "the session was refused");
        Ok(())
    }

    /// Reads the reply to the handshake. `false` if the session has expired.
    fn is_welcome(&mut self) -> anyhow::Result<bool> {
        let greeting = self.receive()?;
        if int(greeting.get(4..).unwrap_or_default())? <= 0 {
            return Ok(false);
        }
        self.credentials = greeting.get(8..8 + self.credentials.len()).context("a short reply")?.to_vec();
        Ok(true)
    }

    /// Returns whether the node is new. `path` is encoded.
    fn create(&mut self, path: &[u8], data: &[u8], flags: i32) -> anyhow::Result<bool> {
        let acl =
            [&1_i32.to_be_bytes()[..], &ALL_PERMISSIONS.to_be_bytes(), &buffer(b"world"), &buffer(b"anyone")];
        self.request(CREATE, &[path, &buffer(data), &acl.concat(), &flags.to_be_bytes()].concat())?;
        Ok(self.reply_among(self.xid, &[0, NODE_EXISTS])?.0 == 0)
    }

    fn call(&mut self, opcode: i32, body: &[u8]) -> anyhow::Result<Vec<u8>> {
        self.request(opcode, body)?;
        self.reply(self.xid)
    }

    fn reply(&mut self, request: i32) -> anyhow::Result<Vec<u8>> {
        Ok(self.reply_among(request, &[0])?.1)
    }

    /// Returns the error code, which must be an `expected` one, and the body.
    fn reply_among(&mut self, request: i32, expected: &[i32]) -> anyhow::Result<(i32, Vec<u8>)> {
        let reply = self.receive()?;
        let (header, body) = reply.split_at_checked(REPLY_HEADER_BYTES).context("a short reply")?;
        let (xid, error) = (int(header)?, int(&header[12..])?);
        ensure!(
            xid == request && expected.contains(&error),
            "request {request} was answered with xid {xid}, error {error}"
        );
        Ok((error, body.to_vec()))
    }

    fn request(&mut self, opcode: i32, body: &[u8]) -> anyhow::Result<()> {
        self.xid += 1;
        self.send(&[&self.xid.to_be_bytes()[..], &opcode.to_be_bytes(), body].concat())
    }

    fn send(&mut self, packet: &[u8]) -> anyhow::Result<()> {
        Ok(self.stream.write_all(&buffer(packet))?)
    }

    fn receive(&mut self) -> anyhow::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut packet = vec![0; usize::try_from(i32::from_be_bytes(length))?];
        self.stream.read_exact(&mut packet)?;
        Ok(packet)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.request(CLOSE_SESSION, &[]).ok(); // or it expires
    }
}

fn path_of(number: u64) -> Vec<u8> {
    buffer(format!("/n{number}").as_bytes())
}

fn buffer(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}

fn modified_at(stat: &[u8]) -> anyhow::Result<u64> {
    Ok(u64::from_be_bytes(stat.get(8..16).context("a short reply")?.try_into()?))
}

fn int(bytes: &[u8]) -> anyhow::Result<i32> {
    Ok(i32::from_be_bytes(*bytes.first_chunk().context("a short reply")?))
}
