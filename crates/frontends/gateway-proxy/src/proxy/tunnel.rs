//! Copies bytes both ways, for upgrades and TCP. A half-close is passed on.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gateway_routes::Route;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serving::routes::Pending;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use types::Time;
use types::sync::lock;

use super::context::Shared;
use crate::upstream::{Lease, Upstream};
use crate::util::{Stream, now, sleep_until};

/// A buffer starts small, for the sake of idle tunnels, and doubles whenever a read fills it.
const BUFFER_BYTES_MIN: usize = 2 << 10;
const BUFFER_BYTES_MAX: usize = 64 << 10;
const HEALTH_CHECK_EVERY: Duration = Duration::from_millis(500);

/// Ends when the backend of `lease` has been out of the route for its `close_after`. `None` if the route has no such limit.
pub(super) fn closing(shared: &Shared, route: &Route, lease: &Lease) -> Option<Pending<'static, ()>> {
    let grace = route.timeouts.close_after?;
    let (table, name, token, backend) =
        (shared.table.clone(), route.name.clone(), lease.ticket.token, lease.backend.clone());
    // The route in force is asked, because a changed route has other pools.
    let is_served = move || {
        let route = table.load().as_ref().and_then(|table| table.by_name.get(&name).cloned());
        let is_here = |pool: &Arc<Upstream>| {
            pool.healthy_backend(token).is_some_and(|it| it.authority == backend.authority)
        };
        route.is_some_and(|route| route.pools.iter().any(is_here))
    };
    Some(Box::pin(async move {
        let mut served_at = now();
        loop {
            tokio::time::sleep(HEALTH_CHECK_EVERY).await;
            if is_served() {
                served_at = now();
            } else if now().since(served_at) >= grace + HEALTH_CHECK_EVERY {
                return;
            }
        }
    }))
}

/// Joins two connections once both have switched protocols. `held` is dropped at the end.
pub(super) async fn join_upgrades(
    client: OnUpgrade,
    backend: OnUpgrade,
    idle_timeout: Option<Duration>,
    closing: Option<Pending<'static, ()>>,
    held: impl Send,
) {
    if let Ok((client, backend)) = tokio::try_join!(client, backend) {
        join(Box::new(TokioIo::new(client)), Box::new(TokioIo::new(backend)), idle_timeout, closing).await;
    }
    drop(held);
}

/// Returns the bytes that went to the client.
pub(super) async fn join(
    client: Stream,
    backend: Stream,
    idle_timeout: Option<Duration>,
    closing: Option<Pending<'static, ()>>,
) -> u64 {
    let ((from_client, to_client), (from_backend, to_backend)) =
        (tokio::io::split(client), tokio::io::split(backend));
    let (last_active, mut up, mut down) = (Mutex::new(now()), 0, 0);
    let both = async {
        tokio::try_join!(
            pump(from_client, to_backend, &last_active, &mut up),
            pump(from_backend, to_client, &last_active, &mut down)
        )
    };
    tokio::select! {
        _ = both => {}
        () = idle(&last_active, idle_timeout) => {}
        Some(()) = async { closing?.await; Some(()) } => {}
    }
    down
}

async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    last_active: &Mutex<Time>,
    count: &mut u64,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES_MIN);
    loop {
        match from.read_buf(&mut buffer).await {
            Ok(1..) => {}
            // Many TLS peers close without a close_notify.
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
            Ok(0) | Err(_) => return to.shutdown().await,
        }
        to.write_all(&buffer).await?;
        to.flush().await?;
        *count += buffer.len() as u64;
        *lock(last_active) = now();
        let wanted =
            if buffer.len() == buffer.capacity() { (2 * buffer.len()).min(BUFFER_BYTES_MAX) } else { 0 };
        buffer.clear();
        buffer.reserve_exact(wanted);
    }
}

async fn idle(last_active: &Mutex<Time>, timeout: Option<Duration>) {
    let Some(timeout) = timeout else { return std::future::pending().await };
    loop {
        let deadline = *lock(last_active) + timeout;
        if deadline <= now() {
            return;
        }
        sleep_until(deadline).await;
    }
}
