use super::fixture::*;
use crate::protocol::{ErrorCode, EventKind, Operation, Read, Request, SetWatches, Write};
use crate::{Action, Grant, Rights};

#[test]
fn a_read_sees_the_write_before_it_and_not_the_one_after() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(1);
    cluster.succeed(&mut client, &[create("/a", 0)]);
    let values: Vec<_> = (0..100).map(|number| number.to_string()).collect();
    let requests: Vec<_> =
        values.iter().flat_map(|value| [set("/a", value.as_bytes()), get("/a", false)]).collect();
    let before = cluster.members[0].applied().0;

    let got = cluster.call(&mut client, &requests);

    assert_eq!(got.iter().skip(1).step_by(2).map(Got::text).collect::<Vec<_>>(), values);
    assert!(cluster.members[0].applied().0.0 - before.0 <= 4, "a pipeline shares entries");
}

#[test]
fn a_batch_is_bounded_by_the_size_of_its_replies_and_not_by_their_number() {
    let entries = |node_bytes: usize| {
        let mut cluster = Cluster::new();
        let mut client = cluster.connect(1);
        cluster.succeed(&mut client, &[create("/a", 0), create("/b", 0), set("/b", &vec![0; node_bytes])]);
        let request = |number| if number % 10 == 0 { set("/a", b"") } else { get("/b", false) };
        let before = cluster.members[0].applied().0;
        let mut answered = cluster.call(&mut client, &Vec::from_iter((0..1_000).map(request))).len();
        while answered < 1_000 {
            answered += cluster.call(&mut client, &[]).len();
        }
        cluster.members[0].applied().0.0 - before.0
    };
    assert_eq!(entries(100), 1);
    assert!(entries(100_000) >= 10);
}

#[test]
fn a_write_during_a_long_read_is_not_in_its_reply_and_fires_its_watch_after_it() {
    let mut cluster = Cluster::new();
    let (mut writer, mut reader) = (cluster.connect(0), cluster.connect(1));
    cluster.succeed(&mut writer, &[create("/a", 0)]);
    cluster.succeed(&mut writer, &vec![create("/a/n", 2); 1_001]);
    let children = |watch| Request::Read(Read::GetChildren { path: "/a".into(), watch, with_stat: true });
    let mut expected = cluster.call(&mut reader, &[children(false)]);

    reader.send(&[children(true)]);
    let Some(Action::Read(read)) = reader.connection.step(cluster.now.mono) else { panic!("it is long") };
    let frozen = read.begin(&cluster.replica(1)).unwrap();
    cluster.succeed(&mut writer, &[create("/a/late", 0)]);
    assert_eq!(reader.output(&cluster), []);
    read.finish(&cluster.replica(1), &frozen, usize::MAX);

    expected.push(Got::event(EventKind::ChildrenChanged, "/a"));
    assert_eq!(reader.output(&cluster), expected);
}

#[test]
fn without_room_a_large_write_stays_out_of_the_log_and_a_delete_passes() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    cluster.succeed(&mut client, &[create("/a", 0)]);
    client.connection.set_quota(0);
    let before = cluster.members[0].applied();
    assert_eq!(cluster.call(&mut client, &[set("/a", &[0; 5_000])]), [Got::error(ErrorCode::QuotaExceeded)]);
    assert_eq!(cluster.members[0].applied(), before);
    cluster.succeed(&mut client, &[delete("/a")]);
}

#[test]
fn only_a_ping_passes_a_write_in_flight() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    client.send(&[create("/a", 0)]);
    let write = client.connection.step(cluster.now.mono).unwrap();
    assert_eq!(cluster.call(&mut client, &[get("/a", false), Request::Ping]), [Got::Pong]);

    cluster.perform(&mut client, write);
    assert_eq!(cluster.call(&mut client, &[]).iter().map(Got::text).collect::<Vec<_>>(), ["/a", ""]);
}

#[test]
fn an_event_comes_once_and_before_the_data_that_shows_its_change() {
    let mut cluster = Cluster::new();
    let (mut writer, mut watcher) = (cluster.connect(0), cluster.connect(1));
    cluster.succeed(&mut writer, &[create("/a", 0)]);
    cluster.succeed(&mut watcher, &[get("/a", true), add_watch("/a", 0), add_watch("/", 1)]);
    cluster.succeed(&mut writer, &[set("/a", b"new")]);

    let got = cluster.call(&mut watcher, &[get("/a", false)]);

    assert_eq!(
        (got.len(), &got[0], got[1].text()),
        (2, &Got::event(EventKind::DataChanged, "/a"), "new".into())
    );
    drop(watcher);
    assert_eq!(cluster.replica(1).statistics().watches, 0);
}

