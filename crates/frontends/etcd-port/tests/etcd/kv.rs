//! The KV service over the wire: what a client sees of `etcd-api.md` §4.3, §4.4 and §4.10.

use std::time::Duration;

use crate::common::{TestServer, everything, http_get, put, refusal, revision, within};
use etcd_port::{AutoCompaction, ServerConfig};
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use tonic::Code;

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn range_of(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// §4.3.1 and §4.3.2.
#[sim_test::test]
async fn every_header_names_cluster_member_term_and_revision() {
    let mut server = TestServer::start().await;
    let handle = server.node.handle();
    let fresh = server.get("a").await.header.unwrap();
    assert_eq!(fresh.revision, 1);
    assert_eq!((fresh.cluster_id, fresh.member_id), (handle.cluster_id(), handle.id().0));
    assert!(fresh.raft_term >= 1);
    assert_eq!(server.put("a", "1").await, 2);
    assert_eq!(server.put("a", "1").await, 3, "a put of the same value counts");
}

#[sim_test::test]
async fn a_pair_comes_back_with_its_revisions_and_version() {
    let mut server = TestServer::start().await;
    server.put("k", "one").await;
    server.put("k", "two").await;
    let found = server.get("k").await;
    let pair = &found.kvs[0];
    assert_eq!((&pair.key[..], &pair.value[..]), (&b"k"[..], &b"two"[..]));
    assert_eq!((pair.create_revision, pair.mod_revision, pair.version, pair.lease), (2, 3, 2, 0));
    assert_eq!((found.count, found.more), (1, false));

    let at_two = server.range(pb::RangeRequest { revision: 2, ..range_of("k") }).await.unwrap();
    assert_eq!(&at_two.kvs[0].value[..], b"one");
    assert_eq!(revision(&at_two.header), 3, "the header tells the current revision, not the one read");
}

#[sim_test::test]
async fn ranges_are_limited_sorted_and_counted() {
    let mut server = TestServer::start().await;
    for key in ["c", "a", "b"] {
        server.put(key, key).await;
    }
    let limited = server.range(pb::RangeRequest { limit: 2, ..everything() }).await.unwrap();
    assert_eq!((limited.kvs.len(), limited.more, limited.count), (2, true, 3));
    let newest = pb::RangeRequest {
        sort_order: pb::range_request::SortOrder::Descend.into(),
        sort_target: pb::range_request::SortTarget::Mod.into(),
        limit: 1,
        ..everything()
    };
    assert_eq!(&server.range(newest).await.unwrap().kvs[0].key[..], b"b");
    let serializable = pb::RangeRequest { serializable: true, count_only: true, ..everything() };
    let counted = server.range(serializable).await.unwrap();
    assert_eq!((counted.kvs.len(), counted.count), (0, 3));
}

/// §4.4, "RangeStream": what clients put together is the range. They take messages of 4 MiB, unless they are told otherwise.
#[sim_test::test]
async fn a_range_of_any_size_comes_in_parts() {
    let mut server = TestServer::start().await;
    for number in 0..100 {
        server.put(&format!("k{number:02}"), &"v".repeat(70_000)).await;
    }
    let mut kv = KvClient::new(server.channel.clone());
    let too_large = refusal(kv.range(everything()).await);
    assert_eq!(too_large.0, Code::OutOfRange, "as a whole it is too large: {}", too_large.1);
    let whole = server.range(pb::RangeRequest { limit: 90, ..everything() }).await.unwrap();
    let limited = pb::RangeRequest { limit: 90, ..everything() };
    let mut stream = kv.range_stream(limited).await.unwrap().into_inner();
    let mut parts = Vec::new();
    while let Some(part) = within(stream.message()).await.unwrap() {
        parts.push(part.range_response.unwrap());
    }
    let last = parts.last().unwrap();
    assert_eq!((&last.header, last.more, last.count), (&whole.header, true, 100));
    let bare = |part: &pb::RangeResponse| part.header.is_none() && !part.more && part.count == 0;
    assert!(parts.len() > 4 && parts[..parts.len() - 1].iter().all(bare));
    assert_eq!(parts.into_iter().flat_map(|part| part.kvs).collect::<Vec<_>>(), whole.kvs);
}

/// What is too long to be held is made while it is sent. It is the message that it would have been.
#[sim_test::test]
async fn a_long_range_is_one_message_all_the_same() {
    let mut server = TestServer::start().await;
    for number in 0..90 {
        server.put(&format!("k{number:02}"), &number.to_string().repeat(70_000)).await;
    }
    let mut kv = KvClient::new(server.channel.clone()).max_decoding_message_size(64 << 20);
    let whole = kv.range(everything()).await.unwrap().into_inner();
    assert_eq!((whole.kvs.len(), whole.count, whole.more), (90, 90, false));
    assert_eq!(revision(&whole.header), 91);
    for (number, pair) in whole.kvs.iter().enumerate() {
        let found = server.get(&format!("k{number:02}")).await;
        assert_eq!(found.kvs, std::slice::from_ref(pair));
    }
    let limited = pb::RangeRequest { limit: 80, ..everything() };
    let limited = kv.range(limited).await.unwrap().into_inner();
    assert_eq!((&limited.kvs[..], limited.count, limited.more), (&whole.kvs[..80], 90, true));
}

/// Whether one key is read, many, or many in another order.
#[sim_test::test]
async fn every_way_of_reading_is_timed() {
    let mut server = TestServer::start().await;
    server.get("k").await;
    server.range(everything()).await.unwrap();
    let descending = pb::range_request::SortOrder::Descend.into();
    server.range(pb::RangeRequest { sort_order: descending, ..everything() }).await.unwrap();
    let page = http_get(server.address, "/metrics").await;
    let counted = "etcd_server_range_duration_seconds_count{success=\"true\"} 3\n";
    assert!(page.contains(counted), "{page}");
}

#[sim_test::test]
async fn a_range_that_comes_in_parts_is_neither_sorted_nor_filtered() {
    let mut server = TestServer::start().await;
    let mut refused = async |request| refusal(server.kv.range_stream(request).await);
    let by_version = pb::range_request::SortTarget::Version.into();
    let descending = pb::range_request::SortOrder::Descend.into();
    let unsorted = (Code::Unimplemented, "RangeStream does not support custom sort orders".to_owned());
    let unfiltered = (Code::Unimplemented, "RangeStream does not support revision filters".to_owned());
    assert_eq!(refused(pb::RangeRequest { sort_order: descending, ..everything() }).await, unsorted);
    assert_eq!(refused(pb::RangeRequest { sort_target: by_version, ..everything() }).await, unsorted);
    assert_eq!(refused(pb::RangeRequest { max_mod_revision: 5, ..everything() }).await, unfiltered);
    let no_key = (Code::InvalidArgument, "etcdserver: key is not provided".to_owned());
    assert_eq!(refused(pb::RangeRequest::default()).await, no_key);
}

#[sim_test::test]
async fn delete_returns_what_it_deleted() {
    let mut server = TestServer::start().await;
    server.put("a", "1").await;
    let request = |key: &str| pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        prev_kv: true,
        ..Default::default()
    };
    let deleted = server.kv.delete_range(request("a")).await.unwrap().into_inner();
    assert_eq!((deleted.deleted, &deleted.prev_kvs[0].value[..]), (1, &b"1"[..]));
    assert_eq!(revision(&deleted.header), 3);
    let nothing = server.kv.delete_range(request("a")).await.unwrap().into_inner();
    assert_eq!((nothing.deleted, revision(&nothing.header)), (0, 3), "deleting nothing does not count");
}

