//! A session that reads a ZooKeeper's nodes, and its four-letter words.

use std::io;

use migrate::{Endpoint, Stream};
use report::failure::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use zookeeper_machine::Acl;
use zookeeper_machine::protocol::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, Malformed, Password, Read, Reply, Request, Stat,
    Write,
};

use crate::pace::{Pace, lost, timed, unexpected, unreachable};

const TIMEOUT_MS: i32 = 30_000;
const PACKET_BYTES_MAX: u64 = 256 << 20;
const WORD_BYTES_MAX: u64 = 16 << 20;
/// The xid that ZooKeeper expects of a login.
const AUTH_XID: i32 = -4;
pub(super) const BATCH_NODES: usize = 100;

pub(super) struct Session {
    endpoint: Endpoint,
    stream: BufReader<Box<dyn Stream>>,
    pace: Pace,
}

/// What is asked of a node besides its ACL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Contents {
    Size,
    Data,
}

pub(super) enum Found {
    Node(Node),
    Missing,
    Denied,
}

pub(super) struct Node {
    pub(super) stat: Stat,
    pub(super) acl: Vec<Acl>,
    /// Empty without [`Contents::Data`].
    pub(super) data: Vec<u8>,
    children: Vec<String>,
}

/// A walk over the tree.
pub(super) struct Walk {
    pending: Vec<String>,
    contents: Contents,
}

impl Session {
    /// A login is of the scheme `digest`. As in ZooKeeper, a wrong one only matches no ACL.
    pub(super) async fn open(endpoint: &Endpoint) -> Result<Session, Failure> {
        if endpoint.login.len() == 1 {
            return Err(
                Failure::new("a login needs a user and a password").next("zookeeper://USER:PASSWORD@HOST")
            );
        }
        let failed = |error| unreachable(endpoint, "zookeeper", &error);
        let stream = BufReader::new(timed(endpoint.connect()).await.map_err(failed)?);
        let mut session = Session { endpoint: endpoint.clone(), stream, pace: Pace::default() };
        let mut packet = Vec::new();
        let password = Some(Password::default());
        ConnectRequest { timeout_ms: TIMEOUT_MS, password, read_only: Some(true), ..Default::default() }
            .encode(&mut packet);
        let response = session.exchange(&packet, 1).await.map_err(failed)?;
        if !ConnectResponse::decode(&response[0]).is_ok_and(|response| response.timeout_ms > 0) {
            return Err(failed(unexpected()));
        }
        if !endpoint.login.is_empty() {
            let secret = Vec::from_iter(endpoint.login.iter().map(|part| &part.expose()[..])).join(&b':');
            session
                .send(AUTH_XID, &[Request::Auth { scheme: "digest".into(), secret: Some(&secret) }])
                .await?;
        }
        // A follower may lag.
        session.send(1, &[Request::Sync { path: "/".into() }]).await?;
        Ok(session)
    }

    /// Otherwise the session would stay until it expires.
    pub(super) async fn close(mut self) {
        self.send(1, &[Request::Write(Write::CloseSession)]).await.ok();
    }

    pub(super) async fn read(&mut self, paths: &[String], contents: Contents) -> Result<Vec<Found>, Failure> {
        let mut requests = Vec::new();
        for path in paths {
            requests.push(Read::GetChildren { path: path.into(), watch: false, with_stat: true });
            requests.push(Read::GetAcl { path: path.into() });
            requests.extend(
                (contents == Contents::Data).then(|| Read::GetData { path: path.into(), watch: false }),
            );
        }
        let packets = self.send(1, &Vec::from_iter(requests.into_iter().map(Request::Read))).await?;
        let width = if contents == Contents::Data { 3 } else { 2 };
        let found: Result<Vec<Found>, Malformed> = packets.chunks(width).map(decode).collect();
        found.map_err(|_| lost(&self.endpoint, &unexpected()))
    }

