//! `althing service`: the ids of instances that are registered without one.

use crate::process::Server;

#[test]
fn two_machines_that_register_one_service_keep_their_instances() {
    let server = Server::start();
    let register =
        |address| server.client(&["service", "register", "web", "--port=80", "--address", address]);
    assert!(register("10.0.0.1").contains("registered web-10.0.0.1-80 "));
    // The second machine repeats its registration.
    register("10.0.0.2");
    register("10.0.0.2");
    assert_eq!(server.client(&["service", "list", "web"]).matches(":80").count(), 2);

    for verb in ["deregister", "drain"] {
        let refusal = server.client_failure(&["service", verb, "web"]);
        assert!(refusal.contains("web-10.0.0.1-80, web-10.0.0.2-80"), "{refusal}");
    }
    server.client(&["service", "deregister", "web-10.0.0.1-80"]);
    assert!(server.client(&["service", "drain", "web"]).starts_with("web-10.0.0.2-80 is draining"));
    assert!(server.client(&["service", "deregister", "web"]).contains("web-10.0.0.2-80"));
    assert!(server.client_failure(&["service", "deregister", "web"]).contains("there is no instance"));
}

#[test]
fn an_instance_that_has_its_services_name_as_its_id_is_not_doubled() {
    let server = Server::start();
    server.client(&["service", "register", "web", "--port=80", "--id=web"]);
    assert!(server.client(&["service", "register", "web", "--port=80"]).contains("registered web on"));
    assert!(server.client(&["service", "register", "web", "--port=81"]).contains("web-127.0.0.1-81"));
}

/// The restored rows have lower revisions than the copy that the new cluster has loaded.
#[test]
fn the_first_read_after_a_restore_has_the_restored_instances() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let old = Server::start();
    old.client(&["service", "register", "orders", "--port=80"]);
    old.client(&["snapshot", "save", &backup]);
    drop(old);
    let new = Server::start();
    assert!(!new.client(&["service", "list"]).contains("orders"));

    new.client(&["snapshot", "restore", &backup]);

    assert!(new.client(&["service", "list"]).contains("orders"));
}
