//! etcd's messages and clients, generated from `proto/`: what goes over the wire, and nothing else.
//!
//! `bytes` fields share the memory of the message that they came in.
#![allow(missing_docs, clippy::all, clippy::unwrap_used)]

mod reply_mode;

pub use reply_mode::ReplyMode;

/// Every service and message of etcd's API, as an encoded `FileDescriptorSet`, with field names as etcd spells them.
pub const API_DESCRIPTION: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/gateway.bin"));

/// The store's pairs and events.
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// Permissions, users and roles.
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// How etcd's files hold leases.
pub mod leasepb {
    tonic::include_proto!("leasepb");
}

/// What etcd's API has no words for: importing history.
pub mod althingpb {
    tonic::include_proto!("althingpb");
}

/// KV, Watch, Lease, Cluster, Maintenance, Auth.
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// Lock.
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// Election.
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

/// gRPC's health-checking protocol.
pub mod health {
    tonic::include_proto!("grpc.health.v1");
}
