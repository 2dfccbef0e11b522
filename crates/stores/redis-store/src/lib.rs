//! The Redis machine on a node: the `redis` model of keyspaces, a front-end's access to their shards on any member, and resharding.
//!
//! ```text
//!   front-end ──▶ Link ──┬──▶ Shard: this member's replica
//!                        └──▶ peer RPC ──▶ remote::Server on a host ──▶ Shard
//! ```
//!
//! Not here: serving any client protocol.

mod acl;
mod admission;
mod backup;
mod binding;
mod cut_off;
mod defragmentation;
mod export;
mod feed;
mod freeing;
mod history;
mod layout;
mod link;
mod model;
mod out_of_memory;
mod outcomes;
mod pieces;
mod planted;
mod reads;
mod remote;
mod reply;
mod reshard;
mod rights;
mod rounds;
mod saved_config;
mod service;
mod shard;
mod share;
mod shedding;
mod waiting;

pub use acl::{AclError, AclLogin, AclPassword, AclPermissions, AclRule, NamedPassword};
pub use admission::admit_command;
pub use backup::edits::KeyEdits;
pub use backup::fallback::{FALLBACK_LINK, FallbackQuery};
pub use backup::{RdbKeyspace, RedisImporter, check_databases, import_batches, key_batches};
pub use binding::Listener;
pub use cut_off::{Fallbacks, ORPHANED_FOLLOWERS, RememberedFallback, cut_off_from, orphaned_follower};
pub use defragmentation::{DefragmentationCounts, defragmentation_counts};
pub use feed::{Feed, FeedError, Resumption};
pub use freeing::{FreeingCounts, freeing_counts};
pub use history::note_flush;
pub use layout::layout_of;
pub use link::{Gauges, Link, LocalState, Observer, Trial};
pub use model::{MODEL, RedisModel};
pub use out_of_memory::name_true_limit;
pub use outcomes::{OutcomeWatch, Outcomes};
pub use remote::{ForwardedSessions, Leadership};
pub use reply::{MalformedReply, Reply, ReplyDecoder};
pub use reshard::{ReshardError, begin_reshard, cancel_reshard, current_layout};
pub use rights::{allows_key, is_deniable, refusal_of, rights_from};
pub use rounds::{Answer, Company, Label, Receipt, Replies, are_plain_writes};
pub use service::start;
pub use shard::{Mode, RunError, Shard, Summary, unix_ms};
