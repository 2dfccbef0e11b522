//! Login: passwords, throttling of failed attempts, and tokens. The table of users is kept by the caller.

mod bearer;
mod elliptic;
mod jwt;
mod passwords;
mod tokens;

pub(crate) use bearer::Bearer;
pub use jwt::{Jwt, JwtError};
pub(crate) use passwords::{Passwords, hashed};
pub(crate) use tokens::Tokens;
