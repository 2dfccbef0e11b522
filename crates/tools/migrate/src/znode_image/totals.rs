//! What an image amounts to.

use std::borrow::Borrow;

use client::Client;
use report::failure::Outcome;
use report::output;
use serde_json::json;
use zookeeper_machine::{Image, ImageNode, ImageSession, Lifetime};

/// The xid, the opcode, two lengths and the version.
const SET_DATA_HEADER_BYTES: usize = 20;

/// What is reported of an image, and the limits that it needs.
#[derive(Default)]
pub struct Totals {
    pub(super) zxid: i64,
    pub(super) nodes: usize,
    pub(super) ephemerals: usize,
    pub(super) sessions: usize,
    /// Of its most patient session.
    pub(super) timeout_ms: usize,
    /// The packet that sets the data of its largest node.
    pub packet_bytes: usize,
}

impl Totals {
    pub fn of_image(image: &Image) -> Totals {
        Totals::of(image.zxid, &image.sessions, image.nodes.iter())
    }

    pub(super) fn of(
        zxid: i64,
        sessions: &[ImageSession],
        nodes: impl Iterator<Item: Borrow<ImageNode>>,
    ) -> Totals {
        let timeout_ms = sessions.iter().map(|session| session.timeout_ms as usize).max().unwrap_or(0);
        let mut totals = Totals { zxid, sessions: sessions.len(), timeout_ms, ..Totals::default() };
        for node in nodes {
            let ImageNode { path, data, lifetime, .. } = node.borrow();
            let packet_bytes =
                SET_DATA_HEADER_BYTES + path.len() + data.as_ref().map_or(0, |data| data.len());
            totals.nodes += 1;
            totals.ephemerals += usize::from(matches!(lifetime, Lifetime::Ephemeral(_)));
            totals.packet_bytes = totals.packet_bytes.max(packet_bytes);
        }
        totals
    }

    /// Says what the image holds. `what` heads the line for people; JSON names the `keyspace` of a backup that has several.
    ///
    /// # Errors
    /// Standard output cannot be written.
    pub fn report(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        let (Totals { nodes, ephemerals, sessions, .. }, zxid) = (self, format!("{:#x}", self.zxid));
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
}
