//! Logs for the etcd machine, which also stores the users, the catalog and the branches of transactions.

use etcd_machine::{
    Alarm, AlarmKind, AuthChange, BranchCommand, BranchRead, BranchWrite, Caller, ClusterChange, Command,
    Compare, CompareResult, CompareTarget, CredentialChange, DeleteRangeRequest, EventKind, ImportRequest,
    ImportedChange, KeyValue, LeasedTxn, Member, NewLease, Permission, PermissionKind, Prepare, Proposal,
    PutRequest, RangeRequest, RequestOp, Secret, SortOrder, SortTarget, StoredCatalog, TxnRequest,
};
use state_machine::StateMachine;
use types::{Rng, Wire};

use super::{Scenario, bytes};
use crate::players::{Kv, Player};

type Writer = super::Writer<<Kv as Player>::Machine>;

pub fn all() -> Vec<Scenario> {
    let (users, copy) = users();
    let (acl_users, acl_copy) = acl_users();
    vec![
        random(1),
        users,
        copy,
        cluster(),
        import(),
        large_values(),
        acl_users,
        acl_copy,
        forks(),
        single_steps(),
    ]
}

/// Leases that come with their keys and keep their ends, and a branch that commits in one phase.
fn single_steps() -> Scenario {
    let mut log = Writer::new::<Kv>("single-steps");
    for (id, keep_end_after) in [(7, None), (7, None), (8, Some(0)), (9, Some(10))] {
        let put = PutRequest { key: bytes("a"), lease: id, ..PutRequest::default() };
        let txn = TxnRequest { success: vec![RequestOp::Put(put)], ..TxnRequest::default() };
        let leases = vec![NewLease { id, ttl_seconds: 60, keep_end_after }];
        log.run(&Command::LeasedTxn(Box::new(LeasedTxn { leases, txn })).into());
    }
    let as_of = log.applier.applied().0;
    log.run(&Command::LeaseCheckpoint { as_of, leases: vec![(8, 0), (9, 50)] }.by(Caller::Server));
    for id in ["first", "first", "stale"] {
        let reads = vec![BranchRead { key: bytes("b"), revision: 0 }];
        let writes = vec![BranchWrite { key: bytes("b"), value: Some(bytes(id)) }];
        let prepare = Prepare { id: bytes(id), coordinator: 1, epoch: 1, reads, writes };
        log.run(&Command::Branch(BranchCommand::Commit(prepare)).into());
    }
    log.scenario
}

/// A key and its lease outlive two repairs.
fn forks() -> Scenario {
    let mut log = Writer::new::<Kv>("forks");
    log.run(&Command::LeaseGrant { id: 7, ttl_seconds: 60 }.into());
    for value in ["first", "second"] {
        let put = PutRequest {
            key: bytes("a"),
            value: bytes(value),
            lease: 7,
            prev_kv: true,
            ..PutRequest::default()
        };
        log.run(&Command::Put(put).into());
        log.fork();
    }
    log.run(&Command::LeaseRevoke { id: 7 }.into());
    log.scenario
}

/// Values that are stored apart from their pairs, and the checkpoint of their lease.
fn large_values() -> Scenario {
    let mut log = Writer::new::<Kv>("large-values");
    log.run(&Command::LeaseGrant { id: 7, ttl_seconds: 3600 }.into());
    for (key, letter) in [("a", "x"), ("b", "y"), ("a", "z")] {
        let (key, value) = (bytes(key), bytes(&letter.repeat(300)));
        log.run(
            &Command::Put(PutRequest { key, value, lease: 7, prev_kv: true, ..PutRequest::default() }).into(),
        );
    }
    let as_of = log.applier.applied().0;
    for seconds in [3300, 0, 3000] {
        log.run(&Command::LeaseCheckpoint { as_of, leases: vec![(7, seconds)] }.by(Caller::Server));
    }
    log.run(
        &Command::DeleteRange(DeleteRangeRequest { key: bytes("a"), range_end: bytes(""), prev_kv: true })
            .into(),
    );
    log.scenario
}

