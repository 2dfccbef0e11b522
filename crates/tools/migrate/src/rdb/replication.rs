//! A replica's side of Redis' replication: finds the primaries, and turns their streams into changes.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use redis_machine::args::{Keyword, is};
use redis_machine::follow::{Change, Position};
use redis_machine::parse_i64;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use types::ColdSort;

use super::lifetimes::with_expiry_time;
use super::source::{Connection, Server};

const ACK_INTERVAL: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 64 << 10;

/// Redis' own `repl-timeout`. A primary pings every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A former replica that takes longer to answer counts as down.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// A longer command does not fit into a request together with a batch of others.
const COMMAND_BYTES_MAX: usize = redis_machine::limits::COMMAND_BYTES_MAX - (2 << 20);

/// A server with a part of the data, or all of it.
#[derive(Clone, Debug)]
pub(super) struct Primary {
    pub(super) server: Server,
    /// Its ranges of slots; empty outside a Redis Cluster.
    pub(super) slots: String,
    /// How far its clock is ahead of this machine's.
    pub(super) clock_offset_ms: i64,
    /// The replicas that it has been seen to have, any of which a failover may promote.
    pub(super) replicas: BTreeSet<(String, u16)>,
}

/// What a server's `INFO` says at one instant.
#[derive(Default)]
pub(super) struct Status {
    pub(super) version: Vec<u64>,
    /// The id of its stream.
    pub(super) stream: Option<String>,
    /// The end of its stream.
    pub(super) offset: u64,
    /// The most commands that it can have replicated for expiry and eviction.
    pub(super) own_deletions: u64,
    pub(super) is_replica: bool,
    /// Whether it is a replica without a link to its primary.
    pub(super) is_cut_off: bool,
    /// The hosts and ports of its replicas.
    pub(super) replicas: BTreeSet<(String, u16)>,
}

/// A stretch of a stream: its changes, and where it ends.
pub(super) type Stretch = (Position, Vec<Change>);

/// A connection on which a primary sends its writes.
pub(super) struct Replication {
    connection: Connection,
    pub(super) position: Position,
    /// The server does not have the position that was asked for, and sends a snapshot first.
    pub(super) needs_snapshot: bool,
    clock_offset_ms: i64,
}

fn unexpected() -> io::Error {
    io::Error::other("it does not answer like Redis")
}

/// What the source does cannot be followed, so trying again is of no use.
fn unsupported(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, what)
}

/// A new snapshot holds the effect of such a command.
fn too_large() -> io::Error {
    io::Error::new(
        io::ErrorKind::FileTooLarge,
        format!("the source ran a command of more than {} MiB", COMMAND_BYTES_MAX >> 20),
    )
}

/// The server itself, or the primaries of its cluster, in the order of their `slots`.
pub(super) async fn primaries(seed: &Server) -> io::Result<Vec<Primary>> {
    let mut connection = seed.connect().await?;
    if !connection.is_cluster().await? {
        return Ok(vec![Primary {
            server: seed.clone(),
            slots: String::new(),
            clock_offset_ms: connection.clock_offset_ms().await?,
            replicas: BTreeSet::new(),
        }]);
    }
    let mut found = Vec::new();
    for line in connection.text(&[b"CLUSTER", b"NODES"]).await?.lines() {
        let words: Vec<_> = line.split_ascii_whitespace().collect();
        let [_, address, flags, _, _, _, _, _, slots @ ..] = &words[..] else { return Err(unexpected()) };
        if slots.iter().any(|range| range.starts_with('[')) {
            return Err(unsupported("its slots are being moved"));
        }
        if slots.is_empty() {
            continue;
        }
        let mut server = seed.clone();
        if !flags.contains("myself") {
            let (host, port) =
                address.split('@').next().and_then(|it| it.rsplit_once(':')).ok_or_else(unexpected)?;
            (server.0.host, server.0.port) = (host.to_owned(), port.parse().map_err(|_| unexpected())?);
        }
        let clock_offset_ms = server.connect().await?.clock_offset_ms().await?;
        found.push(Primary { server, slots: slots.join(" "), clock_offset_ms, replicas: BTreeSet::new() });
    }
    if found.is_empty() {
        return Err(unsupported("no node of its cluster has slots"));
    }
    found.cold_sort_by(|left, right| left.slots.cmp(&right.slots));
    Ok(found)
}

