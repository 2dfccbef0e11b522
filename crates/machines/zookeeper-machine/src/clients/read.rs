//! Answers reads from this member's nodes, and sets the watches that they ask for.

use super::watches::{Kinds, Watches};
use crate::data::{CONFIG, Credentials, Tree, visible_acl};
use crate::protocol::{
    Acl, Encode, ErrorCode, EventKind, Read, SetWatches, Stat, Zxid, permission, put_multi_end,
    put_multi_error, put_multi_header,
};
use crate::renewal::{Claim, ConnectionId};

/// Without a limit, one multiRead could ask for a large node a hundred thousand times.
const MULTI_REPLY_BYTES_MAX: usize = 64 << 20;

/// Executes one request.
pub(super) struct Lookup<'a> {
    pub(super) tree: &'a Tree,
    pub(super) watches: &'a mut Watches,
    pub(super) claim: Claim,
    pub(super) credentials: &'a Credentials,
    /// ZooKeeper 3.8.0 did not check it.
    pub(super) exists_checks_acl: bool,
    /// The data of `/zookeeper/config`, which is not replicated.
    pub(super) ensemble: &'a str,
}

/// Appends the body of the reply to a long read. It sets no watch.
pub(crate) fn read_copy(
    (tree, ensemble): (&Tree, &str),
    credentials: &Credentials,
    read: &Read<'_>,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let claim = Claim { session: 0, connection: ConnectionId(0) };
    let mut lookup = Lookup {
        tree,
        watches: &mut Watches::default(),
        claim,
        credentials,
        exists_checks_acl: true,
        ensemble,
    };
    match read {
        Read::Multi(reads) => lookup.multi(reads, bytes_max.min(MULTI_REPLY_BYTES_MAX), out),
        _ => lookup.execute(read, out),
    }
}

