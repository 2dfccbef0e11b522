//! The Import RPC, an extension of ours: writes another cluster's history with its original revisions.

use etcd_machine::{Command, EventKind, ImportedChange, KeyValue};
use etcd_proto::{althingpb as pb, mvccpb};
use tonic::Status;

use crate::call::Call;
use crate::context::ServerContext;

pub(crate) async fn import(
    context: &ServerContext,
    call: Call,
    request: pb::ImportRequest,
) -> Result<pb::ImportResponse, Status> {
    let changes = request.events.into_iter().map(change).collect();
    let command = Command::Import(etcd_machine::ImportRequest { changes, revision: request.revision });
    let (_, revision) = context.propose(&call, command).await?;
    Ok(pb::ImportResponse { header: Some(context.header(revision)) })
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
