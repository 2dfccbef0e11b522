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

    let deleted = althing("keyspace delete shop --yes");
    assert!(deleted.contains("and its users ann@shop\n") && deleted.contains("shop: clerks\n"), "{deleted}");
    let (users, roles) = (althing("user list"), althing("role list"));
    assert!(users.contains("bob@shop") && users.contains("eve@workshop"), "{users}");
    assert!(!users.contains("ann@shop") && !roles.contains("ann@shop"), "{users}{roles}");

    let created = althing(create);
    assert!(created.contains("rights in keyspace shop: clerks\n"), "{created}");
    until_served("root secret", "SET k new");
    let refused = redis("ann old", "GET k");
    assert!(refused.starts_with("-WRONGPASS") && !refused.contains("\r\nnew"), "{refused}");
}