/// Keys, leases and branches on few names, so that they meet.
pub fn random(seed: u64) -> Scenario {
    let (mut log, mut rng) = (Writer::new::<Kv>("random"), Rng::new(seed));
    for _ in 0..600 {
        log.now_ms += rng.below(50) as i64;
        let revision = log.applier.machine().revision();
        let commands: Vec<_> = (0..=rng.below(2)).map(|_| random_command(&mut rng, revision)).collect();
        log.append(commands.into_iter().map(|command| Proposal::from(command).to_bytes()));
    }
    log.scenario
}

fn random_command(rng: &mut Rng, revision: i64) -> Command {
    let (lease, branch) = (rng.below(4) as i64, bytes(&format!("branch {}", rng.below(2))));
    match rng.below(24) {
        0..=6 => Command::Put(put(rng)),
        7 => Command::DeleteRange(delete(rng)),
        8..=12 => Command::Txn(txn(rng, revision, 2)),
        13 => Command::Compact { revision: revision + 1 - rng.below(8) as i64 },
        14 | 15 => Command::LeaseGrant { id: lease, ttl_seconds: rng.below(60) as i64 },
        16 => Command::LeaseRevoke { id: lease },
        17 => Command::LeaseExpire { ids: vec![lease, 3] },
        18 => Command::Branch(BranchCommand::Prepare(Prepare {
            id: branch,
            coordinator: 1,
            epoch: (revision as u64 / 20).saturating_sub(rng.below(2)),
            reads: (0..rng.below(2)).map(|_| BranchRead { key: key(rng), revision: 0 }).collect(),
            writes: vec![BranchWrite { key: key(rng), value: flip(rng).then(|| bytes("prepared")) }],
        })),
        19 | 20 => Command::Branch(BranchCommand::Finish { id: branch, commits: flip(rng) }),
        _ => Command::Branch(BranchCommand::Forget(vec![branch])),
    }
}

fn put(rng: &mut Rng) -> PutRequest {
    let (ignore_value, ignore_lease) = (rng.below(10) == 0, rng.below(10) == 0);
    PutRequest {
        key: key(rng),
        value: bytes(&if ignore_value { String::new() } else { rng.below(5).to_string() }),
        lease: rng.below(8).saturating_sub(4) as i64,
        prev_kv: flip(rng),
        ignore_value,
        ignore_lease,
    }
}

fn delete(rng: &mut Rng) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key(rng), range_end: range_end(rng), prev_kv: flip(rng) }
}

fn txn(rng: &mut Rng, revision: i64, depth: u32) -> TxnRequest {
    let operations = |rng: &mut Rng| {
        let operation = |_| match rng.below(if depth > 0 { 6 } else { 5 }) {
            0 | 1 => RequestOp::Put(put(rng)),
            2 | 3 => RequestOp::Range(range(rng, revision)),
            4 => RequestOp::DeleteRange(delete(rng)),
            _ => RequestOp::Txn(txn(rng, revision, depth - 1)),
        };
        (0..2).map(operation).collect()
    };
    let compare = (0..rng.below(3)).map(|_| compare(rng, revision)).collect();
    TxnRequest { compare, success: operations(rng), failure: operations(rng) }
}

fn compare(rng: &mut Rng, revision: i64) -> Compare {
    let (small, recent) = (rng.below(3) as i64, revision - rng.below(6) as i64);
    let targets = [
        CompareTarget::Version(small),
        CompareTarget::Create(recent),
        CompareTarget::Mod(recent),
        CompareTarget::Value(bytes(&small.to_string())),
        CompareTarget::Lease(small),
    ];
    let results =
        [CompareResult::Equal, CompareResult::Greater, CompareResult::Less, CompareResult::NotEqual];
    Compare {
        key: key(rng),
        range_end: range_end(rng),
        result: pick(rng, &results),
        target: pick(rng, &targets),
    }
}

fn range(rng: &mut Rng, revision: i64) -> RangeRequest {
    let targets =
        [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];
    RangeRequest {
        key: key(rng),
        range_end: range_end(rng),
        limit: rng.below(3) as i64,
        revision: pick(rng, &[0, 0, revision - 2]),
        sort_order: pick(rng, &[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]),
        sort_target: pick(rng, &targets),
        keys_only: rng.below(5) == 0,
        count_only: rng.below(5) == 0,
        min_mod_revision: pick(rng, &[0, 0, revision - 5]),
        ..RangeRequest::default()
    }
}

fn key(rng: &mut Rng) -> bytes::Bytes {
    bytes(pick(rng, &["a", "b", "c", "d", "e", "f", "g", "h"]))
}

