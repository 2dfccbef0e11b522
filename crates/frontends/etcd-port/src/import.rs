//! The Import RPC, an extension of ours: writes another cluster's history with its original revisions.

use etcd_machine::{Command, EventKind, ImportedChange, KeyValue};
use etcd_proto::{althingpb as pb, mvccpb};
use etcd_store::Feature;
use tonic::Status;

use crate::call::Call;
use crate::context::ServerContext;
use crate::errors;

pub(crate) async fn import(
    context: &ServerContext,
    call: Call,
    request: pb::ImportRequest,
) -> Result<pb::ImportResponse, Status> {
    let changes = request.events.into_iter().map(change).collect();
    let compacted =
        if request.compacted != 0 && can_compact(context, &call).await? { request.compacted } else { 0 };
    let command =
        Command::Import(etcd_machine::ImportRequest { changes, revision: request.revision, compacted });
    let (_, revision) = context.propose(&call, command).await?;
    Ok(pb::ImportResponse { header: Some(context.header(revision)) })
}

/// Whether the keyspace's version lets an import compact. If not, the importer's own compaction follows in another entry.
async fn can_compact(context: &ServerContext, call: &Call) -> Result<bool, Status> {
    // A restore fills a keyspace that it has just created, and a new group gets the cluster's version only a moment later.
    let raised =
        context.handle.raise_version(context.cluster().handle.version(), context.timeout(call)).await;
    raised.map_err(errors::of_propose)?;
    Ok(context.handle.version().has(Feature::CompactingImports))
}

fn change(event: mvccpb::Event) -> ImportedChange {
    let kv = event.kv.unwrap_or_default();
    let is_gone = event.r#type == i32::from(mvccpb::event::EventType::Delete);
    let gone = KeyValue { key: kv.key, mod_revision: kv.mod_revision, ..KeyValue::default() };
    if is_gone {
        return ImportedChange { kind: EventKind::Delete, kv: gone };
    }
    let kv = KeyValue {
        create_revision: kv.create_revision,
        version: kv.version,
        value: kv.value,
        lease: kv.lease,
        ..gone
    };
    ImportedChange { kind: EventKind::Put, kv }
}
