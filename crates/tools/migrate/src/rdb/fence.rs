//! Keeps a Redis primary from acknowledging writes.
//!
//! A *pause* delays writes and ends by itself, so it is safe if this process dies. But the delayed writes run when it ends. A *fence*
//! refuses them, by demanding more replicas than any server has. `REPLICAOF` would not do: Sentinel undoes it, and a cluster's nodes
//! refuse it.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use redis_store::Reply;
use report::output;

use super::connection::{Connection, accepted, allowed, denied};
use super::listeners::is_blocked;
use super::primary::Primary;
use super::source::Server;
use super::writers::field;

/// Sentinel gets no answers during a pause, so this stays below the 5 s after which many are set to fail over.
pub(super) const PAUSE: Duration = Duration::from_secs(4);

/// A fence adds this to `min-replicas-to-write`, so that the server itself keeps the value to go back to.
const FENCE_REPLICAS: u64 = 1_000_000;
pub(super) const MIN_REPLICAS: &str = "min-replicas-to-write";
pub(super) const MAX_LAG: &str = "min-replicas-max-lag";

/// In earlier versions, scripts ignore `min-replicas-to-write`.
const VERSION_MIN: [u64; 3] = [6, 2, 7];

/// What all primaries of a source allow at a cut-over. Each text says why they allow no more.
pub(super) enum Fencing {
    /// A pause and a fence, so clients may write until the end.
    WithPause,
    /// A fence, once the writers have stopped.
    WithoutPause(String),
    /// No fence.
    Refused(String),
}

impl Fencing {
    /// Tries the commands of a fence and a pause, with arguments that change nothing.
    pub(super) async fn find(primaries: &[Primary]) -> io::Result<Fencing> {
        let mut found = Fencing::WithPause;
        for Primary { server, .. } in primaries {
            let mut connection = server.connect().await?;
            if let Err(why) = allowed(rehearse(&mut connection).await)? {
                return Ok(Fencing::Refused(why));
            }
            let pause = connection.probe(&[b"CLIENT", b"PAUSE", b"probe", b"WRITE"], "integer").await;
            if let Err(why) = allowed(pause)? {
                found = Fencing::WithoutPause(why);
            }
        }
        Ok(found)
    }

    pub(super) fn allows_fence(&self) -> bool {
        !matches!(self, Fencing::Refused(_))
    }

    /// Raises the fence at each primary, if that is allowed. Returns the words for how the source is left.
    pub(super) async fn raise(&self, connections: Vec<&mut Connection>) -> io::Result<String> {
        if let Fencing::Refused(why) = self {
            return Ok(format!("it is not fenced, because {why}"));
        }
        // Every attempt runs to its end, so that no fence is raised after a failure has lifted the others.
        let raised = join_all(connections.into_iter().map(raise)).await;
        let lifts: Vec<_> = raised.into_iter().collect::<io::Result<_>>()?;
        Ok(format!("the source now refuses writes (undo: {})", lifts[0]))
    }

    /// Lets a primary take writes again after a cut-over that has failed. It connects anew, since the failure may have broken the
    /// other connections.
    pub(super) async fn release(&self, server: &Server) {
        if !self.allows_fence() {
            return;
        }
        let released = async {
            let mut connection = server.connect().await?;
            let lifted = lift(&mut connection).await;
            unpause(&mut connection).await;
            lifted
        };
        if let Err(error) = released.await {
            output::warning(format_args!("cannot reset min-replicas-to-write at {}: {error}", server.0));
        }
    }
}

async fn rehearse(connection: &mut Connection) -> io::Result<()> {
    let info = connection.info().await?;
    if info.is_replica() {
        return Err(denied("it is a replica, and its primary would go on taking writes"));
    }
    if !info.is_at_least(&VERSION_MIN) {
        return Err(denied("before Redis 6.2.7, scripts would go on writing"));
    }
    if connection.setting(MAX_LAG).await? == 0 {
        return Err(denied("its min-replicas-max-lag is 0, which turns min-replicas-to-write off"));
    }
    match connection.ask(&[b"CONFIG", b"SET", MIN_REPLICAS.as_bytes(), b"probe"]).await? {
        Reply::Error(error) if error.contains("integer") => Ok(()),
        // A server that only imitates Redis may accept any setting, and ignore it.
        reply => accepted(reply, b"CONFIG").and(Err(denied(format!("it ignores {MIN_REPLICAS}")))),
    }
}

/// Delays writes, expiry and eviction. Reads go on.
pub(super) async fn pause(connection: &mut Connection, duration: Duration) -> io::Result<()> {
    let duration_ms = duration.as_millis().to_string();
    connection.call(&[b"CLIENT", b"PAUSE", duration_ms.as_bytes(), b"WRITE"]).await.map(drop)
}

/// Ends a pause early. If that fails, the pause ends by itself.
pub(super) async fn unpause(connection: &mut Connection) {
    connection.call(&[b"CLIENT", b"UNPAUSE"]).await.ok();
}

/// Makes the server refuse writes until it restarts. Returns the command that lifts the fence.
pub(super) async fn raise(connection: &mut Connection) -> io::Result<String> {
    let own = connection.setting(MIN_REPLICAS).await? % FENCE_REPLICAS;
    set_min_replicas(connection, FENCE_REPLICAS + own).await?;
    Ok(format!("CONFIG SET {MIN_REPLICAS} {own}"))
}

pub(super) async fn is_raised(connection: &mut Connection) -> io::Result<bool> {
    Ok(connection.setting(MIN_REPLICAS).await? >= FENCE_REPLICAS)
}

/// Gives an error to the clients of a `CLIENT LIST` that wait in commands such as `BLPOP`. Behind a fence, they would wait for ever.
pub(super) async fn unblock_clients(connection: &mut Connection, clients: &str) -> io::Result<()> {
    for id in clients.lines().filter(|client| is_blocked(client)).filter_map(|client| field(client, "id=")) {
        connection.call(&[b"CLIENT", b"UNBLOCK", id.as_bytes(), b"ERROR"]).await?;
    }
    Ok(())
}

/// Removes the server's fence, if it has one.
pub(super) async fn lift(connection: &mut Connection) -> io::Result<()> {
    let own = connection.setting(MIN_REPLICAS).await? % FENCE_REPLICAS;
    set_min_replicas(connection, own).await
}

async fn set_min_replicas(connection: &mut Connection, count: u64) -> io::Result<()> {
    let count = count.to_string();
    connection.call(&[b"CONFIG", b"SET", MIN_REPLICAS.as_bytes(), count.as_bytes()]).await.map(drop)
}
