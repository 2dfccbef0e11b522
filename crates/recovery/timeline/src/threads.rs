//! Lets the core and the state machines, which block, work with a store, which does not.

use futures_util::stream::{BoxStream, StreamExt};
use tokio::sync::{mpsc, oneshot};

use crate::Error;

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match supervisor::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(Error::Interrupted),
    }
}

/// On such a thread, waits for `request`.
pub(crate) fn wait_for<T: Send + 'static>(
    request: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let (sender, answer) = oneshot::channel();
    supervisor::spawn(async move { _ = sender.send(request.await) });
    answer.blocking_recv().map_err(|_| Error::Interrupted)?
}

/// On such a thread, runs a stream an item ahead of its consumer. `None` marks its end, so that an interruption is not taken for that.
pub(crate) fn read_ahead<T: Send + 'static>(
    mut items: BoxStream<'static, Result<T, Error>>,
) -> impl FnMut() -> Result<Option<T>, Error> {
    let (sender, mut receiver) = mpsc::channel(1);
    supervisor::spawn(async move {
        while let Some(item) = items.next().await {
            if sender.send(item.map(Some)).await.is_err() {
                return;
            }
        }
        while sender.send(Ok(None)).await.is_ok() {}
    });
    move || receiver.blocking_recv().unwrap_or(Err(Error::Interrupted))
}
