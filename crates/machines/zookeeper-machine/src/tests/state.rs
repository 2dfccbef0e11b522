use bytes::Bytes;
use types::Rng;

use super::fixture::*;
use crate::protocol::{Acl, Create, ErrorCode, Operation, Request, Write, opcode};
use crate::{CloseReason, Command, Image, ImageError, ImageNode, Import, ImportError, Lifetime, Status};

/// Nodes of every lifetime, with small and large data.
fn populated(seed: u64) -> (Cluster, Client) {
    let (mut cluster, mut rng) = (Cluster::new(), Rng::new(seed));
    let mut client = cluster.connect(1);
    for _ in 0..150 {
        let path: String = (0..=rng.below(3)).map(|_| *rng.pick(&["/a", "/b", "/c-"]).unwrap()).collect();
        let data = vec![7; *rng.pick(&[0, 10, 300]).unwrap()];
        let request = match rng.below(5) {
            0 => delete(&path),
            1 => set(&path, &data),
            _ => Request::Write(Write::Single(creation(&path, &data, rng.below(6) as i32))),
        };
        cluster.call(&mut client, &[request]);
    }
    (cluster, client)
}

fn file_of(cluster: &Cluster) -> Vec<u8> {
    cluster.replica(0).export().unwrap().chunks().flatten().collect()
}

/// Sends every step twice, as after a lost reply.
fn import(cluster: &mut Cluster, upload: u64, file: &[u8]) -> Result<(), ImportError> {
    let parts = file.chunks(1_000).map(|part| Some(Bytes::copy_from_slice(part))).chain([None]);
    (0..).zip(parts).try_for_each(|(index, part)| {
        let step = Command::Import(Import { upload, index, part, quota_bytes: cluster.quota_bytes });
        cluster.commit(&step).and_then(|()| cluster.commit(&step))
    })
}

#[test]
fn a_replica_frees_its_nodes_before_it_loads_a_checkpoint_and_shows_nobody_the_gap() {
    let (mut cluster, mut client) = populated(0);
    let replica = state_machine::StateMachine::reader(cluster.members[1].machine());
    let before = replica.statistics();

    let failed = cluster.members[1].restore(&mut |_: u64| {
        assert_eq!(replica.lock().state.tree.nodes().len(), 0);
        None::<Bytes>
    });

    assert!(failed.is_err() && replica.export().is_none());
    assert_eq!(replica.statistics(), before);
    let anonymous = crate::Credentials::anonymous([127, 0, 0, 1].into());
    assert_eq!(replica.view(&anonymous, "/", "", 1).err(), Some(ErrorCode::RuntimeInconsistency));
    client.output(&cluster);
    assert_eq!(client.status, Status::Closed(CloseReason::StateReplaced));
}

#[test]
fn a_replica_restored_from_a_checkpoint_goes_on_like_the_original() {
    for seed in 0..4 {
        let (mut cluster, mut client) = populated(seed);
        let digest = |cluster: &Cluster, member: usize| {
            cluster.members[member].checkpoint().unwrap().digest(|_| true).unwrap()
        };
        let mut checkpoint = cluster.members[0].checkpoint().unwrap().with_chunk_bytes(100);

        cluster.members[1].restore(&mut |index| Some(checkpoint.chunk(index).unwrap()?.0)).unwrap();

        client.output(&cluster);
        assert_eq!(client.status, Status::Closed(CloseReason::StateReplaced));
        let before = digest(&cluster, 0);
        cluster.pass(std::time::Duration::from_secs(61));
        assert_eq!(digest(&cluster, 0), digest(&cluster, 1));
        assert_eq!(cluster.replica(0).statistics().size_bytes, cluster.replica(1).statistics().size_bytes);
        assert_eq!(checkpoint.digest(|_| true).unwrap(), before, "later writes do not show in a snapshot");
        assert_ne!(digest(&cluster, 0), before);
    }
}

#[test]
fn a_backup_brings_back_nodes_counters_and_sessions() {
    let (source, client) = populated(9);
    let mut target = Cluster::new();

    import(&mut target, 1, &file_of(&source)).unwrap();

    let [original, copy] = [&source, &target].map(|cluster| Image::from_file(&file_of(cluster)).unwrap());
    assert_eq!(copy, Image { zxid: original.zxid + 1, ..original });
    assert_eq!(target.resume(0, client.session).session, client.session);
    assert_eq!(import(&mut target, 2, &file_of(&source)), Err(ImportError::NotEmpty));
    target.pass(2 * TIMEOUT);
    assert_eq!(target.replica(0).statistics().ephemerals, 0);
}

#[test]
fn a_file_with_any_damage_is_refused() {
    let file = file_of(&Cluster::new());
    for position in 0..file.len() {
        let mut damaged = file.clone();
        damaged[position] ^= 0x10;
        assert!(Image::from_file(&damaged).is_err(), "byte {position}");
        assert!(Image::from_file(&file[..position]).is_err(), "cut at {position}");
    }
}

#[test]
fn an_image_that_is_no_tree_imports_nothing() {
    let node = |path: &str, lifetime| ImageNode { path: path.to_owned(), lifetime, ..ImageNode::default() };
    let nodes = vec![
        node("/", Lifetime::Persistent),
        node("/a", Lifetime::Persistent),
        node("/orphaned", Lifetime::Ephemeral(5)),
    ];
    let good = Image { zxid: 7, nodes, sessions: Vec::new() };
    let mut bad = good.clone();
    bad.nodes.push(node("/b/c", Lifetime::Persistent));
    let mut cluster = Cluster::new();

    let refusal = ImageError::Node { path: "/b/c".into(), fault: "has no parent" };
    assert_eq!(import(&mut cluster, 1, &bad.to_file()), Err(refusal.into()));
    assert!(cluster.replica(0).statistics().is_empty);

    import(&mut cluster, 2, &good.to_file()).unwrap();
    assert_eq!((cluster.paths(), cluster.replica(0).statistics().nodes), (vec!["/a".to_owned()], 5));
}

#[test]
fn a_full_keyspace_refuses_growth_and_nothing_else() {
    let mut cluster = Cluster::new();
    cluster.quota_bytes = 3_000;
    let mut client = cluster.connect(0);
    cluster.succeed(&mut client, &[create("/a", 0), set("/a", &[0; 2_000])]);
    assert_eq!(
        cluster.call(&mut client, &[create("/b", 0), set("/a", &[0; 2_500])]),
        vec![Got::error(ErrorCode::QuotaExceeded); 2]
    );
    cluster.succeed(&mut client, &[set("/a", &[1; 2_000]), delete("/a"), create("/b", 0)]);
}

#[test]
fn the_scheme_auth_cannot_blow_a_small_request_up() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    cluster.succeed(&mut client, &[Request::Auth { scheme: "digest".into(), secret: Some(&[b'x'; 4_000]) }]);
    let with_entries = |count| {
        let acl = (0..count)
            .map(|permissions| Acl { permissions, scheme: "auth".into(), id: String::new() })
            .collect();
        Operation::Create(Create {
            opcode: opcode::CREATE,
            path: "/a".into(),
            data: None,
            acl,
            flags: 2,
            ttl_ms: None,
        })
    };
    let multi = |creates| Request::Write(Write::Multi(vec![with_entries(50); creates]));

    let single = Request::Write(Write::Single(with_entries(100)));
    assert_eq!(cluster.call(&mut client, &[single]), [Got::error(ErrorCode::InvalidAcl)]);
    cluster.succeed(&mut client, &[multi(30), multi(2)]);
    assert_eq!(cluster.paths().len(), 2);
}