#[sim_test::test]
async fn a_transaction_does_one_branch_atomically() {
    let mut server = TestServer::start().await;
    server.put("k", "old").await;
    let compare = pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Value.into(),
        key: "k".into(),
        target_union: Some(TargetUnion::Value("old".into())),
        ..Default::default()
    };
    let txn = pb::TxnRequest {
        compare: vec![compare],
        success: vec![op(Request::RequestPut(put("k", "new"))), op(Request::RequestRange(range_of("k")))],
        failure: vec![op(Request::RequestRange(range_of("k")))],
    };
    let first = server.kv.txn(txn.clone()).await.unwrap().into_inner();
    assert!(first.succeeded);
    assert_eq!(revision(&first.header), 3);
    let Some(pb::response_op::Response::ResponseRange(range)) = &first.responses[1].response else {
        panic!("{first:?}")
    };
    assert_eq!(&range.kvs[0].value[..], b"new", "ranges see earlier writes of the same transaction");
    assert_eq!(range.header.as_ref().unwrap().member_id, 0, "inside, headers have only a revision");

    let second = server.kv.txn(txn).await.unwrap().into_inner();
    assert!(!second.succeeded);
    assert_eq!(revision(&second.header), 3);
}

#[sim_test::test]
async fn a_read_only_transaction_writes_nothing_to_the_log() {
    let mut server = TestServer::start().await;
    server.put("k", "v").await;
    let committed = server.node.handle().status().replication.committed;
    let txn =
        pb::TxnRequest { success: vec![op(Request::RequestRange(range_of("k")))], ..Default::default() };
    let answer = server.kv.txn(txn).await.unwrap().into_inner();
    assert!(answer.succeeded);
    assert_eq!(answer.responses.len(), 1);
    assert_eq!(server.node.handle().status().replication.committed, committed);
}

