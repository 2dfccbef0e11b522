//! Login: passwords, throttling of failed attempts, and tokens. The table of users is kept by the caller.

mod bearer;
mod elliptic;
mod guard;
mod jwt;
pub mod lasting;
mod passwords;
mod policy;
mod throttle;
mod tokens;

pub use bearer::Bearer;
pub use guard::{KeyspaceGuard, Purpose};
pub use jwt::{Jwt, JwtError};
pub use passwords::{PasswordError, Passwords, decode_hash};
pub use policy::{PortAuth, PortDemands, PortPolicy};
pub use tokens::{TokenInUse, Tokens};
