//! Login: passwords, throttling of failed attempts, and tokens. The table of users is kept by the caller.

mod bearer;
mod elliptic;
mod jwt;
mod passwords;
mod tokens;

pub use bearer::Bearer;
pub use jwt::{Jwt, JwtError};
pub use passwords::{PasswordError, Passwords, decode_hash};
pub use tokens::Tokens;
