//! Writes a keyspace as a data directory that ZooKeeper starts from.

use std::fs;
use std::io::Write;
use std::path::Path;

use backup_files::file::{replace, unwritable};
use client::Client;
use futures_util::future::LocalBoxFuture;
use report::failure::{Failure, Outcome};
use report::output;
use zookeeper_machine::Lifetime;
use zookeeper_machine::protocol::PACKET_BYTES_MAX;

use super::directory::{SUBDIRECTORY, has_data_files};
use super::snapshot;
use crate::znode_image;

/// Saves the client's keyspace, or `zookeeper`, as `version-2/snapshot.ZXID` in `data_dir`.
///
/// # Errors
/// The directory has ZooKeeper's files already or cannot be written, or the cluster refuses or does not answer.
pub fn export<'a>(client: &'a Client, data_dir: &'a Path) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        if has_data_files(data_dir) {
            let what = format!(
                "{} has snapshots or logs already, which ZooKeeper would mix with the new one",
                data_dir.display()
            );
            return Err(Failure::new(what).next("name a new directory"));
        }
        let (image, files) = (znode_image::download(client).await?, data_dir.join(SUBDIRECTORY));
        let path = files.join(format!("snapshot.{:x}", image.zxid));
        fs::create_dir_all(&files).map_err(|error| unwritable(&files, &error))?;
        replace(&path, async |file| {
            file.write_all(&snapshot::write(&image)).map_err(|error| unwritable(&path, &error))
        })
        .await?;
        if image.nodes.iter().any(|node| matches!(node.lifetime, Lifetime::Ttl(_))) {
            output::warning("there are TTL nodes: start ZooKeeper with extendedTypesEnabled=true");
        }
        let totals = znode_image::Totals::of_image(&image);
        if totals.packet_bytes > PACKET_BYTES_MAX {
            output::warning(format_args!(
                "there are large nodes: start ZooKeeper with -Djute.maxbuffer={}",
                totals.packet_bytes.next_power_of_two()
            ));
        }
        totals.report(client, &path.display().to_string(), None)
    })
}
