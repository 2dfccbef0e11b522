//! Compares a Redis with a keyspace, by the rules of `import --follow`.
//!
//! The source is read with `SCAN` and `DUMP`, so it does not fork, and may be a replica or a hosted service. The keyspace is read as an
//! RDB file.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use api_types::rdb::{Contents, PATH};
use bytes::Bytes;
use client::Client;
use client::api::ApiFailure;
use futures_util::future::{LocalBoxFuture, try_join};
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use migrate::{Endpoint, SlotOwner};
use redis_machine::{RdbFile, RdbKey, slot_of};
use redis_store::unix_ms;
use report::failure::Failure;

use super::connection::Reply;
use super::node::{BATCH_KEYS, Databases, Node, Scan};
use crate::compare::{self, Item, ONLY_IN_ALTHING, ONLY_IN_SOURCE, Pass, Suspect, digest};
use crate::print::counted;
use crate::rehearsal::Rehearsal;

/// Covers an election.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Lifetimes are read at different moments, and an import allows the clocks to differ by a second.
const LIFETIME_TOLERANCE_MS: u64 = 2_000;

const RDB_HEADER: &[u8] = b"REDIS0011";
const RDB_LENGTH_32: u8 = 0x80;
const RDB_EXPIRY_MS: u8 = 0xfc;
const RDB_DATABASE: u8 = 0xfe;
/// The end marker, and the checksum that stands for none.
const RDB_END: [u8; 9] = [0xff, 0, 0, 0, 0, 0, 0, 0, 0];
const RDB_STRING: u8 = 0;
/// Valkey's, and Redis' two.
const RDB_EXPIRING_HASHES: [u8; 3] = [22, 24, 25];
const RDB_STREAMS: [u8; 3] = [15, 19, 21];
/// A payload of `DUMP` ends with a version and a checksum.
const PAYLOAD_TRAILER_BYTES: usize = 10;

pub(crate) struct Sides {
    primaries: Vec<SlotOwner>,
    is_cluster: bool,
    /// Why the source, a replica, may lack writes from before the comparison.
    lag: Option<std::io::Error>,
    ours: Client,
    path: String,
    /// How far the cluster's clock is ahead of this machine's.
    clock_offset_ms: i64,
}

/// What was read of the source.
#[derive(Default)]
struct Dumps {
    files: Vec<RdbFile>,
    /// The keys and databases that are in no file, because they cannot be read or a keyspace cannot hold them.
    others: BTreeMap<Item, Suspect>,
    /// Their code, or why they cannot be listed. `None` if they were not asked for.
    libraries: Option<Result<BTreeSet<Bytes>, String>>,
}

