//! etcd's protobuf messages, and a gRPC client for each of its services.
//!
//! `generated/` comes from `proto/`: `UPDATE_PROTO=1 cargo test -p proto-codegen --features generate` writes it. `bytes` fields share the memory of the
//! message that they came in.
//!
//! The typed clients only encode and decode. All calls go through [`Grpc`], which carries encoded messages, so tonic's call path is
//! compiled once and not for each method in each crate.

mod channel;
mod codec;
mod grpc;
mod reply_mode;
mod response;

pub use channel::Channel;
pub use codec::{BytesCodec, Unary, decode, encode};
pub use grpc::Grpc;
use grpc::typed_client;
pub use reply_mode::ReplyMode;
pub use response::{Call, Streaming};

/// Every service and message of etcd's API, as an encoded `FileDescriptorSet`, with field names as etcd spells them.
pub const API_DESCRIPTION: &[u8] = include_bytes!("generated/descriptors.bin");

/// The store's pairs and events.
#[allow(missing_docs, clippy::all)]
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// Permissions, users and roles.
#[allow(missing_docs, clippy::all)]
pub mod authpb {
    include!("generated/authpb.rs");
}

/// How etcd's files hold leases.
#[allow(missing_docs, clippy::all)]
pub mod leasepb {
    include!("generated/leasepb.rs");
}

/// Althing's additions: importing history, and grants with a scope.
#[allow(missing_docs, clippy::all)]
pub mod althingpb {
    include!("generated/althingpb.rs");
}

/// KV, Watch, Lease, Cluster, Maintenance, Auth.
#[allow(missing_docs, clippy::all)]
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// Lock.
#[allow(missing_docs, clippy::all)]
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// Election.
#[allow(missing_docs, clippy::all)]
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

/// gRPC's health-checking protocol.
#[allow(missing_docs, clippy::all)]
pub mod health {
    include!("generated/grpc.health.v1.rs");
}

/// The gRPC metadata that has `RoleGet` list only the permissions without a scope, and not also those of its keyspace.
pub const UNSCOPED_METADATA: &str = "althing-unscoped";

/// The gRPC metadata of a refusal that is only this member's. The request had no effect, and another member may serve it.
pub const MEMBER_REFUSAL_METADATA: &str = "althing-member-refusal";
