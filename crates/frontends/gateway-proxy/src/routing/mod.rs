//! The routes in force, and how they follow the store.

mod active;
mod follower;
mod former;
mod host;
mod rate;
mod slots;
mod table;
mod view;

pub(crate) use active::ActiveRoute;
pub(crate) use follower::Follower;
pub(crate) use host::{AMBIGUOUS, DOT_SEGMENT, HostRoutes};
pub(crate) use slots::RouteSlot;
pub(crate) use table::{Placement, SharedTable};
pub(crate) use view::View;
