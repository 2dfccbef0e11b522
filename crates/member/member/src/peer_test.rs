//! Opens a new connection to each other member, for `doctor` and `can-stop`.
//!
//! An open connection outlives a name server, a firewall's rule and a certificate. Only a new one shows whether a restart would work.

use std::sync::Arc;
use std::time::Duration;

use api_types::peer_test::{PATH, PeerTest, TestedPeer};
use config::url::{Address, Url};
use futures_util::future::join_all;
use keyspaces::DiskFault;
use node::MemberInfo;
use service_kit::{Route, json};
use serving::routes::{Access, Operation, Schema, handler};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::Context;

/// The C library asks the second name server after 5 s.
const TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) fn route(context: &Context) -> Route {
    let operation = Operation::new("member", "testPeers", "Open a new connection to each other member")
        .response(200, "The outcome for each. No existing connection is affected.", Schema::of::<PeerTest>());
    // Any user may ask, so the tests take turns.
    let context = Arc::new(Mutex::new(context.clone()));
    let answer = handler(&context, async |context: Arc<Mutex<Context>>, _, _| {
        let context = context.lock().await;
        Ok(json::ok(&test(&context).await))
    });
    // A member that cannot reach its peers never catches up, and must still say why.
    Route::post(PATH, Access::LocalUser, Some(operation), answer)
}

async fn test(context: &Context) -> PeerTest {
    let default = context.keyspaces.default_store();
    let mut others = default.members();
    others.retain(|member| member.id != default.id());
    let tests: Vec<_> = others.into_iter().map(|member| test_peer(context, member)).collect();
    PeerTest {
        member: format!("{:x}", default.id().0),
        name: context.config.members.name.clone(),
        peers: join_all(tests).await,
        slow_sync_seconds: slow_sync_seconds(context),
        has_old_disk: default.has_old_disk() && default.is_recovering(),
    }
}

async fn test_peer(context: &Context, member: MemberInfo) -> TestedPeer {
    let attempt = async {
        look_up(&member.peer_urls).await?;
        // One lost packet can fail an attempt.
        match dial(context, &member).await {
            Err(_) => dial(context, &member).await,
            connected => connected,
        }
    };
    let outcome = timeout(TIMEOUT, attempt).await;
    let outcome = outcome
        .unwrap_or_else(|_| Err(format!("its name was not resolved or not dialed within {TIMEOUT:?}")));
    let name = if member.is_started() { member.name } else { member.peer_urls.join(",") };
    TestedPeer { id: format!("{:x}", member.id.0), name, error: outcome.err() }
}

/// The transport falls back to a name's last good addresses, which a new process does not have. So this asks the name server itself.
async fn look_up(urls: &[String]) -> Result<(), String> {
    let mut outcome = Ok(());
    for url in urls {
        let Ok(Url { address: Address::Tcp { host, port }, .. }) = Url::parse(url, "") else { continue };
        match tokio::net::lookup_host(format!("{host}:{port}")).await {
            Ok(_) => return Ok(()),
            Err(error) => outcome = Err(format!("cannot resolve {host}: {error}")),
        }
    }
    outcome
}

async fn dial(context: &Context, member: &MemberInfo) -> Result<(), String> {
    let (transport, id) = (context.keyspaces.default_store().transport().clone(), member.id);
    let dialed = serving::spawn_blocking(move || transport.try_dial(id)).await;
    dialed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// A member that serves reports its disk in its status, which is not served before it has caught up.
fn slow_sync_seconds(context: &Context) -> Option<f64> {
    context.keyspaces.default_store().waiting()?;
    let of_probe = context.keyspaces.disk_fault().map(|(DiskFault::Slow(time) | DiskFault::Hung(time))| time);
    let of_log = crate::health::recent_latencies(context, 50).log_sync;
    let seconds = of_probe.map(|time| time.as_secs_f64()).into_iter().chain(of_log).reduce(f64::max)?;
    // An election needs two syncs in sequence: the candidate's and a voter's.
    (2.0 * seconds >= context.config.election_timeout.as_secs_f64()).then_some(seconds)
}
