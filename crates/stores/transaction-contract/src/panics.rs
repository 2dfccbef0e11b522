//! Tells a broken invariant from other panics.
//!
//! A panic in a database's driver fails one call, and any other panic in a request's handler fails one request. A broken invariant
//! means that the leader's memory cannot be trusted. Wherever it breaks, the epoch ends, and the next one starts from the stored records.

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::Poll;

use serving::routes::Pending;
use types::BrokenInvariant;

/// The name under which the supervisor reports the failures of an epoch's tasks and requests.
pub const TASK: &str = "transaction";

/// Runs a call that leaves the coordinator. A panic in it is reported and becomes an error, unless it is a broken invariant.
pub async fn contain<T>(name: &'static str, mut call: Pending<'_, T>) -> Result<T, String> {
    match catch(call.as_mut()).await {
        Ok(output) => Ok(output),
        Err(panic) if is_broken_invariant(&*panic) => resume_unwind(panic),
        Err(panic) => supervisor::catch_panic_now(name, || resume_unwind(panic)),
    }
}

/// Runs a request's handler. A broken invariant in it is reported and becomes an error; any other panic passes. It allocates nothing.
pub async fn catch_broken_invariant<F: Future>(handler: Pin<&mut F>) -> Result<F::Output, String> {
    match catch(handler).await {
        Ok(output) => Ok(output),
        Err(panic) if is_broken_invariant(&*panic) => {
            supervisor::catch_panic_now(TASK, || resume_unwind(panic))
        }
        Err(panic) => resume_unwind(panic),
    }
}

async fn catch<F: Future + ?Sized>(mut step: Pin<&mut F>) -> std::thread::Result<F::Output> {
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| step.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

fn is_broken_invariant(panic: &(dyn Any + Send)) -> bool {
    BrokenInvariant::from_panic(panic).is_some()
}
