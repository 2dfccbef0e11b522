//! Faults inside a process: buggify points, and single requests that fail.

use std::sync::{Mutex, OnceLock};

use types::Buggify;
use types::sync::lock;

use super::is_simulated;
use crate::Request;

/// `None` while buggify points are off.
static BUGGIFY: Mutex<Option<Enabled>> = Mutex::new(None);
static FAILS: OnceLock<fn(Request, &str) -> bool> = OnceLock::new();

struct Enabled {
    seed: u64,
    handed_out: Vec<Buggify>,
}

/// Enables the buggify points that `seed` draws, for the replicas that start from now on.
pub fn enable_buggify(seed: u64) {
    *lock(&BUGGIFY) = Some(Enabled { seed, handed_out: Vec::new() });
}

/// Stops all buggify points, so that time limits can be checked.
pub fn rest_buggify() {
    let enabled = lock(&BUGGIFY).take();
    enabled.iter().flat_map(|it| &it.handed_out).for_each(Buggify::rest);
}

/// The buggify points of a replica that starts now.
pub fn buggify() -> Buggify {
    let mut enabled = lock(&BUGGIFY);
    let Some(Enabled { seed, handed_out }) = enabled.as_mut() else { return Buggify::default() };
    let points = Buggify::draw(*seed, handed_out.len() as u64);
    handed_out.push(points.clone());
    points
}

/// Lets `fails` decide about each request. It is called on a thread of the process that would serve the request.
///
/// # Panics
/// It is called twice.
pub fn fail_requests(fails: fn(Request, &str) -> bool) {
    FAILS.set(fails).expect("only one function decides");
}

/// Whether a fault makes this process refuse the request with this name, without acting on it.
#[inline]
pub fn is_failing(kind: Request, name: &str) -> bool {
    is_simulated() && FAILS.get().is_some_and(|fails| fails(kind, name))
}
