//! Ends a waiting read or a streamed response when its caller loses the route's access. An idle one wakes only when users change.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Fuse;
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Frame};

use super::route::Pending;
use crate::http::{ApiError, Body};

/// How soon a check is repeated that could not read the users.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Checks the access of an admitted caller again.
pub trait Recheck: Send + Sync {
    /// Whether the caller would be admitted now.
    ///
    /// # Errors
    /// A status of 4xx is a revocation. Any other says that the users cannot be read for a moment.
    fn check(&self) -> Result<(), ApiError>;

    /// Returns when users or roles may have changed since this call.
    fn changed(&self) -> Pending<'static, ()>;
}

struct CheckedBody {
    body: Body,
    recheck: Arc<dyn Recheck>,
    revoked: Fuse<Pending<'static, ApiError>>,
}

/// The result of `read`, if the caller still has access then.
pub(super) async fn unless_revoked<T>(
    recheck: &dyn Recheck,
    read: impl Future<Output = T>,
) -> Result<T, ApiError> {
    tokio::select! {
        biased;
        result = read => revocation(recheck).map_or(Ok(result), Err),
        refusal = revoked(recheck) => Err(refusal),
    }
}

/// A body that fails instead of sending more after a revocation. A complete one is returned as it is.
pub(super) fn until_revoked(recheck: Arc<dyn Recheck>, body: Body) -> Body {
    if body.is_end_stream() || body.size_hint().exact().is_some() {
        return body;
    }
    let watched = recheck.clone();
    let revoked = async move { revoked(&*watched).await }.boxed().fuse();
    CheckedBody { body, recheck, revoked }.boxed_unsync()
}

fn revocation(recheck: &dyn Recheck) -> Option<ApiError> {
    recheck.check().err().filter(|refusal| refusal.status.is_client_error())
}

async fn revoked(recheck: &dyn Recheck) -> ApiError {
    loop {
        let changed = recheck.changed();
        match recheck.check() {
            Ok(()) => changed.await,
            Err(refusal) if refusal.status.is_client_error() => return refusal,
            Err(_) => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}

impl HttpBody for CheckedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let refusal = match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(frame) => match revocation(&*self.recheck) {
                None => return Poll::Ready(frame),
                Some(refusal) => refusal,
            },
            Poll::Pending => std::task::ready!(self.revoked.poll_unpin(cx)),
        };
        Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::PermissionDenied, refusal.message))))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::stream;
    use http_body_util::StreamBody;
    use tokio::sync::watch;

    use super::*;

    #[sim_test::test]
    async fn an_idle_read_is_checked_once_for_each_change_of_users() {
        let users = Users::default();
        let mut read = Box::pin(unless_revoked(&users, pending::<()>()));
        for checks in 1..=3 {
            assert_eq!(read.as_mut().now_or_never(), None);
            assert_eq!(read.as_mut().now_or_never(), None);
            assert_eq!(users.checks.get(), checks);
            users.refusal.send_replace(None);
        }
        users.refusal.send_replace(Some(ApiError::denied("revoked")));
        assert_eq!(read.now_or_never(), Some(Err(ApiError::denied("revoked"))));
    }

    #[sim_test::test]
    async fn an_idle_stream_ends_at_a_revocation_that_could_not_be_read_at_first() {
        let users = Arc::new(Users::default());
        let idle = StreamBody::new(stream::pending::<io::Result<Frame<Bytes>>>());
        let mut body = until_revoked(users.clone(), idle.boxed_unsync());
        users.refusal.send_replace(Some(ApiError::unavailable("a checkpoint is installed")));
        assert!(body.frame().now_or_never().is_none());

        users.refusal.send_if_modified(|refusal| {
            *refusal = Some(ApiError::denied("revoked"));
            false
        });
        assert_eq!(body.frame().await.unwrap().unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }

    #[derive(Default)]
    struct Users {
        refusal: watch::Sender<Option<ApiError>>,
        checks: metrics::Counter,
    }

    impl Recheck for Users {
        fn check(&self) -> Result<(), ApiError> {
            self.checks.add(1);
            self.refusal.borrow().clone().map_or(Ok(()), Err)
        }

        fn changed(&self) -> Pending<'static, ()> {
            let mut changes = self.refusal.subscribe();
            Box::pin(async move { changes.changed().await.unwrap() })
        }
    }
}
