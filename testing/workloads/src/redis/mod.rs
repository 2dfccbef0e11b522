//! Keyspaces that speak Redis' protocol.

mod abandoned;
mod acl;
mod cache;
mod channel;
mod claims;
mod counter;
mod expiry;
mod followers;
mod growth;
mod keys;
mod large_requests;
mod listings;
mod memory_only;
mod polls;
mod removals;
mod scripts;
mod sentinels;
mod structures;

pub use abandoned::Abandoned;
pub use acl::AclUsers;
pub use cache::Cache;
pub use channel::Channel;
pub use claims::Claims;
pub use expiry::Expiry;
pub use followers::{Fallback, Followers};
pub use growth::Growth;
pub use keys::RedisKeys;
pub use large_requests::LargeRequests;
pub use listings::Listings;
pub use memory_only::{Absence, MemoryOnly, Outages, Restart};
pub use polls::Polls;
pub use removals::Removals;
pub use scripts::Scripts;
pub use sentinels::Sentinels;
pub use structures::Structures;