impl Lookup<'_> {
    /// Appends the body of the reply.
    pub(super) fn execute(&mut self, read: &Read<'_>, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        match read {
            Read::Exists { path, watch } => self.exists(path, *watch, out),
            Read::GetData { path, watch } => self.get_data(path, *watch, out),
            Read::GetChildren { path, watch, with_stat } => self.get_children(path, *watch, *with_stat, out),
            Read::GetAcl { path } => self.get_acl(path, out),
            Read::GetAllChildrenNumber { path } => self.count_descendants(path, out),
            Read::GetEphemerals { prefix } => self.get_ephemerals(prefix, out),
            Read::Multi(reads) => self.multi(reads, MULTI_REPLY_BYTES_MAX, out),
            Read::WhoAmI => self.who_am_i(out),
            Read::AddWatch { path, mode } => self.add_watch(path, *mode, out),
            Read::CheckWatches { path, kind } => self.find_watches(path, *kind).map(drop),
            Read::RemoveWatches { path, kind } => self
                .find_watches(path, *kind)
                .map(|kinds| self.watches.remove(self.claim.connection, path, kinds)),
            // `restore_watches` has done the work, because its events come before the reply.
            Read::SetWatches(_) => self.credentials.rights.check_login(),
        }
    }

    /// Sets a client's watches again, and returns the events for those that would have fired since it last saw the nodes.
    pub(super) fn restore_watches<'p>(
        &mut self,
        set: &'p SetWatches<'_>,
        fork_zxid: Zxid,
    ) -> Vec<(EventKind, &'p str)> {
        // A fork takes nodes back to older zxids, so a node's own zxid does not show whether it differs from what the client saw.
        let has_forked = set.zxid < fork_zxid;
        let mut missed = Vec::new();
        let (nodes, credentials) = (self.tree.nodes(), self.credentials);
        let rights = &credentials.rights;
        // As for an event of a live watch. A deleted node has no ACL.
        let may_read = |path| {
            let is_allowed =
                nodes.get(path).is_none_or(|node| credentials.check_acl(node.acl, permission::READ).is_ok());
            is_allowed && rights.check_read(path).is_ok()
        };
        let mut restore = |path: &'p str, kinds: Kinds, event: Option<EventKind>| match event {
            _ if rights.check_exists(path).is_err() => {}
            Some(_) if !may_read(path) => {}
            Some(kind) => missed.push((kind, path)),
            None => self.watches.add(self.claim.connection, path, kinds),
        };
        for path in &set.data {
            // No zxid says when the members last changed.
            let is_config = *path == CONFIG && !self.ensemble.is_empty();
            let changed =
                |mzxid| (mzxid > set.zxid || has_forked || is_config).then_some(EventKind::DataChanged);
            restore(
                path,
                Kinds::DATA,
                nodes.get(path).map_or(Some(EventKind::Deleted), |node| changed(node.metadata.mzxid)),
            );
        }
        for path in &set.exist {
            restore(path, Kinds::DATA, nodes.get(path).map(|_| EventKind::Created));
        }
        for path in &set.child {
            let changed = |pzxid| (pzxid > set.zxid || has_forked).then_some(EventKind::ChildrenChanged);
            restore(
                path,
                Kinds::CHILDREN,
                nodes.get(path).map_or(Some(EventKind::Deleted), |node| changed(node.metadata.pzxid)),
            );
        }
        set.persistent.iter().for_each(|path| restore(path, Kinds::PERSISTENT, None));
        set.recursive.iter().for_each(|path| restore(path, Kinds::RECURSIVE, None));
        missed
    }

    fn exists(&mut self, path: &str, watch: bool, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        self.credentials.rights.check_exists(path)?;
        if path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        let node = self.tree.nodes().get(path);
        if let Some(node) = node.filter(|_| self.exists_checks_acl) {
            self.credentials.check_acl(node.acl, permission::READ)?;
        }
        self.watch_if(watch, path, Kinds::DATA);
        self.stat(path, node.ok_or(ErrorCode::NoNode)?.stat()).encode(out);
        Ok(())
    }

    fn get_data(&mut self, path: &str, watch: bool, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        let node = self.tree.nodes().read(self.credentials, path, permission::READ)?;
        out.buffer(if path == CONFIG { Some(self.ensemble.as_bytes()) } else { node.data() });
        self.stat(path, node.stat()).encode(out);
        self.watch_if(watch, path, Kinds::DATA);
        Ok(())
    }

    fn get_children(
        &mut self,
        path: &str,
        watch: bool,
        with_stat: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let node = self.tree.nodes().read(self.credentials, path, permission::READ)?;
        out.vector(self.tree.nodes().children(&node, ""), |out, child| out.buffer(Some(child.name())));
        if with_stat {
            self.stat(path, node.stat()).encode(out);
        }
        self.watch_if(watch, path, Kinds::CHILDREN);
        Ok(())
    }

    fn get_acl(&self, path: &str, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        let node = self.tree.nodes().read(self.credentials, path, permission::READ | permission::ADMIN)?;
        Acl::encode_list(&visible_acl(node.acl, self.credentials), out);
        self.stat(path, node.stat()).encode(out);
        Ok(())
    }

    fn count_descendants(&self, path: &str, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        let node = self.tree.nodes().read(self.credentials, path, permission::READ)?;
        out.int(self.tree.nodes().count_descendants(&node) as i32);
        Ok(())
    }

    fn get_ephemerals(&self, prefix: &str, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        self.credentials.rights.check_login()?;
        let prefix = if matches!(prefix.trim(), "" | "/") { "" } else { prefix };
        let paths = self.tree.ephemerals_of(self.claim.session).filter(|path| path.starts_with(prefix));
        out.vector(paths, |out, path| out.string(&path));
        Ok(())
    }

    /// The reads fail one by one. As in ZooKeeper, they set no watches.
    fn multi(&mut self, reads: &[Read<'_>], bytes_max: usize, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        self.credentials.rights.check_login()?;
        let reply_start = out.len();
        for read in reads {
            let start = out.len();
            put_multi_header(out, read.opcode(), 0);
            let result = match read {
                Read::GetData { path, .. } => self.get_data(path, false, out),
                Read::GetChildren { path, .. } => self.get_children(path, false, false, out),
                _ => Err(ErrorCode::BadArguments),
            };
            if let Err(code) = result {
                out.truncate(start);
                put_multi_error(out, code as i32);
            }
            if out.len() - reply_start > bytes_max {
                return Err(ErrorCode::Marshalling);
            }
        }
        put_multi_end(out);
        Ok(())
    }

    fn who_am_i(&self, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        let address = self.credentials.address.to_string();
        let proved =
            self.credentials.identities.iter().map(|identity| (identity.scheme.as_str(), identity.user()));
        out.vector([("ip", address.as_str())].into_iter().chain(proved), |out, (scheme, user)| {
            out.string(scheme);
            out.string(user);
        });
        Ok(())
    }

    /// The ACLs are asked when the watch fires.
    fn add_watch(&mut self, path: &str, mode: i32, out: &mut Vec<u8>) -> Result<(), ErrorCode> {
        self.credentials.rights.check_exists(path)?;
        let kinds = match mode {
            0 => Kinds::PERSISTENT,
            1 => Kinds::RECURSIVE,
            _ => return Err(ErrorCode::Marshalling),
        };
        self.watches.add(self.claim.connection, path, kinds);
        out.int(0);
        Ok(())
    }

    fn find_watches(&self, path: &str, kind: i32) -> Result<Kinds, ErrorCode> {
        let kinds = match kind {
            1 => Kinds::CHILDREN,
            2 => Kinds::DATA,
            3 => Kinds::ANY,
            4 => Kinds::PERSISTENT,
            5 => Kinds::RECURSIVE,
            _ => return Err(ErrorCode::Marshalling),
        };
        if self.watches.contains(self.claim.connection, path, kinds) {
            Ok(kinds)
        } else {
            Err(ErrorCode::NoWatcher)
        }
    }

    fn stat(&self, path: &str, stored: Stat) -> Stat {
        if path == CONFIG { Stat { data_length: self.ensemble.len() as i32, ..stored } } else { stored }
    }

    fn watch_if(&mut self, is_wanted: bool, path: &str, kinds: Kinds) {
        if is_wanted {
            self.watches.add(self.claim.connection, path, kinds);
        }
    }
}
