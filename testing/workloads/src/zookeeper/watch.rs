//! A watch on one node's data that outlives its connections.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use super::{
    ANY_VERSION, EXISTS, GET_DATA, PERSISTENT, PING, PING_XID, REPLY_HEADER_BYTES, SET_DATA, SYNC, Session,
    buffer, int,
};

const SET_WATCHES: i32 = 101;
const SET_WATCHES_XID: i32 = -8;
const EVENT_XID: i32 = -1;
const NO_NODE: i32 = -101;

/// A third of the session's time-out would do. This is shorter, so that a client is soon at the next member.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A client's copy of the data of a child of the root.
pub struct DataWatch {
    /// Encoded.
    path: Vec<u8>,
    /// `None` at first, and after it has expired.
    session: Option<Session>,
    /// Of the last reply. Events and pings do not count.
    last_zxid: u64,
    state: Watch,
}

enum Watch {
    /// It has fired, or was never set.
    Unset,
    /// It waits for the node's creation.
    Missing,
    Data(String),
}

impl DataWatch {
    /// It has no session yet.
    pub fn new(name: &str) -> DataWatch {
        DataWatch {
            path: buffer(format!("/{name}").as_bytes()),
            session: None,
            last_zxid: 0,
            state: Watch::Unset,
        }
    }

    /// Creates or changes the node, in a session of its own.
    ///
    /// # Errors
    /// The member does not serve; likewise below.
    pub fn write(&self, member: SocketAddr, text: &str) -> anyhow::Result<()> {
        let mut session = Session::open(member, 0)?;
        session.create(&self.path, text.as_bytes(), PERSISTENT)?;
        session
            .call(SET_DATA, &[&self.path[..], &buffer(text.as_bytes()), &ANY_VERSION.to_be_bytes()].concat())
            .map(drop)
    }

    /// The node's current data, read in a session of its own. That of a missing node is empty.
    pub fn read(&self, member: SocketAddr) -> anyhow::Result<String> {
        let mut session = Session::open(member, 0)?;
        session.call(SYNC, &self.path)?;
        session.request(GET_DATA, &[&self.path[..], &[0]].concat())?;
        match session.reply_among(session.xid, &[0, NO_NODE])? {
            (0, body) => text_of(&body),
            _ => Ok(String::new()),
        }
    }

    /// Goes on over a new connection. If the session has expired, this fails, and the next call begins a new one.
    pub fn connect(&mut self, stream: TcpStream) -> anyhow::Result<()> {
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let session = match &mut self.session {
            Some(session) => {
                session.stream = stream;
                session
            }
            none @ None => none.insert(Session::over(stream)),
        };
        session.send_handshake(self.last_zxid)?;
        if !session.is_welcome()? {
            (self.session, self.last_zxid, self.state) = (None, 0, Watch::Unset);
            bail!("the session has expired");
        }
        let list = |has_path: bool| {
            [&i32::from(has_path).to_be_bytes()[..], if has_path { &self.path[..] } else { &[][..] }].concat()
        };
        let lists =
            [matches!(self.state, Watch::Data(_)), matches!(self.state, Watch::Missing), false].map(list);
        let header =
            [&SET_WATCHES_XID.to_be_bytes()[..], &SET_WATCHES.to_be_bytes(), &self.last_zxid.to_be_bytes()];
        session.send(&[header.concat(), lists.concat()].concat())?;
        self.reply(SET_WATCHES_XID).map(drop)
    }

    /// Keeps the session alive, and reads the node again if the watch has fired. Returns the copy.
    pub fn ping(&mut self) -> anyhow::Result<String> {
        self.session()?.send(&[PING_XID.to_be_bytes(), PING.to_be_bytes()].concat())?;
        self.reply(PING_XID)?;
        loop {
            match &self.state {
                Watch::Data(text) => return Ok(text.clone()),
                Watch::Missing => return Ok(String::new()),
                Watch::Unset => self.set_watch()?,
            }
        }
    }

    fn set_watch(&mut self) -> anyhow::Result<()> {
        if let Some(body) = self.call_watching(GET_DATA)? {
            self.state = Watch::Data(text_of(&body)?);
        } else if self.call_watching(EXISTS)?.is_none() {
            self.state = Watch::Missing;
        }
        Ok(())
    }

    fn call_watching(&mut self, opcode: i32) -> anyhow::Result<Option<Vec<u8>>> {
        let body = [&self.path[..], &[1]].concat();
        let session = self.session()?;
        session.request(opcode, &body)?;
        let xid = session.xid;
        self.reply(xid)
    }

    /// Takes the events that come before the reply. `None` if the node does not exist.
    fn reply(&mut self, request: i32) -> anyhow::Result<Option<Vec<u8>>> {
        loop {
            let packet = self.session()?.receive()?;
            let (header, body) = packet.split_at_checked(REPLY_HEADER_BYTES).context("a short reply")?;
            let (xid, error) = (int(header)?, int(&header[12..])?);
            if xid == EVENT_XID {
                self.state = Watch::Unset;
                continue;
            }
            ensure!(
                xid == request && [0, NO_NODE].contains(&error),
                "request {request} got xid {xid}, error {error}"
            );
            if xid != PING_XID {
                self.last_zxid = u64::from_be_bytes(header[4..12].try_into()?);
            }
            return Ok((error == 0).then(|| body.to_vec()));
        }
    }

    fn session(&mut self) -> anyhow::Result<&mut Session> {
        self.session.as_mut().context("there is no session")
    }
}

fn text_of(reply: &[u8]) -> anyhow::Result<String> {
    let data = reply.get(4..4 + usize::try_from(int(reply)?)?).context("a short reply")?;
    Ok(str::from_utf8(data)?.to_owned())
}
