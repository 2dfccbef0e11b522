//! Compares a ZooKeeper's tree with the image of a keyspace.

use client::Client;
use futures_util::future::{LocalBoxFuture, try_join};
use migrate::Endpoint;
use report::failure::Failure;
use zookeeper_machine::protocol::SessionId;
use zookeeper_machine::{Acl, Lifetime};

use super::session::{BATCH_NODES, Contents, Found, Session, Walk};
use crate::compare::{self, Item, Listing, Pass, Suspect, differences, digest};

const ASPECTS: [&str; 3] = ["its data differs", "its ACL differs", "it belongs to another session"];

pub(crate) struct Sides<'a> {
    pub(crate) source: &'a Endpoint,
    pub(crate) ours: &'a Client,
}

#[derive(Default)]
struct Tree {
    listing: Listing<3>,
    denied: Vec<String>,
}

impl compare::Sides for Sides<'_> {
    fn noun(&self) -> &'static str {
        "node"
    }

    fn compare<'a>(&'a mut self, only: Option<&'a [Item]>) -> LocalBoxFuture<'a, Result<Pass, Failure>> {
        Box::pin(async move {
            let (theirs, image) =
                try_join(read(self.source, only), migrate::download_znodes(self.ours)).await?;
            let mut ours = Listing::new();
            for node in image.nodes.iter().filter(|node| is_compared(&node.path)) {
                let owner = if let Lifetime::Ephemeral(session) = node.lifetime { session } else { 0 };
                let data = node.data.as_deref().unwrap_or_default();
                ours.insert(node.path.clone().into_bytes(), aspects(data, &node.acl, owner));
            }
            let mut pass = differences(&theirs.listing, &ours, ASPECTS);
            for path in theirs.denied {
                let why = "the source's ACL hides it and its children".to_owned();
                pass.suspects.insert(Item::key(path), Suspect::Unreadable(why));
            }
            pass.left_out
                .push("/zookeeper, sessions, versions, times, TTLs, and the hashes in ACLs".to_owned());
            Ok(pass)
        })
    }
}

async fn read(endpoint: &Endpoint, only: Option<&[Item]>) -> Result<Tree, Failure> {
    let (mut session, mut tree) = (Session::open(endpoint).await?, Tree::default());
    if let Some(items) = only {
        let names = items.iter().filter_map(Item::name);
        let paths: Vec<String> = names.map(|path| String::from_utf8_lossy(path).into_owned()).collect();
        for batch in paths.chunks(BATCH_NODES) {
            tree.add(batch.iter().cloned().zip(session.read(batch, Contents::Data).await?));
        }
    } else {
        let mut walk = Walk::new(Contents::Data);
        while !walk.is_complete() {
            tree.add(walk.next(&mut session).await?.into_iter());
        }
    }
    session.close().await;
    Ok(tree)
}

impl Tree {
    fn add(&mut self, nodes: impl Iterator<Item = (String, Found)>) {
        for (path, found) in nodes.filter(|(path, _)| is_compared(path)) {
            match found {
                Found::Node(node) => {
                    self.listing
                        .insert(path.into_bytes(), aspects(&node.data, &node.acl, node.stat.ephemeral_owner));
                }
                Found::Denied => self.denied.push(path),
                Found::Missing => {}
            }
        }
    }
}

/// Each side keeps its own members and usage below `/zookeeper`.
fn is_compared(path: &str) -> bool {
    path.split('/').nth(1) != Some("zookeeper")
}

/// ZooKeeper shows the hash of a password only to those who may change the ACL.
fn aspects(data: &[u8], acl: &[Acl], owner: SessionId) -> [u64; 3] {
    let entries = acl.iter().map(|Acl { permissions, scheme, id }| match id.split_once(':') {
        Some((user, _)) if scheme == "digest" => (permissions, scheme, user),
        _ => (permissions, scheme, id.as_str()),
    });
    [digest(data), digest(Vec::from_iter(entries)), owner.cast_unsigned()]
}