fn range_end(rng: &mut Rng) -> bytes::Bytes {
    bytes(pick(rng, &["", "", "", "e", "\0"]))
}

fn pick<T: Clone>(rng: &mut Rng, items: &[T]) -> T {
    rng.pick(items).expect("there are items").clone()
}

fn flip(rng: &mut Rng) -> bool {
    rng.below(2) == 0
}

/// Every change of users and roles, the rights that they give, and their copy in another keyspace.
fn users() -> (Scenario, Scenario) {
    let (mut log, mut copy) = (Writer::new::<Kv>("users"), Writer::new::<Kv>("copied users"));
    let (secret, name) = (|text| Secret(bytes(text)), str::to_owned);
    let permission = |kind, key, end| Permission { kind, key: bytes(key), range_end: bytes(end) };
    let changes = [
        AuthChange::Enable { token_secret: secret("too early") },
        AuthChange::UserAdd { name: name("root"), password: Some(secret("hash")) },
        AuthChange::UserAdd { name: name("ann"), password: None },
        AuthChange::RoleAdd { name: name("root") },
        AuthChange::RoleAdd { name: name("app") },
        AuthChange::UserGrantRole { user: name("root"), role: name("root") },
        AuthChange::UserGrantRole { user: name("ann"), role: name("app") },
        AuthChange::Enable { token_secret: secret("secret") },
        AuthChange::RoleGrantPermission {
            role: name("app"),
            permission: permission(PermissionKind::Read, "a", ""),
        },
        AuthChange::RoleGrantPermission {
            role: name("app"),
            permission: permission(PermissionKind::Write, "a", "c"),
        },
        AuthChange::RoleGrantPermission {
            role: name("app"),
            permission: permission(PermissionKind::ReadWrite, "b", ""),
        },
        AuthChange::Credential {
            user: name("root"),
            change: CredentialChange::RotatePassword(secret("next")),
        },
        AuthChange::Credential { user: name("root"), change: CredentialChange::DiscardOldPassword },
        AuthChange::Credential {
            user: name("ann"),
            change: CredentialChange::AddToken { name: name("ci"), hash: secret("sha"), created: 1 },
        },
        AuthChange::Credential { user: name("ann"), change: CredentialChange::RevokeToken(name("ci")) },
        AuthChange::Scoped {
            role: name("app"),
            grant: etcd_machine::Grant {
                scope: etcd_machine::Scope::Nodes,
                permission: permission(PermissionKind::Write, "n", ""),
            },
            revokes: false,
        },
        AuthChange::UserChangePassword { name: name("ann"), password: secret("new") },
        AuthChange::RoleRevokePermission { role: name("app"), key: bytes("a"), range_end: bytes("c") },
        AuthChange::UserRevokeRole { user: name("ann"), role: name("app") },
        AuthChange::RoleDelete { name: name("app") },
        AuthChange::UserDelete { name: name("root") },
        AuthChange::UserDelete { name: name("ann") },
        AuthChange::Disable,
    ];
    let reader = log.applier.machine().reader();
    let user = |name: &str| Caller::User { name: name.into(), revision: reader.auth_status().revision };
    for change in changes {
        // The second time it is refused, or changes nothing.
        for _ in 0..2 {
            log.run(&Command::Auth(change.clone()).by(user("root")));
        }
        let table = reader.auth_table(false).expect("it is in memory");
        copy.run(&Command::Cluster(ClusterChange::CopyAuth(table)).by(Caller::Server));
        let outdated = Caller::User { name: "ann".into(), revision: 1 };
        for (caller, key) in [(user("ann"), "a"), (user("ann"), "b"), (outdated, "b"), (Caller::Nobody, "a")]
        {
            let put = Command::Put(PutRequest { key: bytes(key), prev_kv: true, ..PutRequest::default() })
                .by(caller);
            log.run(&put);
            copy.run(&put);
        }
    }
    (log.scenario, copy.scenario)
}

