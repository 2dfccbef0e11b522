//! The handlers of this member.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use sim_hooks::Request;
use tokio::sync::watch;
use types::sync::IgnorePoison;

use crate::declined::Declined;
use crate::error::{CallError, Cause};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::stream::Stream;

/// An encoded response, or why the request was not acted on.
pub(crate) type Answer = Pin<Box<dyn Future<Output = Result<Bytes, Cause>> + Send>>;

/// Takes an accepted stream.
pub(crate) type StreamTaker = Box<dyn FnOnce(Stream) + Send>;

/// A handler of encoded requests.
pub(crate) enum Handler {
    Call(Box<dyn Fn(Bytes) -> Answer + Send + Sync>),
    Stream(Box<dyn Fn(Bytes) -> Result<StreamTaker, Cause> + Send + Sync>),
}

pub(crate) struct Route {
    pub(crate) scope: u64,
    pub(crate) name: &'static str,
    pub(crate) handler: Handler,
    /// Closes when the registration is dropped.
    registered: watch::Receiver<()>,
}

#[derive(Clone, Default)]
pub(crate) struct Registry(Arc<RwLock<Vec<Arc<Route>>>>);

/// Keeps a method served. Dropping it also cancels the method's running calls; open streams go on.
#[must_use = "the method is served only while this exists"]
pub struct Registration {
    registry: Registry,
    route: Arc<Route>,
    _registered: watch::Sender<()>,
}

impl Registry {
    pub(crate) fn add(&self, scope: u64, name: &'static str, handler: Handler) -> Registration {
        let (sender, registered) = watch::channel(());
        let route = Arc::new(Route { scope, name, handler, registered });
        self.0.write().ignore_poison().push(route.clone());
        Registration { registry: self.clone(), route, _registered: sender }
    }

    /// The newest route of `scope` with this name.
    pub(crate) fn find(&self, scope: u64, name: &str) -> Option<Arc<Route>> {
        let routes = self.0.read().ignore_poison();
        routes.iter().rfind(|route| route.scope == scope && route.name == name).cloned()
    }
}

impl Route {
    /// Lets in another member's request, unless a simulated fault refuses it.
    pub(crate) fn admit(&self) -> Result<(), CallError> {
        match sim_hooks::is_failing(Request::PeerCall, self.name) {
            true => Err(CallError::NotSent(Cause::DeclinedBecause(Declined::new("a simulated fault")))),
            false => Ok(()),
        }
    }

    /// Awaits what this route's handler has returned, unless the route is unregistered first.
    pub(crate) async fn finish(&self, answer: Answer) -> Result<Bytes, CallError> {
        let mut registered = self.registered.clone();
        tokio::select! {
            biased;
            answer = supervisor::catch_panic(self.name, answer) => match answer {
                Ok(Ok(response)) if response.len() > MESSAGE_BYTES_MAX => Err(CallError::Unknown(Cause::TooLarge)),
                Ok(answer) => answer.map_err(CallError::NotSent),
                // It has been reported. The protocol has no status for it.
                Err(_panic) => Err(CallError::Unknown(Cause::Disconnected)),
            },
            _ = registered.changed() => Err(CallError::Unknown(Cause::Declined)),
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut routes = self.registry.0.write().ignore_poison();
        routes.retain(|route| !Arc::ptr_eq(route, &self.route));
    }
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Registration").field(&self.route.name).finish()
    }
}
