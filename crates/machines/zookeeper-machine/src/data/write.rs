//! A client's writes. Each operation makes its checks in ZooKeeper's order, so that a request with several faults gets the same error.

use super::acl::acl_bytes;
use super::credentials::Credentials;
use super::node::{Data, Lifetime, Metadata, Node};
use super::path::{self, is_valid_path};
use super::quota::{Excess, Usage};
use super::transaction::Transaction;
use crate::protocol::{
    Acl, Create, Encode, ErrorCode, EventKind, Operation, SessionId, Stat, Write, opcode, permission,
    put_multi_end, put_multi_error, put_multi_header,
};

/// ZooKeeper keeps a TTL in 40 bits.
const TTL_MS_MAX: i64 = (1 << 40) - 1;

/// Of all ACLs in one multi. They stay in memory until it ends, even if it deletes their nodes. Only `auth` can reach this. A packet
/// of more than half this size may have twice its own.
pub(super) const REQUEST_ACL_BYTES_MAX: usize = 4 << 20;

/// Executes one request.
pub(crate) struct Writer<'a> {
    pub(crate) transaction: Transaction<'a>,
    pub(crate) session: SessionId,
    pub(crate) credentials: &'a Credentials,
    pub(crate) now_ms: i64,
    pub(crate) quota_bytes: u64,
    pub(crate) enforces_quotas: bool,
    /// A subtree whose quota the request exceeds without being refused.
    pub(crate) over_quota: Option<String>,
    pub(crate) packet_bytes: usize,
    /// The size of the ACLs that its creates have asked for so far.
    pub(crate) acl_bytes: usize,
    /// The error of the operation that made a multi fail. The multi's own reply has none.
    pub(crate) multi_error: Option<ErrorCode>,
}

