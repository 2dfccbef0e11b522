//! What becomes of users and roles when their keyspace is deleted or replaced.

use crate::process::{self, Server, converse, free_port, text, wait_for};

#[test]
fn redis_users_outlast_a_replacement_but_not_a_deletion() {
    let address = format!("127.0.0.1:{}", free_port());
    let server = Server::start_with(&[&format!("--listen=shop={address}")]);
    server.client(&["user", "add", "root:secret"]);
    server.client(&["auth", "enable"]);
    let files = tempfile::tempdir().unwrap();
    let althing = |line: &str| {
        let words = Vec::from_iter(["--user=root:secret"].into_iter().chain(line.split(' ')));
        let output = process::althing(&server.with_endpoint(&words)).current_dir(&files).output().unwrap();
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout) + &text(&output.stderr)
    };
    let redis = |login: &str, line: &str| converse(&address, format!("AUTH {login}\r\n{line}\r\nQUIT\r\n"));
    let until_served = |login: &str, line: &str| {
        wait_for(line, || (redis(login, line) == "+OK\r\n".repeat(3)).then_some(()));
    };
    // `--replace` deletes a memory-only keyspace, and creates it again.
    let create = "keyspace create shop --model redis --durability none --replicas 1";
    assert!(!althing(create).contains("roles"));
    until_served("root secret", "ACL SETUSER ann on >old ~* +@all");
    for line in [
        "role add clerks",
        "role grant-permission clerks read k --keyspace shop",
        "role add others",
        "role grant-permission others read k --keyspace default",
        "user add bob@shop:password",
        "user grant-role bob@shop others",
        "user add eve@workshop:password",
    ] {
        althing(line);
    }

    althing("snapshot save backup");
    althing("snapshot restore backup --keyspace shop --replace");
    until_served("ann old", "SET k v");
    assert!(althing("role get clerks").contains("shop"));

    let deleted = althing("keyspace delete shop --yes");
    assert!(deleted.contains("and its users ann@shop\n") && deleted.contains("roles: clerks\n"), "{deleted}");
    let (users, roles) = (althing("user list"), althing("role list"));
    assert!(users.contains("bob@shop") && users.contains("eve@workshop"), "{users}");
    assert!(!users.contains("ann@shop") && !roles.contains("ann@shop"), "{users}{roles}");

    let created = althing(create);
    assert!(!created.contains("clerks"), "{created}");
    until_served("root secret", "SET k new");
    let refused = redis("ann old", "GET k");
    assert!(refused.starts_with("-WRONGPASS") && !refused.contains("\r\nnew"), "{refused}");
}

#[test]
fn a_role_has_no_rights_in_a_later_keyspace_of_the_same_name() {
    let server = Server::start();
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    let althing = |line| server.client(&words(line));
    let refusal = |line| server.client_failure(&words(line));
    for line in [
        "keyspace create shop --model etcd",
        "keyspace create shop2 --model etcd",
        "role add clerks",
        "role grant-permission clerks readwrite k --keyspace shop",
        "role grant-permission clerks read p --prefix --keyspace shop",
        "role grant-permission clerks readwrite k --keyspace shop2",
        "role grant-permission clerks readwrite k --keyspace default",
        "user add bob:password",
        "user grant-role bob clerks",
        "user add root:secret",
        "auth enable",
        "--user=bob:password put k v --keyspace shop",
    ] {
        althing(line);
    }

    let deleted = althing("--user=root:secret keyspace delete shop --yes");
    assert!(refusal("--user=root:secret keyspace delete shop --yes").contains("does not exist"));
    assert!(refusal("--user=root:secret keyspace delete default --yes").contains("cannot be deleted"));
    althing("--user=root:secret keyspace create shop --model etcd");

    assert!(refusal("--user=bob:password get k --keyspace shop").contains("permission denied"));
    assert!(refusal("--user=bob:password get p1 --keyspace shop").contains("permission denied"));
    althing("--user=bob:password put k v --keyspace shop2");
    althing("--user=bob:password put k v");
    assert!(deleted.ends_with("from these roles: clerks\n"), "{deleted}");
}

#[test]
fn a_repeated_deletion_revokes_the_grants_that_were_left_behind() {
    let cluster = process::plan(1).started().unwrap();
    let althing = |line| cluster.admin().run(line).unwrap();
    althing("keyspace create shop --model etcd");
    althing("role add clerks");
    althing("role grant-permission clerks read k --keyspace shop");
    let request = "DELETE /althing/v1/keyspaces/shop?keep_users=true HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let response = converse(&cluster.endpoints(), request);
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert!(althing("role get clerks").contains("shop"));

    assert!(althing("keyspace delete shop --yes").contains("from these roles: clerks"));
    assert!(!althing("role get clerks").contains("shop"));
}