/// The time by this machine's clock, in Unix milliseconds.
pub(super) fn local_ms() -> i64 {
    timing::unix_now().as_millis() as i64
}

/// How far a clock that showed `time_ms` between the local times `asked_ms` and now must be ahead of this machine's.
pub(super) fn clock_offset_ms(time_ms: i64, asked_ms: i64) -> i64 {
    time_ms - time_ms.max(asked_ms).min(local_ms())
}

impl Status {
    fn parse(info: &str) -> Option<Status> {
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let count = |name: &str| field(name).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
        let replica = |line: &str| {
            let (host, rest) = line.strip_prefix("slave")?.split_once(":ip=")?.1.split_once(",port=")?;
            // Tools such as this one have no port.
            let port = rest.split(',').next()?.parse::<u16>().ok().filter(|port| *port > 0)?;
            Some((host.to_owned(), port))
        };
        // Redis and Valkey name the counter differently. A hash's last field may take a second command, for the key.
        let of_fields = 2 * (count("expired_subkeys") + count("expired_fields"));
        Some(Status {
            version: field("redis_version")
                .unwrap_or_default()
                .split('.')
                .map_while(|it| it.parse().ok())
                .collect(),
            // A keyspace with several shards has an id for each follower, and shows zeros.
            stream: field("master_replid").filter(|id| id.contains(|digit| digit != '0')).map(str::to_owned),
            offset: field("master_repl_offset")?.parse().ok()?,
            own_deletions: count("expired_keys") + count("evicted_keys") + of_fields,
            is_replica: field("role") == Some("slave"),
            is_cut_off: field("master_link_status") == Some("down"),
            replicas: info.lines().filter_map(replica).collect(),
        })
    }
}

impl Connection {
    pub(super) async fn status(&mut self) -> io::Result<Status> {
        Status::parse(&self.text(&[b"INFO"]).await?).ok_or_else(unexpected)
    }

    async fn clock_offset_ms(&mut self) -> io::Result<i64> {
        let (asked_ms, info) = (local_ms(), self.text(&[b"INFO", b"server"]).await?);
        let micros =
            info.lines().find_map(|line| line.strip_prefix("server_time_usec:")?.parse::<i64>().ok());
        Ok(micros.map_or(0, |micros| clock_offset_ms(micros / 1000, asked_ms)))
    }
}

impl Primary {
    pub(super) async fn status(&self) -> io::Result<Status> {
        self.server.connect().await?.status().await
    }

    /// Fails if clients may be writing to another server. Sentinel tells the old primary of a failover only seconds later, so
    /// this asks the replicas that have left.
    pub(super) async fn check_not_replaced(&self, now: &Status) -> io::Result<()> {
        if now.is_cut_off {
            return Err(unsupported("it is a replica that has lost its primary"));
        }
        for address in self.replicas.difference(&now.replicas) {
            let mut replica = self.clone();
            (replica.server.0.host, replica.server.0.port) = address.clone();
            if let Ok(Ok(Status { is_replica: false, .. })) =
                tokio::time::timeout(PROBE_TIMEOUT, replica.status()).await
            {
                return Err(unsupported(&format!("its replica {} has become a primary", replica.server.0)));
            }
        }
        Ok(())
    }

    pub(super) async fn replicate(&self, after: Option<&Position>) -> io::Result<Replication> {
        let mut connection = self.server.connect().await?;
        connection.call(&[b"REPLCONF", b"capa", b"psync2"]).await?;
        // Valkey sends expiring fields only to a replica of this version. Redis does not know the option.
        connection.call(&[b"REPLCONF", b"version", b"9.0.0"]).await.ok();
        let (stream, next) =
            after.map_or(("?", "-1".to_owned()), |it| (&it.stream, (it.offset + 1).to_string()));
        let reply = connection.call(&[b"PSYNC", stream.as_bytes(), next.as_bytes()]).await?;
        let (stream, offset, db, needs_snapshot) = match (&reply.split(' ').collect::<Vec<_>>()[..], after) {
            (["+FULLRESYNC", stream, offset], _) => {
                (*stream, offset.parse().map_err(|_| unexpected())?, 0, true)
            }
            (["+CONTINUE", stream], Some(after)) => (*stream, after.offset, after.db, false),
            _ => return Err(unexpected()),
        };
        let position = Position { source: self.slots.clone(), stream: stream.to_owned(), offset, db };
        Ok(Replication { connection, position, needs_snapshot, clock_offset_ms: self.clock_offset_ms })
    }
}