/// A Redis user is created, rotates its password, is disabled and is deleted. Another keyspace copies each step.
fn acl_users() -> (Scenario, Scenario) {
    let mut log = Writer::new::<Kv>("acl-users");
    let mut copy = Writer::new::<Kv>("copied acl-users");
    let reader = log.applier.machine().reader();
    let account = |is_disabled, passwords: &[&str]| etcd_machine::AclAccount {
        is_disabled,
        passwords: passwords.iter().map(|hash| Secret(bytes(hash))).collect(),
        grants: vec![etcd_machine::Grant {
            scope: etcd_machine::Scope::Acl("redis".to_owned()),
            permission: Permission {
                kind: PermissionKind::ReadWrite,
                key: bytes("+@all"),
                range_end: bytes(""),
            },
        }],
    };
    let accounts = [account(false, &[]), account(false, &["old", "new"]), account(true, &["new"])];
    for account in accounts.into_iter().map(Some).chain([None]) {
        let change = etcd_machine::AclChange {
            name: "ann@redis".to_owned(),
            revision: reader.auth_status().revision,
            account,
        };
        // The second time its revision is outdated.
        for _ in 0..2 {
            log.run(&Command::Auth(AuthChange::Acl(change.clone())).by(Caller::Server));
        }
        let table = reader.auth_table(false).expect("it is in memory");
        copy.run(&Command::Cluster(ClusterChange::CopyAuth(table)).by(Caller::Server));
    }
    (log.scenario, copy.scenario)
}

/// Members, the catalog and alarms.
fn cluster() -> Scenario {
    let mut log = Writer::new::<Kv>("cluster");
    let member =
        Member { id: 7, name: "n1".into(), peer_urls: Vec::new(), client_urls: vec!["http://n1".into()] };
    log.run(&Command::PublishMember(member).by(Caller::Server));
    for generation in [1, 1, 3, 2] {
        let catalog = StoredCatalog { generation, bytes: bytes(&format!("catalog {generation}")) };
        log.run(&Command::Cluster(ClusterChange::SetCatalog { version: 1, catalog }).by(Caller::Server));
    }
    for (generation, key, value) in
        [(3, "a", Some("1")), (3, "b", Some("late")), (4, "b", Some("2")), (5, "a", None)]
    {
        let head = StoredCatalog { generation, bytes: bytes("head") };
        let rows = vec![etcd_machine::CatalogRow { key: bytes(key), value: value.map(bytes) }];
        log.run(&Command::Cluster(ClusterChange::SetCatalogRows { head, rows }).by(Caller::Server));
    }
    for generation in [1, 1, 3, 2] {
        let record =
            etcd_machine::ClusterRecord { generation, bytes: bytes(&format!("record {generation}")) };
        log.run(&Command::Cluster(ClusterChange::SetRecord { name: "a".into(), record }).by(Caller::Server));
    }
    let put = Command::Put(PutRequest { key: bytes("a"), ..PutRequest::default() });
    for kind in [AlarmKind::NoSpace, AlarmKind::Corrupt] {
        for is_raised in [true, true, false, false] {
            log.run(&Command::Alarm { alarm: Alarm { kind, member: 7 }, is_raised }.by(Caller::Server));
            log.run(&Proposal { nonce: Some(9), ..put.clone().into() });
            log.run(
                &Command::DeleteRange(DeleteRangeRequest { key: bytes("a"), ..Default::default() }).into(),
            );
        }
    }
    log.scenario
}

/// History from a backup.
fn import() -> Scenario {
    let mut log = Writer::new::<Kv>("import");
    log.run(&Command::LeaseGrant { id: 7, ttl_seconds: 60 }.into());
    let change = |kind, key, mod_revision, lease| {
        let kv = KeyValue { key: bytes(key), mod_revision, ..KeyValue::default() };
        let put =
            KeyValue { create_revision: mod_revision, version: 1, value: bytes("v"), lease, ..kv.clone() };
        ImportedChange { kind, kv: if kind == EventKind::Put { put } else { kv } }
    };
    let changes = vec![
        change(EventKind::Put, "a", 5, 7),
        change(EventKind::Put, "b", 5, 0),
        change(EventKind::Delete, "b", 8, 0),
    ];
    for _ in 0..2 {
        let import = ImportRequest { changes: changes.clone(), revision: 9, compacted: 0 };
        log.run(&Command::Import(import).by(Caller::Server));
    }
    log.run(&Command::LeaseRevoke { id: 7 }.into());
    let raise = ImportRequest { changes: Vec::new(), revision: 20, compacted: 20 };
    log.run(&Command::Import(raise).by(Caller::Server));
    log.scenario
}
