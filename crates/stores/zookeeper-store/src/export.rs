//! A keyspace as the file of a [`zookeeper_machine::Image`].

use std::io;

use budget::memory::{View, ViewOwner};
use futures_util::future::BoxFuture;
use keyspaces::export::{Export, Exporter, Request, Stopped};
use keyspaces::{GroupId, Keyspaces, RunningGroup};
use node::OfflineMember;

use crate::model::ZnodesBinding;
use crate::store::{Store, export_of};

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
        let state = export_of(&replica.map_err(io::Error::other)?)?;
        Ok(file(View::open(ViewOwner::Backup, &[], state)))
    }
}

/// The backup file of a state.
pub fn file(state: View<zookeeper_machine::Export>) -> Export {
    Export::written_by(move |out| {
        let chunks = state.sibling(state.with(|state| state.chunks())?);
        drop(state);
        while let Some(chunk) = chunks.with(Iterator::next)? {
            out.write_all(&chunk)?;
        }
        Ok(())
    })
}
