//! The span of the last request about each transaction, so that the leader's calls to its branches join that request's trace.
//!
//! It is in memory only: after a change of leader, each call is a trace of its own.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rpc::{Codec, Method};
use service_kit::{Host, Store};
use trace_spans::Context;
use types::sync::lock;

/// Tells a member the parent for a gid.
const SHARE: Method<(String, Context), ()> = Method::new("dtm-trace", Codec::JSON, Codec::EMPTY);
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest that a traced request waits for the other members to hear of it.
const SHARE_WAIT: Duration = Duration::from_millis(50);
/// When this many have been added, those before them are forgotten.
const GENERATION_LEN: usize = 4096;

/// The newer and the older generation, by gid.
type Generations = [HashMap<String, Context>; 2];

#[derive(Clone, Default)]
pub(crate) struct Parents(Arc<Mutex<Generations>>);

impl Parents {
    pub(crate) fn start(host: &Host) -> Parents {
        let parents = Parents::default();
        let served = parents.clone();
        host.serve_peers(&SHARE, move |(gid, context)| {
            served.insert(gid, context);
            std::future::ready(Ok(()))
        });
        parents
    }

    /// Makes the current span the parent. A member that does not lead tells the others only if the client has sent a trace context.
    pub(crate) async fn set(&self, host: &Host, system: &Store, gid: &str, is_client_traced: bool) {
        let leads = system.leader() == Some(host.member_id());
        let Some(context) = (leads || is_client_traced).then(trace_spans::current).flatten() else { return };
        if leads {
            return self.insert(gid.to_owned(), context);
        }
        let (host, request) = (host.clone(), (gid.to_owned(), context));
        let shared =
            serving::spawn(async move { drop(host.ask_peers(&SHARE, &request, SHARE_TIMEOUT).await) });
        tokio::time::timeout(SHARE_WAIT, shared).await.ok();
    }

    pub(crate) fn get(&self, gid: &str) -> Option<Context> {
        self.lock().iter().find_map(|generation| generation.get(gid)).cloned()
    }

    fn insert(&self, gid: String, context: Context) {
        let [newer, older] = &mut *self.lock();
        if newer.len() == GENERATION_LEN {
            *older = std::mem::take(newer);
        }
        newer.insert(gid, context);
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        lock(&self.0)
    }
}
