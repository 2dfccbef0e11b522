//! Requests of extreme sizes and numbers are answered or refused, and the member lives on.

use std::time::Duration;

use etcd_port::ServerConfig;
use etcd_proto::{authpb, etcdserverpb as pb};
use pb::AuthClient;
use pb::ClusterClient;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, Value};
use tonic::{Code, Request, Status};
use types::Rng;

use crate::common::{PATIENCE, TestServer, free_url, refusal};

/// Around each limit: those of lock names, keys and names, the engine's, and what fits 16 bits.
const LENGTHS: [usize; 12] = [0, 0, 1, 1, 31_980, 32_000, 32_000, 32_001, 64_999, 65_000, 1 << 16, 70_000];

const NUMBERS: [i64; 12] = [i64::MIN, -1, 0, 0, 0, 0, 1, 2, 9_000_000_000, 1 << 62, i64::MAX - 1, i64::MAX];

/// Requests for each method.
const ROUNDS: usize = 16;

/// A lock, a watch or an observer may rightly stay silent. Nothing is concluded from silence.
const ANSWER_WAIT: Duration = Duration::from_millis(100);

/// Fills every field of a message, as the API's descriptors list them.
fn extreme_message(rng: &mut Rng, descriptor: MessageDescriptor, depth: u32) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let is_nested = matches!(field.kind(), Kind::Message(_));
        if (is_nested && depth == 0) || (field.containing_oneof().is_some() && rng.below(2) == 0) {
            continue;
        }
        let count = rng.below(3);
        let mut value = || extreme_value(rng, field.kind(), depth);
        let value =
            if field.is_list() { Value::List((0..count).map(|_| value()).collect()) } else { value() };
        message.set_field(&field, value);
    }
    message
}

fn extreme_value(rng: &mut Rng, kind: Kind, depth: u32) -> Value {
    let number = *rng.pick(&NUMBERS).unwrap();
    let text = |rng: &mut Rng| rng.pick(&["\0", "r"]).unwrap().repeat(*rng.pick(&LENGTHS).unwrap());
    match kind {
        Kind::Message(nested) => Value::Message(extreme_message(rng, nested, depth - 1)),
        Kind::Bytes => Value::Bytes(text(rng).into()),
        Kind::String => Value::String(text(rng)),
        Kind::Int64 => Value::I64(number),
        Kind::Uint64 => Value::U64(number.cast_unsigned()),
        Kind::Int32 => Value::I32(number as i32),
        Kind::Enum(_) => Value::EnumNumber(*rng.pick(&[0, 0, 0, 1, 2, -1, i32::MAX]).unwrap()),
        Kind::Bool => Value::Bool(rng.below(4) == 0),
        other => panic!("no extreme values of {other:?} yet"),
    }
}

/// Sends one extreme message and waits for the first answer, which is not decoded.
async fn send(server: &TestServer, rng: &mut Rng, method: &MethodDescriptor, wait: Duration) {
    let request = Request::new(tokio_stream::once(extreme_message(rng, method.input(), 4)));
    let mut client = tonic::client::Grpc::new(server.channel.clone()).max_decoding_message_size(usize::MAX);
    client.ready().await.unwrap();
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name()).try_into().unwrap();
    let codec = tonic_prost::ProstCodec::<DynamicMessage, ()>::default();
    let call = async { client.streaming(request, path, codec).await?.get_mut().message().await };
    let answer: Result<Result<_, Status>, _> = tokio::time::timeout(wait, call).await;
    if let Ok(Err(status)) = answer {
        // A handler that panics resets its stream; a task that it waits for is reported as a stopped server.
        let has_panicked = matches!(status.code(), Code::Internal | Code::Cancelled)
            || status.message().contains("server stopped");
        assert!(!has_panicked, "{}: {status:?}", method.name());
    }
}

#[sim_test::test]
async fn no_extreme_field_of_any_rpc_ends_the_member_now_or_at_its_restart() {
    let (directory, urls) = (tempfile::tempdir().unwrap(), [free_url()]);
    let config = ServerConfig { bcrypt_cost: 4, ..Default::default() };
    let mut server = TestServer::on_disk(directory.path(), &urls, config.clone()).await.remove(0);
    let api = DescriptorPool::decode(etcd_proto::API_DESCRIPTION).unwrap();
    let all = api.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    // Alarms would refuse everything after them. The other two have no fields, and go over all that was written.
    let (last, methods): (Vec<_>, Vec<_>) =
        all.partition(|method| ["Alarm", "Defragment", "Snapshot"].contains(&method.name()));
    assert!(methods.len() > 45);
    let mut rng = Rng::new(1);
    for method in methods.iter().cycle().take(ROUNDS * methods.len()) {
        send(&server, &mut rng, method, ANSWER_WAIT).await;
    }
    let longest = "\0".repeat(32_000); // twice as long in the history's keys
    server.put(&longest, "old").await;
    let revision = server.put(&longest, "new").await;
    let (alarm, whole_state): (Vec<_>, Vec<_>) = last.iter().partition(|method| method.name() == "Alarm");
    for method in whole_state {
        send(&server, &mut rng, method, PATIENCE).await;
    }
    server.stop().await;
    // A real restart is a new process. In this one, the index of contended locks keeps the files open until its locks are idle.
    tokio::time::sleep(Duration::from_secs(10)).await;

    let mut server = TestServer::on_disk(directory.path(), &urls, config).await.remove(0);
    let before = pb::RangeRequest { key: longest.into(), revision: revision - 1, ..Default::default() };
    assert_eq!(server.range(before).await.unwrap().kvs[0].value, "old");
    for _ in 0..ROUNDS {
        send(&server, &mut rng, alarm[0], ANSWER_WAIT).await;
    }
    let add = pb::AuthRoleAddRequest { name: "alive".into() };
    AuthClient::new(server.channel.clone()).role_add(add).await.unwrap();
}

#[sim_test::test]
async fn a_role_is_bounded_in_name_and_permissions_and_these_can_still_be_narrowed() {
    let server = TestServer::start().await;
    let mut auth = AuthClient::new(server.channel.clone());
    let too_long = auth.role_add(pb::AuthRoleAddRequest { name: "r".repeat(70_000) }).await;
    let expected = "etcdserver: name is longer than 64999 bytes";
    assert_eq!(refusal(too_long), (Code::InvalidArgument, expected.to_owned()));
    auth.role_add(pb::AuthRoleAddRequest { name: "r".into() }).await.unwrap();
    let mut grant = async |number: u8, kind: authpb::permission::Type| {
        let (key, range_end) = (vec![number; 32_000].into(), vec![0xff; 32_000].into());
        let perm = Some(authpb::Permission { perm_type: kind.into(), key, range_end });
        auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm }).await
    };
    for number in 0..131 {
        grant(number, authpb::permission::Type::Readwrite).await.unwrap();
    }
    assert!(refusal(grant(131, authpb::permission::Type::Read).await).1.contains("8 MiB"));
    grant(0, authpb::permission::Type::Read).await.unwrap();
}

#[sim_test::test]
async fn peer_urls_are_bounded_in_length_and_number() {
    let server = TestServer::start().await;
    let free = free_url();
    let port = free.rsplit(':').next().unwrap();
    let padded = |zeros| format!("http://127.0.0.1:{}{port}", "0".repeat(zeros));
    for peer_urls in [vec![padded(1024)], (0..65).map(padded).collect()] {
        let add = pb::MemberAddRequest { peer_urls, is_learner: true };
        let refused = refusal(ClusterClient::new(server.channel.clone()).member_add(add).await);
        assert_eq!(refused.1, "etcdserver: given member URLs are invalid");
    }
}
