//! etcd's messages and clients that the commands use, under short names.

pub use etcd_proto::etcdserverpb as pb;
pub use etcd_proto::{mvccpb, v3electionpb, v3lockpb};
