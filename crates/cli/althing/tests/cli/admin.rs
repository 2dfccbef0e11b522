//! Users, roles, authentication and maintenance with our own commands.

use serde_json::{Value, json};

use crate::process::{Server, run, run_with_input, text};

#[test]
fn authentication_is_set_up_used_and_undone() {
    let server = Server::start_with(&["--bcrypt-cost=4"]);
    let typed = |arguments: &[&str], input| {
        let output = run_with_input(&server.with_endpoint(arguments), input);
        assert!(output.status.success(), "{}", text(&output.stderr));
    };
    assert!(server.client_failure(&["auth", "enable"]).contains("althing user add root"));
    assert!(server.client_failure(&["user", "add", "root"]).contains("password: it is empty"));
    typed(&["user", "add", "root", "--interactive=false"], "\u{feff}p w\r\n");
    server.client(&["user", "add", "ann:first"]);
    server.client(&["role", "add", "app"]);
    server.client(&["role", "grant-permission", "app", "readwrite", "/app/", "--prefix"]);
    server.client(&["user", "grant-role", "ann", "app"]);
    assert_eq!(server.client(&["auth", "enable"]), "authentication is on\n");

    let root = |arguments: &[&str]| server.client(&[&["--user", "root:p w"], arguments].concat());
    assert_eq!(root(&["user", "list"]), "ann\nroot\n");
    assert!(root(&["role", "get", "app"]).contains("readwrite  prefix /app/"));
    let ann: Value = serde_json::from_str(&root(&["user", "get", "ann", "--detail", "--json"])).unwrap();
    let permission = json!({ "role": "app", "access": "readwrite", "key": "/app/", "range_end": "/app0", "scope": "keyspace:default" });
    assert_eq!(ann, json!({ "user": "ann", "roles": ["app"], "permissions": [permission] }));

    typed(&["--user", "root:p w", "user", "passwd", "ann"], "second\n");
    server.client(&["--user", "ann:second", "put", "/app/k", "v"]);
    root(&["role", "revoke-permission", "app", "/app/", "--prefix"]);
    assert!(server.client_failure(&["--user", "ann:second", "get", "/app/k"]).contains("permission denied"));

    for (arguments, cause) in [
        (&["--user", "ann:first", "get", "k"][..], "cannot log in as \"ann\""),
        (&["--user", "ann:first", "status"], "access denied"),
        (&["--user", "ann:first", "doctor"], "credentials"),
        (&["doctor"], "log in with --user"),
    ] {
        let output = run(&server.with_endpoint(arguments));
        let said = text(&[output.stdout, output.stderr].concat());
        assert!(!output.status.success() && said.contains(cause) && !said.contains(" answers"), "{said}");
    }

    root(&["user", "revoke-role", "ann", "app"]);
    assert_eq!(root(&["user", "get", "ann"]), "user ann has no roles\n");
    root(&["user", "delete", "ann"]);
    root(&["role", "delete", "app"]);
    assert_eq!(root(&["role", "list", "--json"]), "{\"roles\":[\"root\"]}\n");
    root(&["auth", "disable"]);
    assert!(server.client(&["auth", "status"]).starts_with("authentication is off"));
}

#[test]
fn history_is_compacted_and_an_alarm_is_disarmed() {
    let server = Server::start();
    server.client(&["put", "k", "old"]);
    server.client(&["put", "k", "new"]);
    assert!(server.client_failure(&["compact", "9"]).contains("future revision"));
    assert_eq!(server.client(&["compact", "3", "--physical"]), "compacted revision 3\n");
    assert!(server.client_failure(&["get", "k", "--rev", "2"]).contains("has been compacted"));
    assert!(server.client(&["defrag", "--cluster"]).starts_with("defragmented http://127.0.0.1:"));

    raise_no_space(&server.endpoint);
    assert!(server.client(&["alarm", "list"]).contains("NOSPACE  active"));
    assert!(server.client(&["alarm", "disarm", "--json"]).contains(r#""alarm":"NOSPACE""#));
    assert_eq!(server.client(&["alarm", "list"]), "no alarms\n");
    server.client(&["put", "k", "again"]);
}

#[test]
fn a_member_that_was_only_added_is_no_outage_and_its_name_is_quoted() {
    let server = Server::start();
    let added = server.client(&["members", "add", "my node;x", "--peer-urls", "http://127.0.0.1:9"]);
    assert!(added.contains("--name 'my node;x' "), "{added}");
    let doctor = text(&run(&server.with_endpoint(&["doctor"])).stdout);
    assert!(doctor.contains("a single-member cluster") && doctor.contains("has never started"), "{doctor}");
}

fn raise_no_space(endpoint: &str) {
    use etcd_proto::etcdserverpb::{self as pb, MaintenanceClient};
    let action = pb::alarm_request::AlarmAction::Activate.into();
    let request = pb::AlarmRequest { action, member_id: 1, alarm: pb::AlarmType::Nospace.into() };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut client = MaintenanceClient::connect(format!("http://{endpoint}")).await.unwrap();
        client.alarm(request).await.unwrap();
    });
}
