//! Load balancing as pure state machines: policies, outlier ejection, circuit breaker, retry budget and rate limiter.
//!
//! ```text
//!   request ─▶ RateLimiter ─▶ Breaker ─▶ Pool::pick ─▶ backend ─▶ Pool::report ─▶ RetryBudget ─▶ Pool::pick …
//! ```
//!
//! Time and randomness are arguments, so the gateway and [`compare`] run the same code.
//! Not here: sockets, HTTP, and where the list of backends comes from (`gateway-proxy`).

mod breaker;
mod budget;
pub mod compare;
mod policy;
mod pool;
mod rate;
mod split;

pub use breaker::{Breaker, BreakerConfig, BreakerState, Permit};
pub use budget::RetryBudget;
pub use policy::{Policy, UnknownPolicy, hash};
pub use pool::{
    BackendId, Census, Duty, Member, Outcome, OutlierConfig, Pool, PoolConfig, Probe, Query, Stuck, Ticket,
};
pub use rate::{Gcra, RateLimiter};
pub use split::ReadWriteSplit;
