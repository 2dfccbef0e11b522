//! `althing put --guard NAME:FENCE`: a write that commits only while a lock is held. It needs only etcd's API.

use std::str::FromStr;

use lock_service::Queue;
use service_kit::ops::prefix_end;

use crate::failure::Failure;
use client::Client;
use client::proto::{mvccpb, pb};

/// A lock, and the fence of its holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    pub name: String,
    pub fence: i64,
}

impl FromStr for Guard {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Guard, Self::Err> {
        match text.rsplit_once(':').map(|(name, fence)| (name, fence.parse())) {
            Some((name, Ok(fence))) if fence > 0 => Ok(Guard { name: name.to_owned(), fence }),
            _ => Err("expected a lock's name, a colon and its fence, such as jobs:42"),
        }
    }
}

/// Writes if every guard holds in the same commit.
///
/// # Errors
/// A lock is not held with its fence, the cluster's refusal, or no answer.
pub async fn put(client: &Client, guards: &[Guard], put: pb::PutRequest) -> Result<pb::PutResponse, Failure> {
    let mut compare = Vec::new();
    for guard in guards {
        compare.push(guard.to_compare(client).await?);
    }
    let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
    let request = pb::TxnRequest { compare, success, failure: Vec::new() };
    let mut response = client.write(&request).await?;
    match response.responses.pop().and_then(|operation| operation.response) {
        Some(pb::response_op::Response::ResponsePut(put)) => {
            Ok(pb::PutResponse { header: response.header, ..put })
        }
        _ => Err(not_held(guards)),
    }
}

impl Guard {
    /// A holder stays one for as long as its key exists, so the queue is checked once and the key in the commit.
    async fn to_compare(&self, client: &Client) -> Result<pb::Compare, Failure> {
        let prefix = format!("{}/", self.name);
        let range_end = prefix_end(prefix.as_bytes());
        let request = pb::RangeRequest {
            key: prefix.into(),
            range_end,
            max_create_revision: self.fence,
            ..Default::default()
        };
        let found = client.read(&request).await?;
        let queue = Queue::new(&self.name, found.kvs.into_iter().map(to_pair));
        let key = queue.holder_key(self.fence).ok_or_else(|| not_held(std::slice::from_ref(self)))?;
        Ok(pb::Compare {
            key: key.to_vec().into(),
            result: pb::compare::CompareResult::Equal.into(),
            target: pb::compare::CompareTarget::Create.into(),
            target_union: Some(pb::compare::TargetUnion::CreateRevision(self.fence)),
            ..Default::default()
        })
    }
}

fn to_pair(pair: mvccpb::KeyValue) -> etcd_machine::KeyValue {
    let mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
    etcd_machine::KeyValue { key, create_revision, mod_revision, version, value, lease }
}

fn not_held(guards: &[Guard]) -> Failure {
    let facts: Vec<String> = guards
        .iter()
        .map(|Guard { name, fence }| format!("fence {fence} does not hold the lock {name:?}"))
        .collect();
    Failure::new(format_args!("nothing was written: {}", facts.join(", or "))).next("althing locks")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fence_follows_the_last_colon() {
        assert_eq!("a:b:7".parse(), Ok(Guard { name: "a:b".to_owned(), fence: 7 }));
        for text in ["a", "a:", "a:0", "a:x"] {
            assert!(text.parse::<Guard>().is_err(), "{text}");
        }
    }
}
