//! Lets a port say how its socket is to close, through the layers such as TLS that lie between them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// A choice that a connection's port shares with its socket. The default belongs to no socket, and has no effect.
#[derive(Clone, Debug, Default)]
pub struct Closing(Option<Arc<AtomicU8>>);

/// How a socket closes, if not in the ordinary way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseMode {
    /// The end of the stream leaves in the same segment as the next write.
    WithReply = 1,
    /// It closes when it is dropped, since the port has waited for the client already.
    AtOnce,
    /// The same with a reset, so that the client's next write fails. It discards what has not been sent.
    Reset,
}

impl Closing {
    pub(crate) fn shared() -> Closing {
        Closing(Some(Arc::default()))
    }

    pub(super) fn choose(&self, mode: CloseMode) {
        if let Some(choice) = &self.0 {
            choice.store(mode as u8, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(super) fn is(&self, mode: CloseMode) -> bool {
        self.0.as_ref().is_some_and(|choice| choice.load(Ordering::Relaxed) == mode as u8)
    }
}
