//! An HTTP service that keeps work open, by putting off one kind of call.

use std::sync::{Arc, Mutex, OnceLock};

use anyhow::ensure;
use types::sync::lock;

use super::{Members, patiently};

/// How a call is put off.
#[derive(Clone, Copy)]
pub enum Delay {
    /// It is answered with 425.
    TryLater,
    /// It gets no answer yet.
    Hang,
}

pub struct Service {
    pub url: String,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    has_delayed: OnceLock<()>,
    is_released: OnceLock<()>,
    /// The path and the body of each call that has succeeded.
    calls: Mutex<Vec<(String, String)>>,
}

impl Service {
    pub fn start(members: &Members, delayed_path: &'static str, delay: Delay) -> anyhow::Result<Service> {
        let state = Arc::new(State::default());
        let shared = state.clone();
        let address = workloads::server::serve_with_bodies(members.next(), move |target, body| {
            let path = target.split_once('?').map_or(target, |(path, _)| path);
            if path == delayed_path && shared.is_released.get().is_none() {
                shared.has_delayed.get_or_init(|| ());
                match delay {
                    Delay::TryLater => return 425,
                    Delay::Hang => *shared.is_released.wait(),
                }
            }
            lock(&shared.calls).push((path.to_owned(), body.to_owned()));
            200
        })?;
        Ok(Service { url: format!("http://{address}"), state })
    }

    pub fn await_delayed_call(&self) -> anyhow::Result<()> {
        patiently(|| {
            ensure!(self.state.has_delayed.get().is_some(), "the service is not called");
            Ok(())
        })
    }

    /// From now on, every call succeeds.
    pub fn release(&self) {
        self.state.is_released.get_or_init(|| ());
    }

    /// The bodies of the calls to `path`, without repetitions.
    pub fn bodies(&self, path: &str) -> Vec<String> {
        let mut bodies = Vec::new();
        for (called, body) in lock(&self.state.calls).iter() {
            if called == path && !bodies.contains(body) {
                bodies.push(body.clone());
            }
        }
        bodies
    }

    /// The same, once there are `count`.
    pub fn await_bodies(&self, path: &str, count: usize) -> anyhow::Result<Vec<String>> {
        patiently(|| {
            let bodies = self.bodies(path);
            ensure!(bodies.len() >= count, "{path} has got only {bodies:?}");
            Ok(bodies)
        })
    }
}
