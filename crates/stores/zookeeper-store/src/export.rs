//! A keyspace as the file of a [`zookeeper_machine::Image`].

use std::io;

use futures_util::future::BoxFuture;
use keyspaces::export::{Export, Exporter, Request, Stopped};
use keyspaces::{GroupId, Keyspaces, RunningGroup};
use node::OfflineMember;

use crate::model::ZnodesBinding;
use crate::store::Store;

/// Writes the backup files of ZooKeeper keyspaces.
#[derive(Debug)]
pub(crate) struct ImageExporter;

impl Exporter for ImageExporter {
    fn running<'a>(
        &'a self,
        keyspaces: &'a Keyspaces,
        id: GroupId,
        request: &'a Request,
    ) -> BoxFuture<'a, io::Result<Export>> {
        Box::pin(async move {
            let group = keyspaces.group(id);
            let store =
                group.as_deref().and_then(RunningGroup::machine::<Store>).ok_or(io::ErrorKind::NotFound)?;
            Ok(file(store.export(request.is_anonymous).await?))
        })
    }

    fn stopped(&self, stopped: &Stopped<'_>) -> io::Result<Export> {
        let replica = OfflineMember::replay(stopped.replica, ZnodesBinding, stopped.keys);
        Ok(file(replica.map_err(io::Error::other)?.export()))
    }
}

/// The backup file of a state.
pub fn file(state: zookeeper_machine::Export) -> Export {
    Export::written_by(move |out| state.write(|chunk| out.write_all(&chunk)))
}
