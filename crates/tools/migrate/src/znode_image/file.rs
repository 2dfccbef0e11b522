//! The file of a backup.

use std::path::Path;

use encryption::{FileReader, Keyring};
use serde_json::json;
use znodes::{Image, Lifetime};

use crate::file::{magic, unreadable};
use client::Client;
use report::failure::{Failure, Outcome};
use report::output;

/// Whether the file starts like the backup of a ZooKeeper keyspace.
///
/// # Errors
/// It cannot be read or decrypted.
pub fn is_image(path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure> {
    Ok(magic::<16>(path, keys)?.is_some_and(|start| Image::has_magic(&start)))
}

/// Reads and verifies a file.
///
/// # Errors
/// It cannot be read, or is damaged.
pub fn read(path: &Path, keys: Option<&Keyring>) -> Result<Image, Failure> {
    let name = path.display();
    let bytes = FileReader::read_all(path, keys).map_err(|error| unreadable(&name, error))?;
    Image::from_file(&bytes).map_err(|error| Failure::new(format_args!("cannot use {name}: {error}")))
}

/// Says what an image holds. `what` heads the line for people; JSON names the `keyspace` of a backup that has several.
///
/// # Errors
/// Standard output cannot be written.
pub fn report(client: &Client, image: &Image, what: &str, keyspace: Option<&str>) -> Outcome {
    let ephemerals =
        image.nodes.iter().filter(|node| matches!(node.lifetime, Lifetime::Ephemeral(_))).count();
    let (nodes, sessions, zxid) = (image.nodes.len(), image.sessions.len(), format!("{:#x}", image.zxid));
    if client.json {
        let mut fields =
            json!({ "nodes": nodes, "ephemerals": ephemerals, "sessions": sessions, "zxid": zxid });
        if let Some(keyspace) = keyspace {
            fields["keyspace"] = keyspace.into();
        }
        return output::json(&fields);
    }
    output::line(format_args!(
        "{what}: {nodes} nodes ({ephemerals} ephemeral) and {sessions} sessions, up to zxid {zxid}"
    ))
}
