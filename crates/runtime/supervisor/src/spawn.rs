//! Tokio's ways to start a task, compiled once.
//!
//! Tokio compiles its task machinery again for each type of future or closure. These functions box the work first, so
//! all callers share one copy. A task that starts with every request should call Tokio directly, and save the box.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};

use crate::Task;

type AnyOutput = Box<dyn Any + Send>;

/// The result of [`spawn_blocking`]. The work goes on if this is dropped.
#[derive(Debug)]
pub struct BlockingHandle<T> {
    task: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

/// Like [`tokio::spawn`].
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

/// Like [`JoinSet::spawn`].
pub fn spawn_in(tasks: &mut JoinSet<()>, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
    spawn_boxed_in(tasks, Box::pin(task))
}

/// Like [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BlockingHandle<T> {
    BlockingHandle { task: spawn_boxed_blocking(Box::new(|| Box::new(work()))), output: PhantomData }
}

/// Returns the output of a joined task, or `None` if it was cancelled.
///
/// # Panics
/// With the task's own panic, so that the supervisor of the joining task reports it and starts the service again.
pub fn propagate_panic<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined.map_err(JoinError::try_into_panic) {
        Ok(output) => Some(output),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_cancelled)) => None,
    }
}

impl<T: 'static> Future for BlockingHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        poll_output(&mut self.task, context)
            .map_ok(|output| *output.downcast().expect("the work returns a T"))
    }
}

fn spawn_boxed(task: Task<'static>) -> JoinHandle<()> {
    tokio::spawn(task)
}

fn spawn_boxed_in(tasks: &mut JoinSet<()>, task: Task<'static>) -> AbortHandle {
    tasks.spawn(task)
}

fn spawn_boxed_blocking(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}

fn poll_output(
    task: &mut JoinHandle<AnyOutput>,
    context: &mut Context<'_>,
) -> Poll<Result<AnyOutput, JoinError>> {
    Pin::new(task).poll(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[sim_test::test]
    async fn blocking_work_returns_its_value_or_its_panic() {
        assert_eq!(spawn_blocking(|| vec![1, 2]).await.unwrap(), [1, 2]);

        let error = spawn_blocking::<()>(|| panic!("a bug")).await.unwrap_err();
        assert_eq!(error.into_panic().downcast_ref(), Some(&"a bug"));
    }

    #[sim_test::test]
    async fn blocking_work_runs_without_being_awaited() {
        let (sender, done) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(|| sender.send(())));
        done.await.unwrap();
    }
}
