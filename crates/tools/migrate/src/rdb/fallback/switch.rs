//! `althing fallback switch`. The keyspace is sealed before the server is promoted, so the two never both take writes.

use std::time::{Duration, Instant};

use client::Client;
use futures_util::future::LocalBoxFuture;
use redis_machine::fallback::{NAME_PREFIX, Step};
use report::failure::{Failure, Outcome};
use report::output;
use serde_json::json;
use tokio::time::timeout;

use super::comparison::Comparison;
use super::keyspace::Keyspace;
use super::readiness;
use super::remote::{ANNOUNCED, Access, Remote, own_address};
use super::sentinels::Sentinels;
use crate::rdb::endpoint;

/// If this process dies before the seal, the keyspace takes writes again after this time.
const FENCE_MS: u32 = 15_000;

/// How long a forced switch waits for a cluster that may be lost.
const FORCED_WAIT: Duration = Duration::from_secs(10);

/// Makes the keyspace read-only, and lets its fallback take writes. With `is_forced` it compares nothing, and does without the cluster.
///
/// # Errors
/// The server is not the fallback, is not current or ready, or differs; the keyspace then goes on taking writes. Or a Sentinel cannot be reached.
pub fn switch<'a>(client: &'a Client, access: &'a Access, is_forced: bool) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let mut server = Remote::connect(endpoint(access.url.expose(), &access.credentials)?).await?;
        let announced = server.setting(ANNOUNCED).await?;
        let mut sentinels = Sentinels::find(&server.endpoint, &access.sentinel_login).await;
        let sealed = match is_forced {
            true => seal_if_possible(client, &mut server, &announced).await?,
            false => Some(seal_when_equal(client, &mut server, &announced).await?),
        };
        promote(&mut server, &announced)
            .await
            .map_err(|it| it.next("neither side may take writes now; run this again"))?;
        let address = server.endpoint.to_string();
        let resumed = sentinels.resume().await.and_then(|()| sentinels.check_complete());
        readiness::await_writable(&mut server).await?;
        resumed.inspect_err(|_| eprintln!("{address} takes writes"))?;
        match sealed {
            _ if client.json => output::json(&json!({ "server": address, "fenced": sealed.is_some() })),
            Some(keyspace) => output::line(format_args!(
                "{address} takes writes; the keyspace {} is read-only",
                keyspace.name
            )),
            None => output::line(format_args!("{address} takes writes; the keyspace is not fenced")),
        }
    })
}

/// The keyspace, if the server is its fallback. A server that was promoted has given up its name.
async fn open_keyspace(
    client: &Client,
    address: &str,
    announced: &str,
    is_master: bool,
) -> Result<Keyspace, Failure> {
    let keyspace = Keyspace::open(client).await?;
    let known = keyspace.registration()?;
    if known.name != announced && !(is_master && known.address == address) {
        return Err(Failure::new(format_args!(
            "{address} is not the fallback that the keyspace has registered, at {}",
            known.address
        )));
    }
    Ok(keyspace)
}

async fn seal_when_equal(client: &Client, server: &mut Remote, announced: &str) -> Result<Keyspace, Failure> {
    let is_master = server.info().await?.get("role") == "master";
    let keyspace = open_keyspace(client, &server.endpoint.to_string(), announced, is_master).await?;
    if is_master && keyspace.record.is_sealed() {
        return Ok(keyspace);
    }
    keyspace.drain().await?;
    if let excess @ 1.. = readiness::check(server).await? {
        output::warning(format_args!(
            "the server is a full cache, and will evict about {}",
            output::size(excess)
        ));
    }
    eprintln!("comparing the fallback with the keyspace");
    let mut comparison = Comparison::begin(&keyspace, server).await?;
    let (id, started): (u64, _) = (rand::random(), Instant::now());
    let fenced = async {
        keyspace.change(Step::Fence { id, duration_ms: FENCE_MS }).await?;
        keyspace.drain().await?;
        comparison.finish(&keyspace, server, started + Duration::from_millis(FENCE_MS.into())).await?;
        readiness::check(server).await?;
        if server.info().await?.get("master_link_status") != "up" {
            return Err(Failure::new("the fallback has just lost its connection").next("run this again"));
        }
        keyspace.change(Step::Seal(id)).await
    };
    if let Err(failure) = fenced.await {
        if let Err(other) = keyspace.change(Step::Release(id)).await {
            output::warning(format_args!("the keyspace may still be fenced: {}", other.what()));
        }
        return Err(failure);
    }
    eprintln!(
        "compared {} keys: none differs; fencing and draining took {} ms",
        comparison.keys,
        started.elapsed().as_millis()
    );
    Ok(keyspace)
}

async fn seal_if_possible(
    client: &Client,
    server: &mut Remote,
    announced: &str,
) -> Result<Option<Keyspace>, Failure> {
    let (address, is_master) = (server.endpoint.to_string(), server.info().await?.get("role") == "master");
    if !is_master && !announced.starts_with(NAME_PREFIX) {
        return Err(Failure::new(format_args!("{address} is not the fallback of any keyspace")));
    }
    output::warning("nothing is compared, and the server may lack acknowledged writes");
    if !is_master && let Err(failure) = readiness::check(server).await {
        output::warning(failure.what());
    }
    let seal = async {
        let keyspace = open_keyspace(client, &address, announced, is_master).await?;
        let id = rand::random();
        keyspace.change(Step::Fence { id, duration_ms: FENCE_MS }).await?;
        keyspace.change(Step::Seal(id)).await.map(|()| keyspace)
    };
    match timeout(FORCED_WAIT, seal)
        .await
        .unwrap_or_else(|_| Err(Failure::new("the cluster does not answer")))
    {
        Ok(keyspace) => {
            if let Err(failure) = keyspace.drain().await {
                output::warning(failure.what());
            }
            Ok(Some(keyspace))
        }
        Err(failure) => {
            output::warning(format_args!(
                "cannot fence the keyspace, so keep its clients away: {}",
                failure.what()
            ));
            Ok(None)
        }
    }
}

async fn promote(server: &mut Remote, announced: &str) -> Result<(), Failure> {
    if !announced.starts_with(NAME_PREFIX) {
        return Ok(());
    }
    server.call(&["REPLICAOF", "NO", "ONE"]).await?;
    // After a later failover it follows one of its own replicas, which does not know the keyspace's login.
    let login = server.endpoint.login.clone();
    server.set_identity(own_address(announced), &login).await?;
    server.save_settings().await;
    Ok(())
}
