//! Who may do what: every operation, by callers with every kind of right, over the wire.
//!
//! ```text
//!   what an operation reads and writes  ⊆  what its caller may read and write?   ──▶  done, or "permission denied"
//! ```
//!
//! The judge knows no ranges, only a few sample keys, of which every range here holds others.

use std::time::Duration;

use crate::common::{As, TestServer, put};
use etcd_port::ServerConfig;
use etcd_proto::authpb::permission::Type::{self, Read, Readwrite, Write};
use etcd_proto::etcdserverpb::*;
use etcd_proto::{authpb, v3electionpb as election, v3lockpb as lock};
use request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
use tonic::{Code, Status};
use watch_request::RequestUnion;

/// A key and a range end, as requests write them.
type Span = (&'static str, &'static str);

const SAMPLES: [&str; 5] = ["a", "a/4", "b", "b/5", "c"];
const RANGES: [Span; 6] = [("a", ""), ("b", ""), ("a", "b"), ("a", "c"), ("b", "\0"), ("\0", "\0")];

fn samples((key, end): Span) -> impl Iterator<Item = &'static str> {
    SAMPLES.into_iter().filter(move |sample| match end {
        "" => *sample == key,
        "\0" => *sample >= key,
        _ => *sample >= key && *sample < end,
    })
}

/// Whoever asks.
struct Caller {
    name: String,
    grants: Vec<(Type, Span)>,
    access: Access,
}

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Nobody,
    Forger,
    User,
    Root,
}

/// What is asked.
struct Operation {
    name: String,
    call: Call,
    reads: Vec<Span>,
    writes: Vec<Span>,
    /// Whether only `root` may, whatever keys it is about.
    is_for_root: bool,
}