impl Sides {
    pub(crate) async fn open(endpoint: &Endpoint, client: &Client) -> Result<Sides, Failure> {
        let mut seed = Node::open(endpoint).await?;
        let listed = seed.primaries().await?;
        let is_cluster = listed.is_some();
        let primaries = listed.unwrap_or_else(|| vec![SlotOwner::alone(endpoint)]);
        let name = client.keyspace().unwrap_or(redis_store::MODEL);
        if let Some((cluster_id, port)) = althing_port(&seed) {
            compare::itself::check(client, name, cluster_id, port).await?;
        }
        // A connection that names a keyspace speaks etcd's API to it.
        let (ours, path) =
            (client.in_keyspace(keyspaces::DEFAULT).with_timeout(TIMEOUT), format!("{PATH}{name}"));
        let contents: Contents = ours.api_get(&path).await.map_err(|failure| match failure {
            ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. } => {
                Failure::new(format_args!("there is no Redis keyspace {name:?}"))
                    .next("name one with --keyspace")
            }
            failure => failure.into(),
        })?;
        let clock_offset_ms = contents.time_ms - unix_ms();
        let lag = match seed.field("master_link_status") {
            Some(_) if !is_cluster => migrate::await_redis_replica(endpoint).await.err(),
            _ => None,
        };
        Ok(Sides { primaries, is_cluster, lag, ours, path, clock_offset_ms })
    }

    fn now_ms(&self) -> i64 {
        unix_ms() + self.clock_offset_ms
    }

    async fn export(&self) -> Result<Bytes, Failure> {
        let response = self.ours.api_stream(Method::GET, &format!("{}/rdb", self.path), Bytes::new()).await?;
        let (mut body, mut file) = (response.into_body(), Vec::new());
        let broke_off =
            |why: &dyn std::fmt::Display| Failure::new(format_args!("cannot read the keyspace: {why}"));
        while let Some(frame) =
            tokio::time::timeout(TIMEOUT, body.frame()).await.map_err(|it| broke_off(&it))?
        {
            file.extend_from_slice(&frame.map_err(|it| broke_off(&it))?.into_data().unwrap_or_default());
        }
        Ok(file.into())
    }

    async fn dump(&self, nodes: &mut [Node], only: Option<&[Item]>) -> Result<Dumps, Failure> {
        let mut dumps = Dumps::default();
        if let Some(error) = &self.lag {
            dumps
                .others
                .insert(Item::Primary, Suspect::Unreadable(format!("the source's data may be old: {error}")));
        }
        for (node, primary) in nodes.iter_mut().zip(&self.primaries) {
            if node.field("master_link_status").is_some_and(|status| status != "up") {
                let why = "the source is a replica whose link is down, so its data may be old";
                dumps.others.insert(Item::Primary, Suspect::Unreadable(why.to_owned()));
            }
            let Some(items) = only else {
                self.dump_all(node, &mut dumps).await?;
                continue;
            };
            if items.contains(&Item::Databases) {
                self.databases(node, &mut dumps).await?;
            }
            let mut databases: BTreeMap<u32, Vec<Vec<u8>>> = BTreeMap::new();
            for item in items {
                if let Item::Key { db, name } = item
                    && primary.slots.iter().any(|slots| slots.contains(&slot_of(name)))
                {
                    databases.entry(*db).or_default().push(name.clone());
                }
            }
            for (db, names) in databases {
                select(node, db).await?;
                for batch in names.chunks(BATCH_KEYS) {
                    self.dump_keys(node, db, batch, &mut dumps).await?;
                }
            }
        }
        if let Some(node) =
            nodes.first_mut().filter(|_| only.is_none_or(|items| items.contains(&Item::Functions)))
        {
            let libraries = node.libraries().await?;
            dumps.libraries = Some(libraries.map(|it| it.into_values().map(Bytes::from).collect()));
        }
        Ok(dumps)
    }

    /// The databases to read. If the node may have others, that is noted.
    async fn databases(&self, node: &mut Node, dumps: &mut Dumps) -> Result<Vec<u32>, Failure> {
        let Databases { sizes, hidden } = node.databases().await?;
        dumps.others.extend(hidden.map(|why| (Item::Databases, Suspect::Unreadable(why))));
        Ok(sizes.into_keys().collect())
    }

    async fn dump_all(&self, node: &mut Node, dumps: &mut Dumps) -> Result<(), Failure> {
        for db in self.databases(node, dumps).await? {
            select(node, db).await?;
            let (mut scan, mut seen) = (Scan::default(), HashSet::new());
            while !scan.is_complete() {
                let mut names = scan.next(&mut node.connection).await?;
                names.retain(|name| seen.insert(name.clone()));
                self.dump_keys(node, db, &names, dumps).await?;
            }
        }
        Ok(())
    }

    async fn dump_keys(
        &self,
        node: &mut Node,
        db: u32,
        names: &[Vec<u8>],
        dumps: &mut Dumps,
    ) -> Result<(), Failure> {
        let commands = names.iter().flat_map(|name| [vec![&b"PTTL"[..], name], vec![&b"DUMP"[..], name]]);
        let (replies, now_ms) = (node.connection.pipeline(&Vec::from_iter(commands)).await?, self.now_ms());
        let mut records = Vec::new();
        for (name, [lifetime, payload]) in names.iter().zip(replies.as_chunks().0) {
            if let Some(why) = payload.refusal("DUMP").or_else(|| lifetime.refusal("PTTL")) {
                dumps.others.insert(Item::Key { db, name: name.clone() }, Suspect::Unreadable(why));
            } else if let Reply::Text(payload) = payload {
                let expires_ms = lifetime.count().map(|ms| now_ms.saturating_add_unsigned(ms));
                records.push((name, record(name, expires_ms, payload)));
            }
        }
        if let Some(file) =
            parse(db, &records.iter().flat_map(|(_, record)| record).copied().collect::<Vec<_>>())
        {
            dumps.files.push(file);
            return Ok(());
        }
        for (name, record) in records {
            match parse(db, &record) {
                Some(file) => dumps.files.push(file),
                None => {
                    let suspect = Suspect::Differs { what: "a keyspace cannot hold it", state: 0 };
                    dumps.others.insert(Item::Key { db, name: name.clone() }, suspect);
                }
            }
        }
        Ok(())
    }
}

