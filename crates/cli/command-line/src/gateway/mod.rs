//! The gateway's commands: `althing gateway`, which runs one alone, and `althing route`.

mod route;
mod route_args;
mod route_file;
mod route_import;
mod route_prune;
mod standalone;

pub use route::run as run_route;
pub use route_args::RouteCommand;
pub use standalone::{GatewayArgs, run};
