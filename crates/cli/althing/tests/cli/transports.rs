//! Client commands over TLS and Unix sockets, and what they say when the two sides disagree.

use tls::testing::{Authority, Wish};

use crate::process::{Server, failure_of, free_port, stdout_of};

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