impl compare::Sides for Sides {
    fn noun(&self) -> &'static str {
        "key"
    }

    fn compare<'a>(&'a mut self, only: Option<&'a [Item]>) -> LocalBoxFuture<'a, Result<Pass, Failure>> {
        Box::pin(async move {
            // Connecting first brings the two reads closer together.
            let mut nodes = Vec::new();
            for primary in &self.primaries {
                let mut node = Node::open(&primary.endpoint).await?;
                // Only the two nodes of a move show it.
                if self.is_cluster && node.primaries().await?.iter().flatten().any(|it| it.is_moving_slots) {
                    return Err(
                        Failure::new("the source's slots are being moved").next("compare when that is done")
                    );
                }
                nodes.push(node);
            }
            let (export, dumps) = try_join(self.export(), self.dump(&mut nodes, only)).await?;
            let ours = RdbFile::parse(export).map_err(Failure::new)?;
            let names: Option<BTreeSet<&[u8]>> =
                only.map(|items| items.iter().filter_map(Item::name).collect());
            let is_skipped = |name: &[u8]| names.as_ref().is_some_and(|names| !names.contains(name));
            Ok(judge(dumps, &ours, self.now_ms(), &is_skipped))
        })
    }
}

/// If the server is a member of Althing: its cluster's id, with which its `run_id` begins, and the port that it advertises.
fn althing_port(node: &Node) -> Option<(u64, u16)> {
    node.field("althing_version")?;
    let cluster_id = u64::from_str_radix(node.field("run_id")?.get(..24)?, 16).ok()?;
    Some((cluster_id, node.field("tcp_port")?.parse().ok()?))
}

async fn select(node: &mut Node, db: u32) -> Result<(), Failure> {
    match node.select(db).await? {
        Some(why) => Err(Failure::new(format_args!("cannot read database {db} of the source: {why}"))),
        None => Ok(()),
    }
}

/// A key as an RDB file has it.
fn record(name: &[u8], expires_ms: Option<i64>, payload: &[u8]) -> Vec<u8> {
    let body = &payload[..payload.len().saturating_sub(PAYLOAD_TRAILER_BYTES)];
    let (kind, value) = body.split_at(body.len().min(1));
    let expiry = expires_ms.map(|ms| [&[RDB_EXPIRY_MS][..], &ms.to_le_bytes()].concat()).unwrap_or_default();
    [&expiry[..], kind, &[RDB_LENGTH_32], &(name.len() as u32).to_be_bytes(), name, value].concat()
}

fn parse(db: u32, records: &[u8]) -> Option<RdbFile> {
    let file = [RDB_HEADER, &[RDB_DATABASE, RDB_LENGTH_32], &db.to_be_bytes(), records, &RDB_END].concat();
    RdbFile::parse(file.into()).ok()
}

/// A key, and the file that has it.
type Stored<'a> = (&'a RdbFile, &'a RdbKey);

