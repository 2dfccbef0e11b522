//! How a member reaches the replicas of a group, and reads their entries, checkpoints, digests, exports and cuts.
//!
//! ```text
//!   cut ──▶ captures ──▶ moment ──┐
//!   replicas ─────────────────────┴──▶ export ──▶ backups
//!   cut ──▶ hosts ──▶ entries, checkpoints, digests ──▶ the archive, and mirrors
//! ```
//!
//! Every member serves its own replicas through one [`Cluster`], and calls the others through it. The names of the calls begin with
//! `backup.`, `archive.` or `mirror.` where release 0.4.0 has them; those keep their formats.
//!
//! Not here: where the bytes go (`backup`, `archive`, `mirror`).

mod answer_sizes;
mod captures;
mod checkpoints;
mod cluster;
mod cut;
mod digests;
mod entries;
mod error;
mod export;
mod frames;
mod hosts;
mod moment;
mod planted;
mod replicas;
mod transfer;

pub use captures::Count;
pub use cluster::Cluster;
pub use cut::{Cut, Point};
pub use digests::{Digest, MirroredDigest};
pub use entries::{Entries, Wanted, fingerprint};
pub use error::{CallError, CutError, NoAnswer, ReadError};
pub use moment::{Basis, Moment};
pub use replicas::{Position, Positions, Replicas};