    /// Returns the replies, all of which are successes, or say that a node is missing or protected.
    async fn send(&mut self, xid: i32, requests: &[Request<'_>]) -> Result<Vec<Vec<u8>>, Failure> {
        let mut packets = Vec::new();
        requests.iter().for_each(|request| request.encode(xid, &mut packets));
        let mut pace = std::mem::take(&mut self.pace);
        let replies = pace.run(self.exchange(&packets, requests.len())).await;
        self.pace = pace;
        let replies = replies.map_err(|error| lost(&self.endpoint, &error))?;
        let expected = [ErrorCode::NoNode, ErrorCode::NoAuth, ErrorCode::NotReadOnly].map(|code| code as i32);
        let mut errors =
            replies.iter().filter_map(|packet| Reply::decode(packet).ok()).map(|reply| reply.error);
        match errors.find(|error| *error != 0 && !expected.contains(error)) {
            None => Ok(replies),
            Some(error) if error == ErrorCode::SaslRequired as i32 => Err(Failure::new(format_args!(
                "{} requires SASL, which this command does not speak",
                self.endpoint
            ))
            .next("start a ZooKeeper without that requirement from a copy of its data, and name that")),
            Some(error) => {
                Err(Failure::new(format_args!("{} refuses a read with error {error}", self.endpoint)))
            }
        }
    }

    async fn exchange(&mut self, packets: &[u8], count: usize) -> io::Result<Vec<Vec<u8>>> {
        timed(self.stream.write_all(packets)).await?;
        timed(self.stream.flush()).await?;
        let mut replies = Vec::new();
        for _ in 0..count {
            let (len, mut packet) = (u64::from(timed(self.stream.read_u32()).await?), Vec::new());
            if len > PACKET_BYTES_MAX {
                return Err(unexpected());
            }
            if timed((&mut self.stream).take(len).read_to_end(&mut packet)).await? as u64 != len {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            replies.push(packet);
        }
        Ok(replies)
    }
}

/// From the replies to the requests of [`Session::read`] for one path.
fn decode(packets: &[Vec<u8>]) -> Result<Found, Malformed> {
    let replies = packets.iter().map(|packet| Reply::decode(packet)).collect::<Result<Vec<_>, _>>()?;
    match replies.iter().map(|reply| reply.error).find(|error| *error != 0) {
        Some(error) if error == ErrorCode::NoNode as i32 => return Ok(Found::Missing),
        Some(_) => return Ok(Found::Denied),
        None => {}
    }
    let mut bodies: Vec<Decoder<'_>> = replies.into_iter().map(|reply| reply.body).collect();
    let children = bodies[0].vector(|input| Ok(input.string()?.into_owned()))?;
    let stat = Stat::decode(&mut bodies[0])?;
    let acl = Acl::decode_list(&mut bodies[1])?;
    let data = bodies.get_mut(2).map(Decoder::buffer).transpose()?.flatten().unwrap_or_default().to_vec();
    Ok(Found::Node(Node { stat, acl, data, children }))
}

impl Walk {
    pub(super) fn new(contents: Contents) -> Walk {
        Walk { pending: vec!["/".to_owned()], contents }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.pending.is_empty()
    }

    /// The next nodes, with their paths.
    pub(super) async fn next(&mut self, session: &mut Session) -> Result<Vec<(String, Found)>, Failure> {
        let paths = self.pending.split_off(self.pending.len().saturating_sub(BATCH_NODES));
        let found = session.read(&paths, self.contents).await?;
        for (path, found) in paths.iter().zip(&found) {
            if let Found::Node(node) = found {
                let parent = path.trim_end_matches('/');
                self.pending.extend(node.children.iter().map(|child| format!("{parent}/{child}")));
            }
        }
        Ok(paths.into_iter().zip(found).collect())
    }
}

/// The answer to a four-letter word, or why there is none.
pub(super) async fn word(endpoint: &Endpoint, word: &str) -> Result<String, String> {
    let mut answer = Vec::new();
    let exchange = async {
        let mut stream = endpoint.connect().await?;
        stream.write_all(word.as_bytes()).await?;
        stream.flush().await?;
        stream.take(WORD_BYTES_MAX).read_to_end(&mut answer).await
    };
    // The server may close the connection abruptly once it has answered.
    timed(exchange).await.ok();
    match String::from_utf8_lossy(&answer) {
        text if text.is_empty() => Err(format!("`{word}` gets no answer")),
        text if text.contains("not in the whitelist") => {
            Err(format!("`{word}` is not in 4lw.commands.whitelist"))
        }
        text => Ok(text.into_owned()),
    }
}
