//! Loads an image into an empty keyspace. Its file goes through the log in parts, and takes effect whole or not at all.

use bytes::Bytes;

use super::image::{Image, ImageError};
use super::image_file::ImageReader;
use super::node::Lifetime;
use super::state::{Session, Sessions, State, Upload};
use super::tree::Tree;
use crate::protocol::Zxid;
use crate::renewal::ConnectionId;

/// Leaves room for more writes than a keyspace will ever see.
const ZXID_MAX: Zxid = Zxid::MAX - (1 << 56);

/// One step of an import. Repeating a step does no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// A random number that all steps of one import share.
    pub upload: u64,
    /// How many parts came before. The first part of an import abandons any other.
    pub index: u32,
    /// The next bytes of the file; `None` after the last, to load it.
    pub part: Option<Bytes>,
    /// The keyspace's quota.
    pub quota_bytes: u64,
}

/// Why a step of an import was refused. The nodes are unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// There are other nodes than ZooKeeper's own.
    #[error("the keyspace is not empty")]
    NotEmpty,
    /// A part is missing.
    #[error("a part of the upload is missing, or another import has begun")]
    Interrupted,
    /// The image is larger than the quota.
    #[error("the data does not fit the keyspace's quota of {0} bytes")]
    Quota(u64),
    /// The file cannot be used.
    #[error("the image is refused: {0}")]
    Image(#[from] ImageError),
}

impl State {
    /// Returns whether this step replaced the nodes.
    pub(crate) fn import(&mut self, step: Import) -> Result<bool, ImportError> {
        let (is_current, index) = (self.upload.id == step.upload, step.index as usize);
        if is_current && (self.upload.is_loaded || index < self.upload.parts.len()) {
            return Ok(false);
        }
        if index == 0 {
            self.upload = Upload { id: step.upload, ..Upload::default() };
        } else if !is_current || index != self.upload.parts.len() {
            return Err(ImportError::Interrupted);
        }
        self.continue_upload(step).inspect_err(|_| self.upload.parts.clear())
    }

    fn continue_upload(&mut self, Import { part, quota_bytes, .. }: Import) -> Result<bool, ImportError> {
        if !self.tree.is_empty() {
            return Err(ImportError::NotEmpty);
        }
        let Some(part) = part else {
            // Damage is reported before anything else. The last pass frees each part once its nodes are in the tree.
            let parts = std::mem::take(&mut self.upload.parts);
            Image::verify_checksum(parts.iter())?;
            ImageReader::open(parts.iter())?.try_for_each(|node| node.map(drop))?;
            self.load(ImageReader::open(parts.into_iter())?, quota_bytes)?;
            self.upload.is_loaded = true;
            return Ok(true);
        };
        // A copy, so that it does not keep the rest of its entry in memory.
        self.upload.parts.push(Bytes::copy_from_slice(&part));
        if self.upload.parts.iter().map(|part| part.len() as u64).sum::<u64>() > quota_bytes {
            return Err(ImportError::Quota(quota_bytes));
        }
        Ok(false)
    }

    fn load(
        &mut self,
        mut image: ImageReader<impl Iterator<Item = Bytes>>,
        quota_bytes: u64,
    ) -> Result<(), ImportError> {
        if !(0..ZXID_MAX).contains(&image.zxid) {
            return Err(ImageError::Zxid(image.zxid).into());
        }
        let mut sessions = Sessions::new();
        for session in image.sessions.iter().filter(|session| session.id != 0) {
            let owner = ConnectionId::default();
            sessions.insert(
                session.id,
                Session { password: session.password, timeout_ms: session.timeout_ms, owner },
            );
        }
        let mut tree = Tree::default();
        for node in image.by_ref() {
            let node = node?;
            if !matches!(node.lifetime, Lifetime::Ephemeral(owner) if !sessions.contains_key(&owner)) {
                node.load_into(&mut tree)?;
            }
        }
        tree.add_built_in();
        if self.is_current {
            tree.recount_quotas();
        }
        if tree.size_bytes() > quota_bytes {
            return Err(ImportError::Quota(quota_bytes));
        }
        self.tree = tree;
        self.sessions.extend(sessions);
        self.fork(self.zxid.max(image.zxid) + 1);
        Ok(())
    }
}

types::wire_fields! {
    Import { upload, index, part, quota_bytes }
}
