//! Client commands over TLS and Unix sockets, and what they say when the two sides disagree.

use std::io::{Read, Write};

use tls::rustls::{ClientConnection, StreamOwned};
use tls::testing::{Authority, Wish};

use crate::process::{Server, failure_of, free_port, run, stdout_of, text, wait_for};

#[test]
fn doctor_reports_clients_that_leave_because_the_certificate_lacks_their_name() {
    let ca = Authority::new();
    let files = ca.options("member", Wish::default());
    let [plain, secure] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let server = Server::start_with(&[
        &format!("--listen-client-urls=http://{plain},https://{secure}"),
        &format!("--advertise-client-urls=http://{plain}"),
        &format!("--cert-file={}", files.cert_file.unwrap().display()),
        &format!("--key-file={}", files.key_file.unwrap().display()),
    ]);
    let dialing = tls::Tls::dialing(tls::Options { skips_verification: true, ..Default::default() }).unwrap();
    let greet = |name: &'static str| {
        let mut connection = ClientConnection::new(dialing.latest(), name.try_into().unwrap()).unwrap();
        let mut socket = cluster::http::connect(&secure).unwrap();
        connection.complete_io(&mut socket).unwrap();
        StreamOwned::new(connection, socket)
    };
    // A balancer's check, and a client that does not check the name.
    drop(greet("localhost"));
    let mut careless = greet("db.test");
    careless.write_all(b"GET /livez HTTP/1.1\r\nhost: db.test\r\n\r\n").unwrap();
    careless.read_exact(&mut [0; 12]).unwrap();
    assert!(!server.process.said().contains("the certificate lacks"));

    wait_for("doctor's report", || {
        drop(greet("db.test"));
        text(&run(&["--endpoints", &plain, "doctor"]).stdout).contains("certificate lacks").then_some(())
    });
}

#[test]
fn each_tls_mistake_is_named_and_none_is_called_an_outage() {
    let (ca, other_ca) = (Authority::new(), Authority::named("other"));
    let files = |ca: &Authority, name| {
        let options = ca.options(name, Wish::default());
        [options.trusted_ca_file, options.cert_file, options.key_file]
            .map(|path| path.unwrap().display().to_string())
    };
    let ([ca_file, cert, key], [other_ca_file, other_cert, other_key]) =
        (files(&ca, "member"), files(&other_ca, "stranger"));
    let [plain, secure] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let _server = Server::start_with(&[
        &format!("--listen-client-urls=http://{plain},https://{secure}"),
        &format!("--cert-file={cert}"),
        &format!("--key-file={key}"),
        &format!("--trusted-ca-file={ca_file}"),
        "--client-cert-auth",
    ]);
    stdout_of(&[
        "--endpoints",
        &secure,
        "--cacert",
        &ca_file,
        "--cert",
        &cert,
        "--key",
        &key,
        "put",
        "k",
        "v",
    ]);
    for (endpoint, flags, cause) in [
        (&secure, &[][..], "the server expects TLS"),
        (&plain, &["--cacert", &ca_file], "use http://"),
        (&secure, &["--cacert", &other_ca_file], "--cacert FILE of the CA"),
        (&secure, &["--cacert", &ca_file], "requires a client certificate"),
        (
            &secure,
            &["--cacert", &ca_file, "--cert", &other_cert, "--key", &other_key],
            "refused our certificate",
        ),
    ] {
        let of_grpc = [&["get", "k"][..], &["put", "k", "v"], &["watch", "k"]];
        let of_json = [&["keyspace", "list"][..], &["keyspace", "create", "events"]];
        for command in of_grpc.into_iter().chain(of_json) {
            let said = failure_of(&[&["--endpoints", endpoint], flags, command].concat());
            assert!(
                said.starts_with("error: TLS failed") && said.contains(cause),
                "{flags:?} {command:?}: {said}"
            );
        }
    }
}

#[test]
fn a_member_is_reached_on_a_unix_socket() {
    let dir = tempfile::tempdir().unwrap();
    let socket = format!("unix://{}", dir.path().join("member.sock").display());
    let _server = Server::start_with(&[&format!("--listen-client-urls={socket}")]);
    stdout_of(&["--endpoints", &socket, "put", "k", "v"]);
    assert_eq!(stdout_of(&["--endpoints", &format!("127.0.0.1:1, {socket},"), "get", "k"]), "v\n");
    assert!(failure_of(&["--endpoints", &socket, "bench", "put"]).contains("only TCP without TLS"));
}