impl Replication {
    pub(super) async fn snapshot(&mut self) -> io::Result<Vec<u8>> {
        let header = self.connection.read_line(b"PSYNC").await?;
        self.connection.read_bulk(&header).await
    }

    /// Passes the stream on until it fails, and returns why.
    pub(super) async fn forward(mut self, stretches: mpsc::Sender<Stretch>) -> io::Result<()> {
        let (mut input, mut heard, mut acks) =
            (Vec::new(), Instant::now(), tokio::time::interval(ACK_INTERVAL));
        // Never a later offset, so that the source's WAIT and FAILOVER do not count on this process.
        let acknowledged = self.position.offset.to_string();
        let mut pending = None;
        while pending.is_some() || heard.elapsed() < SILENCE_MAX {
            input.reserve(READ_BYTES);
            let mut limited = (&mut self.connection.0).take(READ_BYTES as u64);
            tokio::select! {
                _ = acks.tick() => self.connection.send(&[b"REPLCONF", b"ACK", acknowledged.as_bytes()]).await?,
                permit = stretches.reserve(), if pending.is_some() => {
                    permit.map_err(io::Error::other)?.send((self.position.clone(), pending.take().unwrap_or_default()));
                    heard = Instant::now();
                }
                count = limited.read_buf(&mut input), if pending.is_none() => {
                    if count? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    pending = Some(take_changes(&mut input, &mut self.position, local_ms() + self.clock_offset_ms)?);
                }
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

/// Removes the complete commands from `input`, moves `position` past them, and returns those that change data.
fn take_changes(input: &mut Vec<u8>, position: &mut Position, now_ms: i64) -> io::Result<Vec<Change>> {
    let (mut changes, mut start, is_cluster) = (Vec::new(), 0, !position.source.is_empty());
    while let Some((mut args, len)) = parse_command(&input[start..]) {
        if len > COMMAND_BYTES_MAX {
            return Err(too_large());
        }
        start += len;
        position.offset += len as u64;
        match Keyword::new(args.first().ok_or_else(unexpected)?).as_str() {
            "ping" | "replconf" | "multi" | "exec" | "publish" | "spublish" | "pfcount" | "script" => {}
            "select" => {
                position.db = args.get(1).and_then(|db| u8::try_from(parse_i64(db)?).ok()).unwrap_or(u8::MAX)
            }
            "flushall" | "flushdb" | "restore-asking" if is_cluster => {
                return Err(unsupported("a node was flushed, or slots were moved"));
            }
            // Every primary has the same functions.
            "function" if is_cluster && !position.source.starts_with('0') => {}
            name => {
                // A primary makes an approximate trim exact, and may leave in its LIMIT, which only an approximate one takes.
                let is_limited = |it: &[&[u8]]| {
                    (is(it[0], "maxlen") || is(it[0], "minid")) && it[1] == b"=" && is(it[3], "limit")
                };
                if matches!(name, "xadd" | "xtrim")
                    && let Some(at) = args.windows(5).take(5).position(is_limited)
                {
                    args.drain(at + 3..at + 5);
                }
                let command = with_expiry_time(&args, now_ms);
                changes.push(Change { offset: position.offset, db: position.db, command });
            }
        }
    }
    input.drain(..start);
    if input.len() > COMMAND_BYTES_MAX {
        return Err(too_large());
    }
    Ok(changes)
}

/// An array of bulk strings and its length, once it is complete.
fn parse_command(input: &[u8]) -> Option<(Vec<&[u8]>, usize)> {
    fn header(rest: &mut &[u8]) -> Option<usize> {
        let end = rest.iter().position(|byte| *byte == b'\r')?;
        usize::try_from(parse_i64(rest.split_off(..end + 2)?.get(1..end)?)?).ok()
    }
    let (mut rest, mut args) = (input, Vec::new());
    for _ in 0..header(&mut rest)? {
        let len = header(&mut rest)?;
        args.push(&rest.split_off(..len + 2)?[..len]);
    }
    Some((args, input.len() - rest.len()))
}
