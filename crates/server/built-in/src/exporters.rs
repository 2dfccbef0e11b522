//! The backup files of the models whose stores do not know their format.

use std::io;

use api_types::backup::EVENTUAL_MAGIC;
use backup::with_checksum;
use eventual_store::{Store, Stores};
use keyspaces::RunningGroup;
use keyspaces::export::{Export, Exporter, Request, Stopped};
use kv_store::KvBinding;
use node::{OfflineMember, StateEngine};
use serving::routes::Pending;

/// Writes etcd's snapshot files.
pub struct EtcdExporter;

/// Writes the files of eventual keyspaces. It has no stores unless a member runs.
pub struct EventualExporter(pub Option<Stores>);

impl Exporter for EtcdExporter {
    fn running<'a>(
        &'a self,
        group: Option<&'a RunningGroup>,
        _: &'a Request,
    ) -> Pending<'a, io::Result<Export>> {
        Box::pin(async move {
            snapshot(&group.and_then(RunningGroup::kv).ok_or(io::ErrorKind::NotFound)?.reader())
        })
    }

    fn stopped(&self, stopped: &Stopped<'_>) -> io::Result<Export> {
        snapshot(
            &OfflineMember::replay(stopped.replica, KvBinding::default(), stopped.keys)
                .map_err(io::Error::other)?,
        )
    }
}

impl Exporter for EventualExporter {
    fn running<'a>(
        &'a self,
        _: Option<&'a RunningGroup>,
        request: &'a Request,
    ) -> Pending<'a, io::Result<Export>> {
        Box::pin(async move {
            let store = self.0.as_ref().ok_or(io::ErrorKind::NotFound)?.open(&request.keyspace).await;
            Ok(with_checksum(&EVENTUAL_MAGIC, store.map_err(io::Error::other)?.export().await?))
        })
    }

    fn stopped(&self, stopped: &Stopped<'_>) -> io::Result<Export> {
        Ok(with_checksum(&EVENTUAL_MAGIC, Store::export_stopped(stopped)?))
    }
}

fn snapshot(reader: &kv::Reader<StateEngine>) -> io::Result<Export> {
    let reader = reader.by(kv::Caller::Server);
    let state = reader.backup().map_err(io::Error::other)?;
    let write = move |out: &mut dyn io::Write| {
        let _keeps_engine_open = reader;
        etcd::write_snapshot(&state, out)
    };
    Ok(with_checksum(b"", Export::written_by(write)))
}
