//! Clients that do a little of everything, so that there is something to see.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;
use pb::LeaseClient;
use pb::WatchClient;
use tls::Tls;
use tls::rustls::ClientConfig;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tonic::Request;
use tonic::transport::Channel;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long clients wait for an answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// Pause of a client after everything that it does once.
const PAUSE: Duration = Duration::from_millis(20);

/// How long a large transaction should take. Much longer, and none ends in the five seconds that the shortened rules look back on.
const TXN_TIME: Duration = Duration::from_secs(2);

/// Clients at work, until this is dropped.
pub struct Traffic(Vec<JoinHandle<()>>);

/// Who can be asked, and how.
#[derive(Clone)]
pub struct Access {
    /// Members' ports for clients.
    pub ports: Vec<u16>,
    /// What clients show and believe.
    pub tls: Arc<Tls<ClientConfig>>,
}

impl Access {
    /// A connection to a member.
    ///
    /// # Errors
    /// It takes none.
    pub async fn connect(&self, member: usize) -> anyhow::Result<Channel> {
        let address = format!("127.0.0.1:{}", self.ports[member]);
        client::dial::connect(&address, Some(&self.tls), CONNECT_TIMEOUT)
            .await
            .context("a member takes no connection")
    }
}

impl Traffic {
    /// One client of each member does everything, and watches what the others do.
    ///
    /// # Errors
    /// A member takes no connection.
    pub fn of_all_kinds(runtime: &Runtime, access: &Access) -> anyhow::Result<Traffic> {
        let mut clients = Vec::new();
        for member in 0..access.ports.len() {
            let channel = runtime.block_on(access.connect(member))?;
            clients.push(runtime.spawn(watch(channel.clone())));
            clients.push(runtime.spawn(do_everything(channel, member)));
        }
        Ok(Traffic(clients))
    }

    /// `count` clients of one member write as often as they can.
    ///
    /// # Errors
    /// It takes no connection.
    pub fn of_writes(
        runtime: &Runtime,
        access: &Access,
        member: usize,
        count: usize,
    ) -> anyhow::Result<Traffic> {
        let channel = runtime.block_on(access.connect(member))?;
        let write = |client: usize| {
            let mut kv = KvClient::new(channel.clone());
            runtime.spawn(async move {
                loop {
                    kv.put(patient(put(format!("write/{client}"), "value-w"))).await.ok(); // whatever comes of it
                }
            })
        };
        Ok(Traffic((0..count).map(write).collect()))
    }

    /// One client puts up to `keys` keys in a transaction, again and again.
    ///
    /// # Errors
    /// The member takes no connection.
    pub fn of_giants(
        runtime: &Runtime,
        access: &Access,
        member: usize,
        keys: usize,
    ) -> anyhow::Result<Traffic> {
        let put = |key| pb::request_op::Request::RequestPut(put(format!("giant/{key}"), "value-g"));
        Traffic::of_txns(runtime, access, member, 1, (0..keys).map(put))
    }

    /// A few clients delete up to so many empty ranges in a transaction, again and again: one is always being executed.
    ///
    /// # Errors
    /// The member takes no connection.
    pub fn of_long_deletes(
        runtime: &Runtime,
        access: &Access,
        member: usize,
        ranges: usize,
    ) -> anyhow::Result<Traffic> {
        let delete = |number| {
            let (key, range_end) = (format!("empty/{number}/"), format!("empty/{number}0"));
            pb::request_op::Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: key.into(),
                range_end: range_end.into(),
                ..Default::default()
            })
        };
        Traffic::of_txns(runtime, access, member, 4, (0..ranges).map(delete))
    }

    /// Each transaction has as many of `ops` as take [`TXN_TIME`] on this machine, or all.
    fn of_txns(
        runtime: &Runtime,
        access: &Access,
        member: usize,
        clients: usize,
        ops: impl Iterator<Item = pb::request_op::Request>,
    ) -> anyhow::Result<Traffic> {
        let kv = KvClient::new(runtime.block_on(access.connect(member))?);
        let success = ops.map(|request| pb::RequestOp { request: Some(request) }).collect();
        let txn = pb::TxnRequest { success, ..Default::default() };
        let repeat = |_| {
            let (mut kv, txn) = (kv.clone().max_decoding_message_size(usize::MAX), txn.clone());
            runtime.spawn(async move {
                let mut count = txn.success.len() / 8;
                loop {
                    let began = Instant::now();
                    let part =
                        pb::TxnRequest { success: txn.success[..count].to_vec(), ..Default::default() };
                    kv.txn(part).await.ok(); // whatever comes of it
                    let fitting = count as f64 * TXN_TIME.div_duration_f64(began.elapsed()).clamp(0.5, 2.0);
                    count = (fitting as usize).clamp(1, txn.success.len());
                }
            })
        };
        Ok(Traffic((0..clients).map(repeat).collect()))
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

fn patient<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(PATIENCE);
    request
}

fn put(key: String, value: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: Bytes::from_static(value.as_bytes()), ..Default::default() }
}

/// Answers are not looked at: members fail while this goes on.
async fn do_everything(channel: Channel, client: usize) {
    let (mut kv, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel));
    loop {
        let key = format!("traffic/{client}");
        let op = |request| pb::RequestOp { request: Some(request) };
        let puts = ["a", "b"]
            .map(|end| op(pb::request_op::Request::RequestPut(put(format!("{key}/{end}"), "value-t"))));
        let range = pb::RangeRequest { key: key.clone().into(), ..Default::default() };
        let delete = pb::DeleteRangeRequest { key: format!("{key}/a").into(), ..Default::default() };
        kv.put(patient(put(key, "value-p"))).await.ok();
        kv.range(patient(range)).await.ok();
        kv.txn(patient(pb::TxnRequest { success: puts.into(), ..Default::default() })).await.ok();
        kv.delete_range(patient(delete)).await.ok();
        if let Ok(granted) = leases.lease_grant(patient(pb::LeaseGrantRequest { ttl: 1, id: 0 })).await {
            let id = granted.into_inner().id;
            leases.lease_keep_alive(tokio_stream::once(pb::LeaseKeepAliveRequest { id })).await.ok();
        }
        leases.lease_revoke(patient(pb::LeaseRevokeRequest { id: 1 })).await.ok(); // there is none
        tokio::time::sleep(PAUSE).await;
    }
}

async fn watch(channel: Channel) {
    let create = pb::WatchCreateRequest { key: "t".into(), range_end: "u".into(), ..Default::default() };
    let create = pb::watch_request::RequestUnion::CreateRequest(create);
    let requests = tokio_stream::StreamExt::chain(
        tokio_stream::once(pb::WatchRequest { request_union: Some(create) }),
        tokio_stream::pending(),
    );
    if let Ok(events) = WatchClient::new(channel).watch(requests).await {
        let mut events = events.into_inner();
        while events.message().await.is_ok_and(|message| message.is_some()) {}
    }
}
