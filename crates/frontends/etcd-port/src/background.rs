//! Starts the state and the background work behind one keyspace's services.

use std::sync::Arc;

use etcd_store::Handle;
use serving::Tasks;

use crate::compactor::auto_compact;
use crate::config::ServerConfig;
use crate::context::{OtherKeyspace, ServerContext};
use crate::watch::dispatch;
use crate::{admission, quota};

/// Starts watch dispatch, the quotas and automatic compaction as `tasks`.
pub(crate) fn start(
    handle: Handle,
    config: ServerConfig,
    other: Option<OtherKeyspace>,
    tasks: &mut Tasks,
) -> Arc<ServerContext> {
    // The services' rows have shares of their own.
    if other.as_ref().is_none_or(|other| other.group.keyspace != keyspaces::SYSTEM) {
        handle.limit_prefixes(config.prefix_quotas.iter());
    }
    if config.lease_checkpoints {
        handle.enable_lease_checkpoints();
    }
    let events_to_count = handle.subscribe();
    let context = Arc::new(ServerContext::new(handle, config, other, tasks.shutdown()));
    tasks.spawn(serving::supervise("watch dispatch", context.clone(), dispatch));
    tasks.spawn(serving::supervise(
        "quota checks",
        context.clone(),
        |context: Arc<ServerContext>| async move {
            quota::monitor(&context.quota, &context.handle, &context.shutdown).await
        },
    ));
    tasks.spawn({
        let context = context.clone();
        async move {
            let (quotas, reader) = (context.handle.prefix_quotas(), context.own_reader());
            admission::count(quotas, reader, events_to_count, &context.shutdown).await;
        }
    });
    tasks.spawn(serving::supervise("automatic compaction", context.clone(), auto_compact));
    context
}