impl Writer<'_> {
    /// Appends the body of the reply. If it fails, nothing has changed.
    pub(crate) fn execute(&mut self, write: Write<'_>, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        match write {
            Write::Single(operation) => self.operation(operation, out),
            Write::Multi(operations)
                if self.transaction.is_current && operations.iter().any(has_invalid_flags) =>
            {
                Err(ErrorCode::Marshalling)
            }
            Write::Multi(operations) => {
                self.multi(operations, out);
                Ok(())
            }
            Write::SetAcl { path, acl, version } => {
                self.set_acl(&path, acl, version).map(|stat| stat.encode(out))
            }
            Write::Reconfig => Err(ErrorCode::ReconfigDisabled),
            Write::CloseSession => unreachable!("the machine ends sessions"),
        }
    }

    fn multi(&mut self, operations: Vec<Operation<'_>>, out: &mut Vec<u8>) {
        let (start, count) = (out.len(), operations.len());
        for (position, mut operation) in operations.into_iter().enumerate() {
            let result_opcode = match &mut operation {
                Operation::Create(create) => adapt_to_multi(create, self.transaction.is_current),
                other => other.opcode(),
            };
            put_multi_header(out, result_opcode, 0);
            if let Err(code) = self.operation(operation, out) {
                self.transaction.roll_back();
                self.multi_error = Some(code);
                out.truncate(start);
                (0..position).for_each(|_| put_multi_error(out, 0));
                put_multi_error(out, code as i32);
                (position + 1..count)
                    .for_each(|_| put_multi_error(out, ErrorCode::RuntimeInconsistency as i32));
                break;
            }
        }
        put_multi_end(out);
    }

    fn operation(&mut self, operation: Operation<'_>, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        match operation {
            Operation::Create(create) => self.create(create, out),
            Operation::Delete { path, version } => self.delete(&path, version),
            Operation::SetData { path, data, version } => {
                self.set_data(&path, data, version).map(|stat| stat.encode(out))
            }
            Operation::Check { path, version } => self.check(&path, version),
        }
    }

    fn create(&mut self, create: Create<'_>, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        self.credentials.rights.check_write(&create.path)?;
        let lifetime = self.lifetime(&create)?;
        let parent_path = path::parent(&create.path).ok_or(ErrorCode::BadArguments)?;
        let acl = self.credentials.resolve_acl(create.acl)?;
        self.acl_bytes += acl_bytes(&acl);
        if self.acl_bytes > REQUEST_ACL_BYTES_MAX.max(2 * self.packet_bytes) {
            return Err(ErrorCode::InvalidAcl);
        }
        let parent = self.permitted(parent_path, permission::CREATE)?.metadata;
        let mut path = create.path;
        if matches!(create.flags, 2 | 3 | 6) {
            path = format!("{path}{:010}", parent.children_created).into();
            self.credentials.rights.check_write(&path)?;
        }
        let key = valid_key(&path)?;
        if self.transaction.tree.nodes().by_key(&key).is_some() {
            return Err(ErrorCode::NodeExists);
        }
        if matches!(parent.lifetime, Lifetime::Ephemeral(_)) {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        let (zxid, now_ms) = (self.transaction.zxid, self.now_ms);
        let node = Node {
            key: &key,
            data: Data::Borrowed(create.data),
            acl: &self.transaction.tree.acls.share(acl),
            metadata: Metadata {
                czxid: zxid,
                mzxid: zxid,
                pzxid: zxid,
                ctime: now_ms,
                mtime: now_ms,
                lifetime,
                ..Metadata::default()
            },
        };
        self.check_quota(0, &node)?;
        let change = Usage::between(None, Some(&node));
        self.check_subtree_quota(&path, change)?;
        self.transaction.create(&path, node.pack());
        self.transaction.count_usage(&path, change);
        out.string(&path);
        if create.opcode != opcode::CREATE {
            node.stat().encode(out);
        }
        Ok(())
    }

    fn lifetime(&self, create: &Create<'_>) -> Result<Lifetime, ErrorCode> {
        match (create.flags, create.ttl_ms) {
            (5 | 6, Some(ttl_ms @ 1..=TTL_MS_MAX)) => Ok(Lifetime::Ttl(ttl_ms)),
            (0..=4, None) if create.opcode == opcode::CREATE_CONTAINER => Ok(Lifetime::Container),
            (1 | 3, None) => Ok(Lifetime::Ephemeral(self.session)),
            (0 | 2 | 4, None) => Ok(Lifetime::Persistent),
            _ => Err(ErrorCode::BadArguments),
        }
    }

    fn delete(&mut self, path: &str, version: i32) -> Result<(), ErrorCode> {
        self.credentials.rights.check_write(path)?;
        let parent_path = path::parent(path).filter(|_| !path::BUILT_IN.contains(&path));
        self.permitted(parent_path.ok_or(ErrorCode::BadArguments)?, permission::DELETE)?;
        let metadata = self.transaction.tree.nodes().get(path).ok_or(ErrorCode::NoNode)?.metadata;
        next_version(metadata.version, version)?;
        if metadata.num_children > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        self.transaction.delete(path);
        Ok(())
    }

    fn set_data(&mut self, path: &str, data: Option<&[u8]>, version: i32) -> Result<Stat, ErrorCode> {
        self.credentials.rights.check_write(path)?;
        check_path(path)?;
        let old = self.permitted(path, permission::WRITE)?;
        let version = next_version(old.metadata.version, version)?;
        let metadata = Metadata { version, mzxid: self.transaction.zxid, mtime: self.now_ms, ..old.metadata };
        let new = Node { data: Data::Borrowed(data), metadata, ..old };
        self.check_quota(old.size_bytes(), &new)?;
        let (stat, entry, change) = (new.stat(), new.pack(), Usage::between(Some(&old), Some(&new)));
        self.check_subtree_quota(path, change)?;
        self.transaction.put(entry);
        self.transaction.count_usage(path, change);
        self.transaction.report(EventKind::DataChanged, path);
        Ok(stat)
    }

    fn set_acl(&mut self, path: &str, acl: Vec<Acl>, version: i32) -> Result<Stat, ErrorCode> {
        self.credentials.rights.check_write(path)?;
        check_path(path)?;
        let acl = self.transaction.tree.acls.share(self.credentials.resolve_acl(acl)?);
        let old = self.permitted(path, permission::ADMIN)?;
        let aversion = next_version(old.metadata.aversion, version)?;
        let new = Node { acl: &acl, metadata: Metadata { aversion, ..old.metadata }, ..old };
        self.check_quota(old.size_bytes(), &new)?;
        let stat = new.stat();
        self.transaction.put(new.pack());
        Ok(stat)
    }

    fn check(&self, path: &str, version: i32) -> Result<(), ErrorCode> {
        self.credentials.rights.check_read(path)?;
        check_path(path)?;
        next_version(self.permitted(path, permission::READ)?.metadata.version, version).map(drop)
    }

    /// The node at `path`, if its ACL allows this client `permissions`.
    fn permitted(&self, path: &str, permissions: i32) -> Result<Node<'_>, ErrorCode> {
        let node = self.transaction.tree.nodes().get(path).ok_or(ErrorCode::NoNode)?;
        self.credentials.check_acl(node.acl, permissions)?;
        Ok(node)
    }

    fn check_subtree_quota(&mut self, path: &str, change: Usage) -> Result<(), ErrorCode> {
        match self.transaction.tree.quota_excess(path, change).filter(|_| self.transaction.is_current) {
            Some(Excess { is_hard: true, .. }) if self.enforces_quotas => {
                return Err(ErrorCode::QuotaExceeded);
            }
            Some(Excess { root, .. }) => self.over_quota = Some(root.to_owned()),
            None => {}
        }
        Ok(())
    }

    /// What does not grow is always allowed.
    fn check_quota(&self, old_bytes: u64, new: &Node<'_>) -> Result<(), ErrorCode> {
        let growth = new.size_bytes().saturating_sub(old_bytes);
        if growth > 0 && self.transaction.tree.size_bytes() + growth > self.quota_bytes {
            return Err(ErrorCode::QuotaExceeded);
        }
        Ok(())
    }
}

/// ZooKeeper 3.9 refuses a whole multi for these, while it decodes the request.
fn has_invalid_flags(operation: &Operation<'_>) -> bool {
    matches!(operation, Operation::Create(create) if create.ttl_ms.is_none() && !(0..=4).contains(&create.flags))
}

/// Inside a multi, the flags take precedence over the opcode, which ZooKeeper 3.8 ignores altogether. Returns the result's opcode.
fn adapt_to_multi(create: &mut Create<'_>, is_current: bool) -> i32 {
    (create.opcode, create.ttl_ms) = match create.flags {
        4 => (opcode::CREATE_CONTAINER, None),
        5 | 6 => (opcode::CREATE_TTL, create.ttl_ms),
        _ if is_current && create.opcode != opcode::CREATE_TTL => (create.opcode, None),
        _ => (opcode::CREATE, None),
    };
    if create.opcode == opcode::CREATE { opcode::CREATE } else { opcode::CREATE2 }
}

fn check_path(path: &str) -> Result<(), ErrorCode> {
    if is_valid_path(path) { Ok(()) } else { Err(ErrorCode::BadArguments) }
}

fn valid_key(path: &str) -> Result<Vec<u8>, ErrorCode> {
    check_path(path)?;
    path::key(path).ok_or(ErrorCode::BadArguments)
}

fn next_version(current: i32, expected: i32) -> Result<i32, ErrorCode> {
    if expected == -1 || expected == current {
        Ok(current.wrapping_add(1))
    } else {
        Err(ErrorCode::BadVersion)
    }
}
