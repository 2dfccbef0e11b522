//! Proves that a server holds no write that only it has. Following a keyspace replaces all its data.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;

use backup_files::file::{replace, unwritable};
use redis_machine::excerpt;
use redis_machine::follow::Position;
use report::failure::Failure;

use super::comparison::differences;
use super::keyspace::{DUMP_BATCH, Keyspace};
use super::remote::Remote;
use crate::rdb::dump::Dump;
use crate::rdb::feed::Feed;
use crate::rdb::fence;
use crate::rdb::info::Status;
use crate::rdb::primary::local_ms;
use crate::rdb::replication::Replication;
use crate::rdb::writers::{LateWrites, find_suspects};

/// A place in the server's stream up to which nothing would be lost.
pub(super) struct Proof {
    position: Position,
    /// The server's count of expiries and evictions there, or an earlier one.
    own_deletions: u64,
}

impl Proof {
    /// The server's stream has no write after the import, or the import has fenced it, or the keyspace has all its data.
    pub(super) async fn find(server: &mut Remote, keyspace: &Keyspace) -> Result<Proof, Failure> {
        let imported = keyspace.record.imported.iter().find(|position| position.source.is_empty());
        let is_fenced =
            fence::is_raised(&mut server.connection).await.map_err(|error| server.failure(error))?;
        let own_deletions = status(server).await?.own_deletions;
        let mut stream = server.replicate(imported).await?;
        if !stream.needs_snapshot {
            let (proof, late) = read_to_end(server, stream, 0).await?;
            if !is_fenced {
                check_deletions(server, keyspace, &late).await?;
            }
            return Ok(proof);
        }
        let position = stream.position.clone();
        if !(is_fenced && imported.is_some()) {
            let bytes = stream.snapshot().await.map_err(|error| server.failure(error))?;
            drop(stream);
            check_contained(server, keyspace, &Dump::parse(bytes, "the server's data")?).await?;
        }
        Ok(Proof { position, own_deletions })
    }

    /// The server's data is in a new file.
    pub(super) async fn by_saving(server: &mut Remote, path: &Path) -> Result<Proof, Failure> {
        if path.exists() {
            return Err(
                Failure::new(format_args!("{} exists already", path.display())).next("name a new file")
            );
        }
        let own_deletions = status(server).await?.own_deletions;
        let mut stream = server.replicate(None).await?;
        let bytes = stream.snapshot().await.map_err(|error| server.failure(error))?;
        let position = stream.position.clone();
        drop(stream);
        replace(path, async |file| file.write_all(&bytes).map_err(|error| unwritable(path, &error))).await?;
        eprintln!("saved the data of {} in {}", server.endpoint, path.display());
        Ok(Proof { position, own_deletions })
    }

    /// Fails if a client has written since. The server must be paused.
    pub(super) async fn confirm(&self, server: &mut Remote) -> Result<(), Failure> {
        let stream = server.replicate(Some(&self.position)).await?;
        if stream.needs_snapshot {
            return Err(refusal(server, "it has restarted, or changed more than its backlog holds"));
        }
        read_to_end(server, stream, self.own_deletions).await.map(drop)
    }
}

async fn status(server: &mut Remote) -> Result<Status, Failure> {
    server.connection.status().await.map_err(|error| server.failure(error))
}

/// Fails at a client's write.
async fn read_to_end(
    server: &mut Remote,
    stream: Replication,
    own_deletions: u64,
) -> Result<(Proof, LateWrites), Failure> {
    let (end, mut feed) = (status(server).await?, Feed::start(stream));
    if end.is_replica {
        return Err(Failure::new(format_args!("{} has just become a replica", server.endpoint)));
    }
    feed.late_writes =
        Some(LateWrites::after(Status { offset: feed.offset, own_deletions, ..Status::default() }));
    feed.skip_to(end.offset).await.map_err(|error| server.failure(error))?;
    let late = feed.late_writes.expect("it was set above");
    if let Some(writes) = late.describe(&end) {
        let suspects = find_suspects(&mut server.connection, late.started).await;
        return Err(refusal(server, &format!("it took {writes}; {suspects}")));
    }
    Ok((Proof { position: feed.position, own_deletions: end.own_deletions }, late))
}

/// The server's counters at the end of the import are not known. But expiry does not explain a deleted key that has no lifetime.
async fn check_deletions(server: &Remote, keyspace: &Keyspace, late: &LateWrites) -> Result<(), Failure> {
    for keys in late.deleted_keys.chunks(DUMP_BATCH) {
        if let Some(key) = keyspace.dump(keys).await?.iter().find(|key| key.expires_ms.is_none()) {
            return Err(refusal(
                server,
                &format!("it took a deletion on {:?} in database {}", excerpt(&key.name), key.db),
            ));
        }
    }
    Ok(())
}

async fn check_contained(server: &Remote, keyspace: &Keyspace, Dump(theirs): &Dump) -> Result<(), Failure> {
    let ours = keyspace.export().await?;
    let held = BTreeSet::from_iter(theirs.keys.iter().map(|key| (key.db, &key.name[..])));
    let differing = differences(&ours, theirs);
    let own = Vec::from_iter(differing.iter().filter(|it| held.contains(&(it.db, &it.key[..]))));
    if let Some(first) = own.first() {
        let why = format!(
            "{} of its keys are missing or differ there, first {:?} in database {}",
            own.len(),
            excerpt(&first.key),
            first.db
        );
        return Err(refusal(server, &why));
    }
    // Two HyperLogLogs with other bytes may differ in their elements, or only in their encoding.
    if let Some(key) = ours.compare(&[theirs], local_ms(), &|_| false)[0].stale.first() {
        return Err(refusal(
            server,
            &format!("{:?} in database {} cannot be compared in full", excerpt(&key.name), key.db),
        ));
    }
    if !theirs.libraries.iter().all(|library| ours.libraries.contains(library)) {
        return Err(refusal(server, "it has other functions"));
    }
    Ok(())
}

fn refusal(server: &Remote, why: &str) -> Failure {
    Failure::new(format_args!("{} may have writes that the keyspace lacks, and following would erase them: {why}", server.endpoint))
        .next("stop its writers, and carry over what `althing compare` shows; then --save FILE keeps its data in a file, and goes on")
}