#[sim_test::test]
async fn compacted_revisions_are_refused_and_the_floor_itself_is_read() {
    let mut server = TestServer::start().await;
    for value in ["1", "2", "3"] {
        server.put("k", value).await;
    }
    let compact = |revision| pb::CompactionRequest { revision, physical: true };
    server.kv.compact(compact(3)).await.unwrap();
    let compacted = (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted".to_owned());
    let future = (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision".to_owned());
    assert_eq!(refusal(server.kv.compact(compact(3)).await), compacted);
    assert_eq!(refusal(server.kv.compact(compact(9)).await), future);
    let at = |revision| pb::RangeRequest { revision, ..range_of("k") };
    assert_eq!(refusal(server.range(at(2)).await), compacted);
    assert_eq!(refusal(server.range(at(9)).await), future);
    assert_eq!(&server.range(at(3)).await.unwrap().kvs[0].value[..], b"2");
}

/// §4.10, for every refusal that a KV request can meet.
#[sim_test::test]
async fn refusals_have_etcds_codes_and_texts() {
    let mut server = TestServer::start().await;
    let invalid = |text: &str| (Code::InvalidArgument, format!("etcdserver: {text}"));
    assert_eq!(refusal(server.range(range_of("")).await), invalid("key is not provided"));
    assert_eq!(refusal(server.kv.put(put("", "v")).await), invalid("key is not provided"));
    let unsortable = pb::RangeRequest { sort_order: 9, ..range_of("k") };
    assert_eq!(refusal(server.range(unsortable).await), invalid("invalid sort option"));
    let both = pb::PutRequest { ignore_value: true, ..put("k", "v") };
    assert_eq!(refusal(server.kv.put(both).await), invalid("value is provided"));
    let both = pb::PutRequest { ignore_lease: true, lease: 5, ..put("k", "v") };
    assert_eq!(refusal(server.kv.put(both).await), invalid("lease is provided"));
    let missing = pb::PutRequest { ignore_lease: true, ..put("k", "v") };
    assert_eq!(refusal(server.kv.put(missing).await), invalid("key not found"));
    let unleased = pb::PutRequest { lease: 5, ..put("k", "v") };
    let not_found = (Code::NotFound, "etcdserver: requested lease not found".to_owned());
    assert_eq!(refusal(server.kv.put(unleased).await), not_found);

    let twice = vec![op(Request::RequestPut(put("k", "1"))), op(Request::RequestPut(put("k", "2")))];
    let txn = |success| pb::TxnRequest { success, ..Default::default() };
    assert_eq!(refusal(server.kv.txn(txn(twice)).await), invalid("duplicate key given in txn request"));
    let memberless = vec![pb::RequestOp::default()];
    assert_eq!(refusal(server.kv.txn(txn(memberless)).await), invalid("key not found"));
    let many = (0..129).map(|n| op(Request::RequestPut(put(&n.to_string(), "")))).collect();
    assert_eq!(refusal(server.kv.txn(txn(many)).await), invalid("too many operations in txn request"));
}

/// §4.4 "Size": too large to be written is one error, too large to be received another.
#[sim_test::test]
async fn large_requests_are_refused_in_two_steps() {
    let mut server = TestServer::start().await;
    let of_size = |bytes: usize| put("k", &"v".repeat(bytes));
    server.kv.put(of_size(1_500_000)).await.unwrap();
    let too_large = (Code::InvalidArgument, "etcdserver: request is too large".to_owned());
    assert_eq!(refusal(server.kv.put(of_size(1_600_000)).await), too_large);
    let (code, text) = refusal(server.kv.put(of_size(2_200_000)).await);
    assert_eq!(code, Code::ResourceExhausted);
    assert!(text.starts_with("grpc: received message larger than max (22000"), "{text}");
    assert!(text.ends_with("vs. 2097152)"), "{text}");
    assert_eq!(server.get("k").await.kvs[0].value.len(), 1_500_000, "the connection lives on");
}

#[sim_test::test]
async fn old_history_goes_by_itself() {
    let kept = AutoCompaction::Periodic(Duration::from_millis(300));
    let config = ServerConfig { auto_compaction: Some(kept), ..ServerConfig::default() };
    let mut server = TestServer::with(config).await;
    let first = server.put("k", "old").await;
    let last = server.put("k", "new").await;
    let at = |revision| pb::RangeRequest { key: "k".into(), revision, ..Default::default() };
    within(async {
        while server.range(at(first)).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!(server.range(at(last)).await.unwrap().kvs[0].value, "new");
}
