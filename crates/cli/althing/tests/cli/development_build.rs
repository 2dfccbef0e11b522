//! A development build says what it is, and keeps the output that scripts read.

use crate::process::{Server, run, stdout_of, text};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn the_notice_follows_the_version() {
    for (arguments, version) in [
        (&["--version"][..], format!("althing {VERSION}")),
        (&["version"], format!("althing {VERSION} (speaks the etcd v3 API)")),
        (&["serve", "--version"], format!("Althing Version: {VERSION}")),
    ] {
        let printed = stdout_of(arguments);
        let (before, last) = printed.trim_end().rsplit_once('\n').unwrap();
        assert!(before.ends_with(&version) && has_notice(last), "{printed}");
    }
    let json: serde_json::Value = serde_json::from_str(&stdout_of(&["version", "--json"])).unwrap();
    assert_eq!(json["althing"], VERSION);
    assert_eq!(json["build"], "development");
    assert!(has_notice(json["notice"].as_str().unwrap()));
}

#[test]
fn a_member_and_a_benchmark_give_the_notice() {
    let server = Server::start();
    assert!(has_notice(&server.process.said()));
    let output = run(&server.with_endpoint(&["bench", "put", "--total=1", "--clients=1"]));
    assert!(has_notice(&text(&output.stderr)) && !has_notice(&text(&output.stdout)), "{output:?}");
}

fn has_notice(text: &str) -> bool {
    text.contains("development build") && text.contains("cargo build --release")
}
