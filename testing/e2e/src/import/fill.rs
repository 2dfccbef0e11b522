//! Writes of all kinds to a few keys, so that these have a past.

use std::ops::Range;

use etcd_proto::etcdserverpb as pb;
use etcd_proto::etcdserverpb::KvClient;
use etcd_proto::etcdserverpb::LeaseClient;
use pb::request_op::Request;
use types::Rng;

use super::contents::connect;

const KEYS: u64 = 200;
const LEASES: u64 = 5;

/// Grants the leases that writes name.
///
/// # Errors
/// If the server refuses something; likewise below.
pub async fn grant(endpoint: &str) -> anyhow::Result<()> {
    let mut lease = LeaseClient::new(connect(endpoint).await?);
    for id in 1..=LEASES as i64 {
        lease.lease_grant(pb::LeaseGrantRequest { id, ttl: 10_000 * id }).await?;
    }
    Ok(())
}

/// Writes, and returns the revision after that.
pub async fn write(endpoint: &str, seed: u64, writes: u64) -> anyhow::Result<i64> {
    let mut kv = KvClient::new(connect(endpoint).await?);
    let mut rng = Rng::new(seed);
    for _ in 0..writes {
        let ops = (0..1 + rng.below(4)).map(|_| op(&mut rng)).collect::<Vec<_>>();
        let txn = pb::TxnRequest { success: ops.clone(), ..Default::default() };
        // Two puts of a key are refused: then only the first counts.
        if kv.txn(txn).await.is_err() {
            kv.txn(pb::TxnRequest { success: ops[..1].to_vec(), ..Default::default() }).await?;
        }
    }
    revision(endpoint).await
}

/// Grants a lease for each id, and attaches the key `leased<id>` to it.
pub async fn leased_keys(endpoint: &str, ids: Range<i64>, ttl: i64) -> anyhow::Result<()> {
    let channel = connect(endpoint).await?;
    for id in ids {
        LeaseClient::new(channel.clone()).lease_grant(pb::LeaseGrantRequest { id, ttl }).await?;
        let put = pb::PutRequest { key: format!("leased{id}").into(), lease: id, ..Default::default() };
        // A short lease may expire before its key is put.
        match KvClient::new(channel.clone()).put(put).await {
            Err(status) if status.code() != tonic::Code::NotFound => return Err(status.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Puts keys that begin with `numbered`, each in a revision of its own.
pub async fn numbered_keys(
    endpoint: &str,
    count: usize,
    key_len: usize,
    value_len: usize,
) -> anyhow::Result<()> {
    let mut kv = KvClient::new(connect(endpoint).await?);
    for number in 0..count {
        let key = format!("{:-<key_len$}", format!("numbered{number:04}"));
        kv.put(pb::PutRequest { key: key.into(), value: vec![b'v'; value_len].into(), ..Default::default() })
            .await?;
    }
    Ok(())
}

/// The revision that a cluster is at.
pub async fn revision(endpoint: &str) -> anyhow::Result<i64> {
    let mut kv = KvClient::new(connect(endpoint).await?);
    let found = kv.range(pb::RangeRequest { key: "key".into(), ..Default::default() }).await?;
    Ok(found.into_inner().header.map_or(0, |header| header.revision))
}

/// Forgets what came before a revision.
pub async fn compact(endpoint: &str, revision: i64) -> anyhow::Result<()> {
    let mut kv = KvClient::new(connect(endpoint).await?);
    kv.compact(pb::CompactionRequest { revision, physical: true }).await?;
    Ok(())
}

fn op(rng: &mut Rng) -> pb::RequestOp {
    let key = format!("key{}", rng.below(KEYS)).into_bytes();
    let request = match rng.below(8) {
        0 => {
            let range_end =
                if rng.below(20) == 0 { format!("key{}", rng.below(KEYS)).into() } else { "".into() };
            Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.into(), range_end, prev_kv: false })
        }
        _ => Request::RequestPut(pb::PutRequest {
            key: key.into(),
            value: vec![b'a' + rng.below(26) as u8; rng.below(3000) as usize].into(),
            lease: if rng.below(5) == 0 { 1 + rng.below(LEASES) as i64 } else { 0 },
            ..Default::default()
        }),
    };
    pb::RequestOp { request: Some(request) }
}