fn judge(dumps: Dumps, ours: &RdbFile, now_ms: i64, is_skipped: &dyn Fn(&[u8]) -> bool) -> Pass {
    let empty = RdbFile::default();
    // Keys that only the keyspace has are found while the last file is compared, so there must be one.
    let files: Vec<&RdbFile> = dumps.files.iter().chain([&empty]).collect();
    let mut pairs: BTreeMap<(u8, &[u8]), [Option<Stored<'_>>; 2]> = BTreeMap::new();
    for (side, file) in files.iter().map(|file| (0, *file)).chain([(1, ours)]) {
        for key in file.keys.iter().filter(|key| !is_skipped(&key.name)) {
            pairs.entry((key.db, &key.name)).or_default()[side] = Some((file, key));
        }
    }
    let results = ours.compare(&files, now_ms, is_skipped);
    let mut found: BTreeMap<(u8, &[u8]), &'static str> = BTreeMap::new();
    for result in &results {
        found.extend(result.differences.iter().map(|it| ((it.db, &it.key[..]), it.what)));
        for key in &result.stale {
            if let [Some(theirs), Some(ours)] = pairs[&(key.db, &key.name[..])]
                && counts_differ(&payload(theirs), &payload(ours))
            {
                found.insert((key.db, &key.name), "its HyperLogLog counts differently");
            }
        }
    }
    let (mut pass, mut unlike_streams) = (Pass::default(), Vec::new());
    for (&(db, name), &pair) in &pairs {
        let item = Item::Key { db: db.into(), name: name.to_vec() };
        let what = match (pair, found.get(&(db, name))) {
            _ if dumps.others.contains_key(&item) => continue,
            // It has expired.
            ([None, _] | [_, None], None) => continue,
            ([None, _], Some(_)) => Some(ONLY_IN_ALTHING),
            ([_, None], Some(_)) => Some(ONLY_IN_SOURCE),
            ([Some(theirs), Some(ours)], Some(_)) if have_same_fields(&payload(theirs), &payload(ours)) => {
                Some("the expiry time of a field differs")
            }
            (_, Some(what)) => Some(*what),
            ([Some((_, theirs)), Some((_, ours))], None) => {
                lifetimes_differ(theirs.expires_ms, ours.expires_ms).then_some("its lifetime differs")
            }
        };
        if let Some(what) = what {
            // The source's expiry time is computed anew at each reading, so only the keyspace's shows a change.
            let state = digest((pair.map(|it| it.map(payload)), pair[1].map(|(_, key)| key.expires_ms)));
            pass.suspects.insert(item, Suspect::Differs { what, state });
        } else {
            if let [Some(theirs), Some(ours)] = pair
                && stream_counts_differ(theirs, ours)
            {
                unlike_streams.push(item.clone());
            }
            pass.equal.insert(item);
        }
    }
    pass.suspects.extend(dumps.others);
    pass.left_out.push(
        "the delivery counts and times of pending entries, idle times, scripts, settings and users"
            .to_owned(),
    );
    let count = counted(unlike_streams.len() as u64, "stream");
    let unlike = unlike_streams.first().map(|first| format!(": they differ in {count}, first in {first}"));
    pass.left_out.push(format!(
        "idle consumers, entries-read and entries-added of streams{}",
        unlike.unwrap_or_default()
    ));
    judge_libraries(dumps.libraries, ours, &mut pass);
    pass
}

fn judge_libraries(theirs: Option<Result<BTreeSet<Bytes>, String>>, ours: &RdbFile, pass: &mut Pass) {
    let ours: BTreeSet<Bytes> = ours.libraries.iter().cloned().collect();
    match theirs {
        Some(Ok(theirs)) if theirs != ours => {
            let suspect = Suspect::Differs { what: "their code differs", state: digest((theirs, ours)) };
            pass.suspects.insert(Item::Functions, suspect);
        }
        Some(Err(why)) if ours.is_empty() => pass.left_out.push(format!("function libraries: {why}")),
        Some(Err(why)) => drop(pass.suspects.insert(Item::Functions, Suspect::Unreadable(why))),
        Some(Ok(_)) | None => {}
    }
}

fn payload((file, key): Stored<'_>) -> Bytes {
    file.parts(key, usize::MAX).next().map(|part| part.bytes).unwrap_or_default()
}

fn lifetimes_differ(theirs: Option<i64>, ours: Option<i64>) -> bool {
    match (theirs, ours) {
        (Some(theirs), Some(ours)) => theirs.abs_diff(ours) > LIFETIME_TOLERANCE_MS,
        _ => theirs != ours,
    }
}

/// Whether these are hashes with expiring fields that have the same fields and values.
fn have_same_fields(theirs: &[u8], ours: &[u8]) -> bool {
    let fields = |payload: &[u8]| {
        let mut rehearsal = Rehearsal::new();
        rehearsal
            .run(&[b"restore", b"a", b"0", payload])
            .and_then(|_| rehearsal.run(&[b"hgetall", b"a"]))
            .ok()
    };
    [theirs, ours]
        .iter()
        .any(|payload| payload.first().is_some_and(|kind| RDB_EXPIRING_HASHES.contains(kind)))
        && fields(theirs).is_some_and(|theirs| Some(theirs) == fields(ours))
}

/// Whether two streams differ in their numbers of consumers, or of entries that were read or added. Redis' own replicas can differ in these.
fn stream_counts_differ(theirs: Stored<'_>, ours: Stored<'_>) -> bool {
    let counts = |payload: &[u8]| {
        let mut rehearsal = Rehearsal::new();
        rehearsal.run(&[b"restore", b"a", b"0", payload]).ok()?;
        let stream = String::from_utf8_lossy(&rehearsal.run(&[b"xinfo", b"stream", b"a"]).ok()?).into_owned();
        let added = stream.lines().skip_while(|line| !line.ends_with("entries-added")).nth(1)?.to_owned();
        Some((added, rehearsal.run(&[b"xinfo", b"groups", b"a"]).ok()?))
    };
    let ours = payload(ours);
    ours.first().is_some_and(|kind| RDB_STREAMS.contains(kind)) && counts(&payload(theirs)) != counts(&ours)
}

/// Equal HyperLogLogs can have different bytes. They have the same count, which their union has too.
fn counts_differ(theirs: &[u8], ours: &[u8]) -> bool {
    if theirs.first() != Some(&RDB_STRING) {
        return false;
    }
    let mut rehearsal = Rehearsal::new();
    let mut counts = || {
        rehearsal.run(&[b"restore", b"a", b"0", theirs])?;
        rehearsal.run(&[b"restore", b"b", b"0", ours])?;
        // With two keys, no cached count is used.
        let pairs = [[b"a", b"a"], [b"b", b"b"], [b"a", b"b"]];
        pairs
            .iter()
            .map(|[left, right]| rehearsal.run(&[b"pfcount", *left, *right]))
            .collect::<Result<BTreeSet<_>, _>>()
    };
    !counts().is_ok_and(|counts: BTreeSet<Vec<u8>>| counts.len() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_compared_by_value_and_lifetime() {
        let theirs = file(&[
            ("same", "set same 1", Some(9_000)),
            ("value", "rpush value 1", None),
            ("lifetime", "set lifetime 1", Some(9_000)),
            ("count", "pfadd count a", None),
            ("theirs", "set theirs 1", None),
            ("expired", "set expired 1", Some(1)),
        ]);
        let ours = file(&[
            ("same", "set same 1", Some(9_900)),
            ("value", "rpush value 2", None),
            ("lifetime", "set lifetime 1", None),
            ("count", "pfadd count b", None),
            ("ours", "set ours 1", None),
        ]);
        let pass = judge(Dumps { files: vec![theirs], ..Dumps::default() }, &ours, 1_000, &|_| false);
        let names = Vec::from_iter(pass.suspects.keys().map(Item::to_string)).join(" ");
        assert_eq!((pass.equal.len(), &*names), (1, r#""count" "lifetime" "ours" "theirs" "value""#));
        assert_eq!(judge(Dumps::default(), &ours, 1_000, &|_| false).suspects.len(), 5);
    }

    fn file(keys: &[(&str, &str, Option<i64>)]) -> RdbFile {
        let (mut rehearsal, mut records) = (Rehearsal::new(), Vec::new());
        for (name, command, expires_ms) in keys {
            rehearsal.run(&Vec::from_iter(command.split(' ').map(str::as_bytes))).unwrap();
            let reply = rehearsal.run(&[b"dump", name.as_bytes()]).unwrap();
            let start = reply.iter().position(|byte| *byte == b'\n').unwrap() + 1;
            records.extend(record(name.as_bytes(), *expires_ms, &reply[start..reply.len() - 2]));
        }
        parse(0, &records).unwrap()
    }
}
