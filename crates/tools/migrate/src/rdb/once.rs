//! `althing import redis://…`: copies a running source once, from a snapshot or else by a scan.

use std::io;

use client::{Client, Credentials};
use redis_machine::follow::Step;
use report::failure::{Failure, Outcome};
use report::output;

use super::census::SnapshotCheck;
use super::connection::allowed;
use super::detach::{Stay, Watch};
use super::dump::{Dump, Totals};
use super::feed::{Stop, check_room, send};
use super::primary::{Primary, primaries};
use super::replica::await_replica;
use super::source::{Server, endpoint};
use super::upload::{upload, upload_uses};
use super::{Target, scan, warn_of_incomplete_import};

/// Imports the data of a running Redis into the client's keyspace, or into `redis`.
///
/// # Errors
/// The source cannot be read, the keyspace is not empty, or it refuses something. No message repeats the URL, which may hold a password.
pub async fn import_url(client: &Client, url: &str, credentials: &Credentials) -> Outcome {
    let target = Target::empty(client).await?;
    let server = Server(endpoint(url, credentials)?);
    match import(client, &target, &server).await {
        Ok(totals) => {
            eprintln!(
                "the source still takes writes, and they are not copied; --follow ends with a cut-over"
            );
            totals.print(client, "imported", None)
        }
        Err(Stop::Fatal(failure)) => Err(failure),
        Err(Stop::Source(error)) => {
            Err(Failure::new(format_args!("cannot fetch the data of {}: {error}", server.0))
                .next("check the URL, or import an RDB file of that server"))
        }
    }
}

async fn import(client: &Client, target: &Target, server: &Server) -> Result<Totals, Stop> {
    let primaries = primaries(server).await?;
    for primary in &primaries {
        await_replica(&primary.server.0).await?;
    }
    let snapshot = match &primaries[..] {
        [only] if only.slots.is_empty() => {
            let check = SnapshotCheck::begin(only).await?;
            allowed(download(only).await)?.map(|bytes| (bytes, check))
        }
        _ => Err("it is a Redis Cluster".to_owned()),
    };
    match snapshot {
        Ok((bytes, check)) => {
            let mut dump = Dump::parse(bytes, &format!("the data of {}", server.0))?;
            check.finish(&dump.0).await??;
            // Another keyspace's file has settings, but those are the plan's business.
            dump.0.settings.clear();
            upload(target, &dump).await.inspect_err(warn_of_incomplete_import)?;
            upload_uses(target, &dump.0).await;
            Ok(dump.totals())
        }
        Err(why) => {
            scan::announce(&why);
            scan::copy_once(target, primaries).await?;
            check_room(target).await.inspect_err(warn_of_incomplete_import)?;
            send(target, Step::Finish).await?;
            let contents = Target::open(client).await?.contents;
            Ok(Totals {
                keys: contents.keys,
                libraries: contents.libraries,
                is_verified: true,
                ..Totals::default()
            })
        }
    }
}

async fn download(primary: &Primary) -> io::Result<Vec<u8>> {
    let mut connection = primary.connect().await?;
    match connection.announce_replica().await {
        // A server that knows this option does not count the connection as a replica.
        Ok(()) => drop(connection.ask(&[b"REPLCONF", b"rdb-only", b"1"]).await?),
        Err(error) if scan::refusal(primary).await?.is_none() => return Err(error),
        Err(error) => {
            output::warning(format_args!("a snapshot leaves an RDB file at the source, since {error}"))
        }
    }
    connection.send(&[b"SYNC"]).await?;
    Watch::new(&primary.server, Stay::Brief).during(connection.read_snapshot()).await
}