#[derive(Clone)]
enum Call {
    Range(RangeRequest),
    RangeStream(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Watch(WatchCreateRequest),
    Revoke(i64),
    TimeToLive(i64),
    Lock(&'static str, i64),
    Unlock(&'static str),
    Campaign(&'static str, i64),
    Proclaim(&'static str),
    Resign(&'static str),
    Leader(&'static str),
    Observe(&'static str),
    Grant,
    Leases,
    KeepAlive,
    Members,
    Status,
    Alarms,
    Compact,
    Disarm,
    Hash,
    Users,
}

/// Keys that leases hold: lease 1 has `a`, 2 has `b`, 3 nothing; 4 and 5 are for locks.
const LEASES: [(i64, Option<Span>); 3] = [(1, Some(("a", ""))), (2, Some(("b", ""))), (3, None)];

fn range((key, range_end): Span) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() }
}

fn delete((key, range_end): Span, prev_kv: bool) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv }
}

fn only(request: request_op::Request) -> Vec<RequestOp> {
    vec![RequestOp { request: Some(request) }]
}

/// An operation at every place of a transaction where it could hide.
fn hidden(request: request_op::Request) -> [(&'static str, TxnRequest); 5] {
    let success = |success| TxnRequest { success, ..Default::default() };
    let failure = |failure| TxnRequest { failure, ..Default::default() };
    let op = || only(request.clone());
    let inside = |txn| only(RequestTxn(txn));
    [
        ("in a transaction", success(op())),
        ("in the branch not taken", failure(op())),
        ("one deeper", success(inside(success(op())))),
        ("one deeper, not taken", success(inside(failure(op())))),
        ("two deeper", failure(inside(success(inside(failure(op())))))),
    ]
}

/// Every operation, and what it takes by the rules of `etcd-api.md` §4.8.
fn operations() -> Vec<Operation> {
    let mut all = Vec::new();
    let mut add = |name: String, call: Call, reads: &[Span], writes: &[Span], is_for_root: bool| {
        all.push(Operation { name, call, reads: reads.into(), writes: writes.into(), is_for_root });
    };
    for span in RANGES {
        let serializable = RangeRequest { serializable: true, ..range(span) };
        let count = RangeRequest { count_only: true, ..range(span) };
        for (name, call) in [
            ("range", Call::Range(range(span))),
            ("serializable range", Call::Range(serializable)),
            ("count", Call::Range(count)),
            ("range stream", Call::RangeStream(range(span))),
            (
                "watch",
                Call::Watch(WatchCreateRequest {
                    key: span.0.into(),
                    range_end: span.1.into(),
                    ..Default::default()
                }),
            ),
            (
                "compare",
                Call::Txn(TxnRequest {
                    compare: vec![Compare {
                        key: span.0.into(),
                        range_end: span.1.into(),
                        ..Default::default()
                    }],
                    ..Default::default()
                }),
            ),
        ] {
            add(format!("{name} {span:?}"), call, &[span], &[], false);
        }
        add(format!("delete {span:?}"), Call::Delete(delete(span, false)), &[], &[span], false);
        add(format!("delete and see {span:?}"), Call::Delete(delete(span, true)), &[span], &[span], false);
        for (what, request, reads, writes) in [
            ("range", RequestRange(range(span)), vec![span], vec![]),
            ("delete", RequestDeleteRange(delete(span, false)), vec![], vec![span]),
            ("delete and see", RequestDeleteRange(delete(span, true)), vec![span], vec![span]),
        ] {
            for (place, txn) in hidden(request) {
                add(format!("{what} {span:?} {place}"), Call::Txn(txn), &reads, &writes, false);
            }
        }
    }
    for (key, prefix, lease) in [("a", ("a/", "a0"), 4), ("b", ("b/", "b0"), 5)] {
        let span = (key, "");
        let mut puts = vec![
            ("put".to_owned(), put(key, "v"), vec![], vec![span]),
            ("put and see".to_owned(), PutRequest { prev_kv: true, ..put(key, "v") }, vec![span], vec![span]),
            (
                "keep the value".to_owned(),
                PutRequest { ignore_value: true, ..put(key, "") },
                vec![],
                vec![span],
            ),
        ];
        for (lease, attached) in LEASES {
            let writes = [Some(span), attached].into_iter().flatten().collect();
            puts.push((
                format!("put with lease {lease}"),
                PutRequest { lease, ..put(key, "v") },
                vec![],
                writes,
            ));
        }
        for (name, put, reads, writes) in puts {
            add(format!("{name} {key}"), Call::Put(put.clone()), &reads, &writes, false);
            for (place, txn) in hidden(RequestPut(put)) {
                add(format!("{name} {key} {place}"), Call::Txn(txn), &reads, &writes, false);
            }
        }
        add(format!("lock {key}"), Call::Lock(key, lease), &[prefix], &[prefix], false);
        add(format!("campaign {key}"), Call::Campaign(key, lease), &[prefix], &[prefix], false);
        add(format!("leader {key}"), Call::Leader(key), &[prefix], &[], false);
        add(format!("observe {key}"), Call::Observe(key), &[prefix], &[], false);
        add(format!("unlock {key}"), Call::Unlock(key), &[], &[span], false);
        add(format!("proclaim {key}"), Call::Proclaim(key), &[span], &[span], false);
        add(format!("resign {key}"), Call::Resign(key), &[span], &[span], false);
    }
    for (lease, attached) in LEASES {
        let attached: Vec<Span> = attached.into_iter().collect();
        add(format!("revoke lease {lease}"), Call::Revoke(lease), &[], &attached, false);
        add(format!("see keys of lease {lease}"), Call::TimeToLive(lease), &attached, &[], false);
    }
    for (name, call) in [
        ("grant a lease", Call::Grant),
        ("list leases", Call::Leases),
        ("renew a lease", Call::KeepAlive),
        ("an empty transaction", Call::Txn(TxnRequest::default())),
        ("list members", Call::Members),
        ("status", Call::Status),
        ("list alarms", Call::Alarms),
    ] {
        add(name.to_owned(), call, &[], &[], false);
    }
    for (name, call) in [
        ("compact", Call::Compact),
        ("disarm", Call::Disarm),
        ("hash", Call::Hash),
        ("list users", Call::Users),
    ] {
        add(name.to_owned(), call, &[], &[], true);
    }
    all
}

impl Call {
    /// Does it, as far as it takes to know whether it is refused.
    async fn send(self, channel: As) -> Result<(), Status> {
        use election::ElectionClient;
        use lock::LockClient;
        let mut kv = KvClient::new(channel.clone());
        let mut leases = LeaseClient::new(channel.clone());
        let mut maintenance = MaintenanceClient::new(channel.clone());
        let mut elections = ElectionClient::new(channel.clone());
        let leader = |key: &'static str| Some(election::LeaderKey { key: key.into(), ..Default::default() });
        match self {
            Call::Range(request) => kv.range(request).await.map(drop),
            Call::RangeStream(request) => kv.range_stream(request).await.map(drop),
            Call::Put(request) => kv.put(request).await.map(drop),
            Call::Delete(request) => kv.delete_range(request).await.map(drop),
            Call::Txn(request) => kv.txn(request).await.map(drop),
            Call::Compact => kv.compact(CompactionRequest { revision: 1, physical: false }).await.map(drop),
            Call::Watch(create) => {
                let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
                let mut stream =
                    WatchClient::new(channel).watch(tokio_stream::iter([create])).await?.into_inner();
                let reason = stream.message().await?.unwrap().cancel_reason;
                let refusal = [
                    (Code::PermissionDenied, DENIED),
                    (Code::InvalidArgument, EMPTY),
                    (Code::Unauthenticated, INVALID),
                ];
                match refusal.into_iter().find(|(_, text)| reason.ends_with(text)) {
                    Some((code, text)) => Err(Status::new(code, text)),
                    None => Ok(()),
                }
            }
            Call::Revoke(id) => leases.lease_revoke(LeaseRevokeRequest { id }).await.map(drop),
            Call::TimeToLive(id) => {
                leases.lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true }).await.map(drop)
            }
            Call::Grant => leases.lease_grant(LeaseGrantRequest { ttl: 60, id: 0 }).await.map(drop),
            Call::Leases => leases.lease_leases(LeaseLeasesRequest {}).await.map(drop),
            Call::KeepAlive => {
                let renewals = tokio_stream::iter([LeaseKeepAliveRequest { id: 3 }]);
                leases.lease_keep_alive(renewals).await?.into_inner().message().await.map(drop)
            }
            Call::Lock(name, lease) => {
                LockClient::new(channel).lock(lock::LockRequest { name: name.into(), lease }).await.map(drop)
            }
            Call::Unlock(key) => {
                LockClient::new(channel).unlock(lock::UnlockRequest { key: key.into() }).await.map(drop)
            }
            Call::Campaign(name, lease) => {
                let campaign = election::CampaignRequest { name: name.into(), lease, value: "v".into() };
                elections.campaign(campaign).await.map(drop)
            }
            Call::Proclaim(key) => {
                let proclaim = election::ProclaimRequest { leader: leader(key), value: "v".into() };
                elections.proclaim(proclaim).await.map(drop)
            }
            Call::Resign(key) => {
                elections.resign(election::ResignRequest { leader: leader(key) }).await.map(drop)
            }
            Call::Leader(name) => {
                elections.leader(election::LeaderRequest { name: name.into() }).await.map(drop)
            }
            Call::Observe(name) => {
                let mut stream =
                    elections.observe(election::LeaderRequest { name: name.into() }).await?.into_inner();
                // Nobody leads, so that whoever may listen hears nothing.
                let heard = tokio::time::timeout(Duration::from_millis(50), stream.message()).await;
                heard.map_or(Ok(()), |message| message.map(drop))
            }
            Call::Members => ClusterClient::new(channel)
                .member_list(MemberListRequest { linearizable: false })
                .await
                .map(drop),
            Call::Status => maintenance.status(StatusRequest {}).await.map(drop),
            Call::Alarms => maintenance.alarm(AlarmRequest::default()).await.map(drop),
            Call::Disarm => {
                let action = alarm_request::AlarmAction::Deactivate.into();
                let disarm = AlarmRequest { action, alarm: AlarmType::Corrupt.into(), ..Default::default() };
                maintenance.alarm(disarm).await.map(drop)
            }
            Call::Hash => maintenance.hash_kv(HashKvRequest { revision: 0 }).await.map(drop),
            Call::Users => AuthClient::new(channel).user_list(AuthUserListRequest {}).await.map(drop),
        }
    }
}

const DENIED: &str = "etcdserver: permission denied";
const EMPTY: &str = "etcdserver: user name is empty";
const INVALID: &str = "etcdserver: invalid auth token";

/// The refusal that a caller must get, if any.
fn judge(caller: &Caller, operation: &Operation) -> Option<&'static str> {
    let may = |kinds: [Type; 2], sample| {
        caller
            .grants
            .iter()
            .any(|(kind, span)| kinds.contains(kind) && samples(*span).any(|own| own == sample))
    };
    let may_all =
        |kinds, spans: &[Span]| spans.iter().flat_map(|span| samples(*span)).all(|sample| may(kinds, sample));
    match caller.access {
        Access::Nobody => Some(EMPTY),
        Access::Forger => Some(INVALID),
        Access::Root => None,
        Access::User if operation.is_for_root => Some(DENIED),
        Access::User => {
            let is_allowed = may_all([Read, Readwrite], &operation.reads)
                && may_all([Write, Readwrite], &operation.writes);
            (!is_allowed).then_some(DENIED)
        }
    }
}

fn callers() -> Vec<Caller> {
    let user = |name: String, grants| Caller { name, grants, access: Access::User };
    let mut all: Vec<Caller> = [Read, Write, Readwrite]
        .into_iter()
        .flat_map(|kind| RANGES.into_iter().enumerate().map(move |(index, span)| (kind, index, span)))
        .map(|(kind, index, span)| user(format!("{kind:?}-{index}"), vec![(kind, span)]))
        .collect();
    all.push(user("in-pieces".into(), vec![(Readwrite, ("a", "b")), (Readwrite, ("b", "c"))]));
    all.push(user("without".into(), vec![]));
    for (name, access) in [("root", Access::Root), ("", Access::Nobody), ("forger", Access::Forger)] {
        all.push(Caller { name: name.into(), grants: vec![], access });
    }
    all
}

/// Makes the users, each with a role of their own, and tells them apart from then on.
async fn guard(server: &TestServer, callers: &[Caller]) {
    let mut auth = AuthClient::new(server.channel.clone());
    for caller in callers.iter().filter(|caller| matches!(caller.access, Access::User | Access::Root)) {
        let name = &caller.name;
        let user =
            AuthUserAddRequest { name: name.clone(), password: format!("{name}'s"), ..Default::default() };
        auth.user_add(user).await.unwrap();
        if caller.access == Access::User {
            auth.role_add(AuthRoleAddRequest { name: name.clone() }).await.unwrap();
        }
        for (kind, (key, range_end)) in &caller.grants {
            let perm = authpb::Permission {
                perm_type: (*kind).into(),
                key: (*key).into(),
                range_end: (*range_end).into(),
            };
            let grant = AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(perm) };
            auth.role_grant_permission(grant).await.unwrap();
        }
        let grant = AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
        auth.user_grant_role(grant).await.unwrap();
    }
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
}

async fn grant(root: &As, id: i64) {
    let grant = LeaseGrantRequest { ttl: 3600, id };
    LeaseClient::new(root.clone()).lease_grant(grant).await.unwrap();
}

/// Puts the keys back to where every operation means what it says.
async fn restore(root: &As) {
    let put = |key, lease| only(RequestPut(PutRequest { lease, ..put(key, "v") }));
    let locks = [("a/", "a0"), ("b/", "b0")].map(|span| only(RequestDeleteRange(delete(span, false))));
    let success = [put("a", 1), put("b", 2), put("c", 0)].into_iter().chain(locks).flatten().collect();
    KvClient::new(root.clone()).txn(TxnRequest { success, ..Default::default() }).await.unwrap();
}

/// CVE-2026-33413, CVE-2026-33343, CVE-2026-44283 and GHSA-xg4h-6gfc-h4m8 were cells of this table.
#[sim_test::test(multi_thread)]
async fn nobody_does_more_than_they_may_and_everybody_all_that_they_may() {
    let server = TestServer::with(ServerConfig { bcrypt_cost: 4, ..ServerConfig::default() }).await;
    let (callers, operations) = (callers(), operations());
    guard(&server, &callers).await;
    let root = server.by("root").await;
    for id in 1..=5 {
        grant(&root, id).await;
    }
    restore(&root).await;
    for caller in &callers {
        let channel = match caller.access {
            Access::Nobody => server.showing(None),
            Access::Forger => server.showing(Some("forged.token")),
            Access::User | Access::Root => server.by(&caller.name).await,
        };
        for operation in &operations {
            let sent = operation.call.clone().send(channel.clone()).await;
            let refusal = sent.as_ref().err().map(Status::message);
            let refusal = refusal.filter(|text| [DENIED, EMPTY, INVALID].contains(text));
            assert_eq!(
                refusal,
                judge(caller, operation),
                "{} by {:?}: {sent:?}",
                operation.name,
                caller.name
            );
            if refusal.is_some() {
                continue;
            }
            if let Call::Revoke(id) = operation.call {
                grant(&root, id).await;
            }
            if !operation.writes.is_empty() {
                restore(&root).await;
            }
        }
    }
    let cells = callers.len() * operations.len();
    println!("{cells} cells: {} operations by {} callers", operations.len(), callers.len());
    assert!(cells > 5000, "{cells}");
}