#[test]
fn watches_that_are_set_again_fire_for_what_was_missed() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    cluster.succeed(&mut client, &[create("/same", 0), create("/changed", 0)]);
    let zxid = cluster.replica(0).statistics().zxid;
    cluster.succeed(&mut client, &[set("/changed", b"x")]);
    let data = ["/same", "/changed", "/gone"].map(Into::into).to_vec();

    let got = cluster.call(
        &mut client,
        &[Request::Read(Read::SetWatches(SetWatches { zxid, data, ..Default::default() }))],
    );

    assert_eq!(
        got,
        [
            Got::event(EventKind::DataChanged, "/changed"),
            Got::event(EventKind::Deleted, "/gone"),
            Got::Body(vec![])
        ]
    );
    assert_eq!(cluster.call(&mut client, &[delete("/same")])[0], Got::event(EventKind::Deleted, "/same"));
}

#[test]
fn a_failed_multi_changes_nothing_and_fires_nothing() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    cluster.succeed(&mut client, &[add_watch("/", 1)]);
    let nodes = |cluster: &Cluster| {
        (
            cluster.replica(1).export().unwrap().nodes().collect::<Vec<_>>(),
            cluster.replica(1).statistics().size_bytes,
        )
    };
    let before = nodes(&cluster);

    let operations = vec![creation("/a", b"", 4), creation("/a/b", b"", 1), creation("/a", b"", 0)];
    cluster.succeed(&mut client, &[Request::Write(Write::Multi(operations))]);

    assert_eq!(nodes(&cluster), before);
    assert_eq!(cluster.replica(1).statistics().ephemerals, 0);
}

#[test]
fn roles_limit_reads_writes_and_events() {
    let mut cluster = Cluster::new();
    let (mut admin, mut user) = (cluster.connect(0), cluster.connect(1));
    cluster.succeed(&mut admin, &[create("/team", 0), create("/other", 0)]);
    let grant = Grant { reads: true, writes: true, start: "/team/".into(), end: Some("/team0".into()) };
    user.connection.set_user(Some("user".into()), Rights::Paths(vec![grant]));
    cluster.succeed(&mut user, &[create("/team/a", 0), add_watch("/", 1)]);
    let refused = [
        get("/other", false),
        get("/missing", false),
        set("/other", b""),
        create("/new", 0),
        delete("/team"),
    ];
    assert_eq!(cluster.call(&mut user, &refused), vec![Got::error(ErrorCode::NoAuth); refused.len()]);

    cluster.succeed(&mut admin, &[set("/other", b"x"), set("/team/a", b"x")]);
    assert_eq!(user.output(&cluster), [Got::event(EventKind::DataChanged, "/team/a")]);

    user.connection.set_user(None, Rights::Nothing);
    let before = cluster.members[0].applied();
    assert_eq!(cluster.call(&mut user, &[delete("/team/a")]), [Got::error(ErrorCode::NoAuth)]);
    assert_eq!(cluster.members[0].applied(), before, "a client without a login writes nothing to the log");
}

#[test]
fn a_lone_write_that_fails_on_what_exists_takes_no_entry_and_gets_the_logs_error() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(1);
    cluster.succeed(&mut client, &[create("/a", 0)]);
    let delete = |path: &'static str| {
        Request::Write(Write::Single(Operation::Delete { path: path.into(), version: -1 }))
    };
    for (request, needs_entry) in [
        (create("/a", 0), false),
        (create("/a", 1), false),
        (delete("/b"), false),
        (delete("/b/c"), false),
        (create("/a", 9), true),
        (create("/b/c", 0), true),
        (delete("/zookeeper"), true),
        (delete("b"), true),
    ] {
        let before = cluster.members[0].applied().0;
        let alone = cluster.call(&mut client, std::slice::from_ref(&request));
        assert_eq!(cluster.members[0].applied().0 > before, needs_entry, "{request:?}");
        let logged = cluster.call(&mut client, &[request.clone(), set("/a", b"")]);
        assert!(matches!(alone[..], [Got::Error(_)]));
        assert_eq!(alone[0], logged[0], "{request:?}");
    }
}

#[test]
fn a_create_succeeds_if_its_node_is_deleted_before_the_barrier_ends() {
    let mut cluster = Cluster::new();
    let mut holder = cluster.connect(0);
    let mut waiter = cluster.connect(1);
    cluster.succeed(&mut holder, &[create("/lock", 1)]);

    waiter.send(&[create("/lock", 1)]);
    assert_eq!(waiter.connection.step(cluster.now.mono), Some(Action::Sync));
    cluster.succeed(&mut holder, &[Request::Write(Write::CloseSession)]);
    cluster.perform(&mut waiter, Action::Sync);

    assert!(matches!(cluster.call(&mut waiter, &[])[..], [Got::Body(_)]));
}
