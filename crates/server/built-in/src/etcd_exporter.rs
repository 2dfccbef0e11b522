//! The backup files of etcd keyspaces. Their format belongs to the front-end, which the model cannot import.

use std::io;

use backup::with_checksum;
use etcd_store::KvBinding;
use keyspaces::export::{Export, Exporter, Request, Stopped};
use keyspaces::{GroupId, Keyspaces, RunningGroup};
use node::OfflineMember;
use serving::routes::Pending;

/// Writes etcd's snapshot files.
pub struct EtcdExporter;

impl Exporter for EtcdExporter {
    fn running<'a>(
        &'a self,
        keyspaces: &'a Keyspaces,
        id: GroupId,
        _: &'a Request,
    ) -> Pending<'a, io::Result<Export>> {
        Box::pin(async move {
            let group = keyspaces.group(id);
            snapshot(&group.as_deref().and_then(RunningGroup::kv).ok_or(io::ErrorKind::NotFound)?.reader())
        })
    }

    fn stopped(&self, stopped: &Stopped<'_>) -> io::Result<Export> {
        snapshot(
            &OfflineMember::replay(stopped.replica, KvBinding::default(), stopped.keys)
                .map_err(io::Error::other)?,
        )
    }
}

fn snapshot(reader: &etcd_machine::Reader) -> io::Result<Export> {
    let reader = reader.by(etcd_machine::Caller::Server);
    let state = reader.backup().map_err(io::Error::other)?;
    Ok(snapshot_file(reader, state))
}

/// The file of a state that `reader` has given.
pub fn snapshot_file(reader: etcd_machine::Reader, state: etcd_machine::Backup) -> Export {
    let write = move |out: &mut dyn io::Write| {
        let _keeps_engine_open = reader;
        etcd_port::write_snapshot(&state, out)
    };
    with_checksum(b"", Export::written_by(write))
}
