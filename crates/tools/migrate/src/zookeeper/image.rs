//! Turns ZooKeeper's state into what a keyspace loads.

use std::path::Path;

use zookeeper_machine::protocol::Password;
use zookeeper_machine::{Image, ImageNode, ImageSession, Lifetime};

use super::directory::Recovered;
use super::transaction::{CONTAINER_OWNER, TTL_MASK, TTL_OWNER};
use super::tree::Node;
use report::failure::Failure;
use report::output;

/// It names the old servers, to which Curator would switch.
const CONFIG: &str = "/zookeeper/config";

/// ZooKeeper seeds a session's password with its id and this.
const PASSWORD_SALT: i64 = 0xB341_5C00;

/// Warns about what will not work as it did.
pub(super) fn image_of(Recovered { tree, zxid, snapshot }: Recovered) -> Result<Image, Failure> {
    let mut nodes = Vec::new();
    for (path, node) in tree.nodes {
        let is_session = tree.sessions.contains_key(&node.owner);
        match lifetime(node.owner, is_session) {
            _ if path == CONFIG => {}
            Lifetime::Ephemeral(_) if !is_session => output::warning(format_args!(
                "the ephemeral node {path:?} is left out: its session has ended"
            )),
            lifetime => nodes.push(image_node(path, node, lifetime, &snapshot)?),
        }
    }
    warn_about_schemes(&nodes);
    let sessions = tree.sessions.into_iter().map(|(id, timeout_ms)| ImageSession {
        id,
        timeout_ms: timeout_ms.unsigned_abs(),
        password: password(id),
    });
    Ok(Image { zxid, nodes, sessions: sessions.collect() })
}

/// The session ids of server 255 start as the owners of TTL nodes do.
fn lifetime(owner: i64, is_session: bool) -> Lifetime {
    match owner {
        0 => Lifetime::Persistent,
        CONTAINER_OWNER => Lifetime::Container,
        _ if owner & !TTL_MASK == TTL_OWNER && !is_session => Lifetime::Ttl(owner & TTL_MASK),
        _ => Lifetime::Ephemeral(owner),
    }
}

fn image_node(path: String, node: Node, lifetime: Lifetime, snapshot: &Path) -> Result<ImageNode, Failure> {
    let Node { data, acl, czxid, mzxid, pzxid, ctime, mtime, version, aversion, children_created, .. } = node;
    let acl = acl.ok_or_else(|| {
        Failure::new(format_args!(
            "cannot use {}: neither it nor a log has the ACL of {path:?}",
            snapshot.display()
        ))
    })?;
    Ok(ImageNode {
        path,
        data,
        acl,
        czxid,
        mzxid,
        pzxid,
        ctime,
        mtime,
        version,
        aversion,
        children_created,
        lifetime,
    })
}

fn warn_about_schemes(nodes: &[ImageNode]) {
    if let Some(node) = nodes.iter().find(|node| node.acl.iter().any(|entry| entry.scheme == "sasl")) {
        output::warning(format_args!(
            "ACLs name SASL users, as on {:?}: the keyspace needs the JAAS file (althing keyspace update --from-config)",
            node.path
        ));
    }
    let mut affected = nodes.iter().filter_map(|node| {
        let entry = node.acl.iter().find(|entry| !entry.is_valid())?;
        Some((&node.path, &entry.scheme))
    });
    if let Some((path, scheme)) = affected.next() {
        output::warning(format_args!(
            "the ACLs of {} nodes have a scheme that matches nobody here, such as {scheme:?} on {path:?}",
            affected.count() + 1
        ));
    }
}

/// What `java.util.Random::nextBytes` returns: a 48-bit linear congruential generator, whose outputs are taken low byte first.
fn password(session: i64) -> Password {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const INCREMENT: u64 = 11;
    let mut state = (session ^ PASSWORD_SALT).cast_unsigned() ^ MULTIPLIER;
    let mut password = Password::default();
    for bytes in password.as_chunks_mut().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT);
        *bytes = ((state >> 16) as u32).to_le_bytes();
    }
    password
}
