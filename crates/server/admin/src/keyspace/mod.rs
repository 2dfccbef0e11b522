//! The JSON API behind `althing keyspace` and `althing members drain`.

mod grants;
mod load;
mod moves;
mod placement;
mod ports;
mod reshard;
mod routes;
mod users;

pub(crate) use grants::opened_keyspace;
pub use load::LoadRoutes;
pub use placement::PlacementRoutes;
pub(crate) use placement::describe as describe_placement;
pub use reshard::ReshardRoutes;
pub use routes::KeyspaceRoutes;
pub(crate) use routes::refusal;
