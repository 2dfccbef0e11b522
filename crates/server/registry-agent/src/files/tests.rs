use serde_json::json;

use super::*;

const HCL: &str = r#"
# A comment
service {
  name = "web", port = "80" // another
  tags = ["${tag}", 2,]
  meta { "port" = 1 }
  tagged_addresses "wan" { address = "127.0.0.2" port = 81 }
  /* and a
     third */
  check = { ttl = "5s" }
  check {
    args = ["sh", "-c", <<-END
      echo "a"
      END
    ]
    interval = "1s"
  }
}"#;

#[test]
fn hcl_and_json_give_the_same_definition_however_they_were_saved() {
    let expected = json!({
        "name": "web", "port": 80, "tags": ["${tag}", "2"], "meta": { "port": "1" },
        "tagged_addresses": { "wan": { "address": "127.0.0.2", "port": 81 } },
        "checks": [{ "ttl": "5s" }, { "args": ["sh", "-c", "echo \"a\"\n"], "interval": "1s" }],
    });
    for text in [
        HCL.to_owned(),
        format!("\u{feff}{}", HCL.replace('\n', "\r\n")),
        json!({ "services": [expected] }).to_string(),
    ] {
        let files = read(&text).unwrap();
        assert_eq!(files.blocks[0].2.items()[0].definition(), Ok(expected.clone()));
        assert_eq!(files.into_definitions("n", true).unwrap().1, [""; 0]);
    }
}

#[test]
fn an_error_names_its_line() {
    for (text, expected) in [
        (HCL, ":12: Checks[1].Args: a script check needs --enable-local-script-checks"),
        ("\nservce { name = \"a\" }", ":2: unknown key \"servce\""),
        ("service {\nname = \"a\"\nprot = 1\n}", ":3: prot: unknown field"),
        ("service {\nname = \"a\"\nName = \"b\"\n}", ":3: Name is already set on line 2"),
        (
            "service {\nname = \"a\"\nconnect { sidecar_service {} }\n}",
            ":3: Connect: this field is part of Consul",
        ),
        ("{\"check\": {\"id\": \"a\",\n\"ttl\": 30}}", ":2: TTL: \"30\" is not a duration"),
        ("\nservice {\nname = \"a\"\n", ":2: this { is never closed"),
        ("service {\nname = web }", ":2: expected a value"),
        (&"a {".repeat(10_000), ":1: nested more than"),
    ] {
        let error = read(text).and_then(|files| files.into_definitions("n", false)).err().unwrap();
        assert!(error.contains(&format!("a.hcl{expected}")), "{error}");
    }
}

#[test]
fn a_file_that_is_cut_within_a_block_is_refused() {
    for end in HCL.find("ervice").unwrap()..HCL.len() {
        assert!(syntax::parse(&HCL[..end]).is_err(), "{end}");
    }
}

#[test]
fn settings_are_taken_or_named() {
    let files = read("node_name = \"app1\"\nretry_join = [\"a\", \"b\"]\nacl { enabled = true }").unwrap();
    assert_eq!((files.node_name.unwrap().text.as_str(), files.join.len()), ("app1", 2));
    assert!(files.warnings[0].ends_with("a.hcl:3: acl is ignored: use --user"));
}

fn read(text: &str) -> Result<Files, String> {
    let dir = tempfile::tempdir().unwrap();
    for (name, content) in [("a.hcl", text), ("a.hcl~", "{"), (".#a.hcl", "{"), ("consul.env", "{")] {
        fs::write(dir.path().join(name), content).unwrap();
    }
    Files::read(&[dir.path().to_owned()])
}
