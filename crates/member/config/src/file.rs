//! Configuration files as etcd's: YAML or JSON whose keys are the flags' names, some of them in groups.
//!
//! etcd skips keys that it does not know. Here they are refused, because such a key may be meant to protect something.

use std::collections::BTreeMap;
use std::path::Path;

use super::flags::{self, Support};
use super::yaml::{self, Node, Scalar};
use report::failure::Failure;

/// A file larger than this is not a configuration, bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Groups of keys, and the prefixes that turn their keys into flags.
const GROUPS: [(&str, &[&str]); 4] = [
    ("client-transport-security", &["", "client-cert-", "client-"]),
    ("peer-transport-security", &["peer-", "peer-cert-"]),
    ("socket-options", &["socket-"]),
    ("discovery-config", &["discovery-"]),
];

/// Keys of etcd's file that no flag stands for. None of them can have an effect here.
const IGNORED_KEYS: [&str; 8] = [
    "client-transport-security.skip-client-san-verification",
    "disable-log-sampling",
    "discovery-config.auth",
    "discovery-config.max-call-recv-msg-size",
    "discovery-config.max-call-send-msg-size",
    "discovery-config.secure",
    "grpc-additional-server-options",
    "next-cluster-version-compatible",
];

/// What a configuration file sets.
#[derive(Debug, Default)]
pub struct File {
    /// Where it is.
    pub path: String,
    /// Flag name to value. Lists are joined with commas, as flags take them.
    pub values: BTreeMap<&'static str, Scalar>,
    /// Keys that were skipped or overridden, one sentence each.
    pub warnings: Vec<String>,
}

/// Reads the file.
///
/// # Errors
/// It cannot be read, is empty or too large, is not a YAML mapping, or has an unknown key.
pub fn read(path: &str) -> Result<File, Failure> {
    let text =
        report::input::read_text_file(Path::new(path), FILE_BYTES_MAX).map_err(|error| error.to_string());
    // A failed copy leaves such a file, and the defaults would start an empty cluster without TLS.
    let text =
        text.and_then(|text| if text.trim().is_empty() { Err("it is empty".to_owned()) } else { Ok(text) });
    text.and_then(|text| parse(path, &text)).map_err(|what| {
        Failure::new(format_args!("configuration file {path}: {what}"))
            .next("write one `key: value` a line; `althing serve --help` lists the keys")
    })
}

pub(super) fn parse(path: &str, text: &str) -> Result<File, String> {
    if text.trim_start().starts_with("ETCD_") || text.contains("\nETCD_") {
        return Err("it sets ETCD_* variables: load it with systemd's EnvironmentFile= or a shell".to_owned());
    }
    check_spaces(text)?;
    let entries = match yaml::parse(text).map_err(|error| syntax_error(text, &error))? {
        Node::Map(entries) => entries,
        Node::Null => Vec::new(),
        _ => return Err("not a mapping of keys to values".to_owned()),
    };
    let mut file = File { path: path.to_owned(), ..File::default() };
    for (key, node) in entries {
        match (GROUPS.iter().find(|(group, _)| group.eq_ignore_ascii_case(key.trim())), node) {
            (Some(_), Node::Null) => {}
            (Some((_, prefixes)), Node::Map(inner)) => {
                for (inner_key, node) in inner {
                    file.insert(&format!("{key}.{inner_key}"), prefixes, &inner_key, node)?;
                }
            }
            (Some(_), _) => return Err(format!("{key} takes a mapping, with its keys indented below it")),
            (None, node) => file.insert(&key, &[""], &key, node)?,
        }
    }
    if file.values.is_empty() {
        file.warnings.push(format!("the configuration file {path} sets nothing"));
    }
    Ok(file)
}

/// YAML takes a comment in JavaScript's style for text, and stumbles only some lines later.
fn syntax_error(text: &str, error: &str) -> String {
    match text.lines().position(|line| line.trim_start().starts_with("//")) {
        Some(index) => format!("line {} begins with //, but a comment begins with #", index + 1),
        None => format!("not YAML or JSON: {error}"),
    }
}

/// Text pasted from a web page may have no-break spaces, which YAML takes for letters: an indented key leaves its group.
fn check_spaces(text: &str) -> Result<(), String> {
    let is_wrong = |line: &str| {
        let line = line.split('#').next().unwrap_or_default();
        !line.trim().is_empty()
            && (line.trim_start_matches(' ').starts_with('\u{a0}') || line.contains(":\u{a0}"))
    };
    match text.lines().position(is_wrong) {
        Some(index) => Err(format!("line {} has a no-break space (U+00A0) where a space belongs", index + 1)),
        None => Ok(()),
    }
}

impl File {
    /// `shown` is the key with its group.
    fn insert(&mut self, shown: &str, prefixes: &[&str], key: &str, node: Node) -> Result<(), String> {
        // Go matches keys in any case.
        let key = key.trim().to_lowercase();
        let flag = prefixes.iter().find_map(|prefix| flags::find(&format!("{prefix}{key}")));
        if flag.is_none() && !IGNORED_KEYS.iter().any(|ignored| ignored.eq_ignore_ascii_case(shown.trim())) {
            return Err(format!(
                "unknown key {}; {}",
                report::escape::controls(shown),
                advice(prefixes, &key)
            ));
        }
        if matches!(node, Node::Null) {
            return Ok(());
        }
        let Some(flag) = flag else {
            self.warnings.push(format!("etcd's key {shown} in {} has no effect", self.path));
            return Ok(());
        };
        let mut value = joined(node).ok_or_else(|| format!("{shown} takes a value, not a mapping"))?;
        if value.text.contains('\0') {
            return Err(format!("the value of {shown} has a NUL character"));
        }
        if flag.switch {
            value.text = value.typed.clone(); // YAML also has `yes` and `off`
        }
        if self.values.insert(flag.name, value.clone()).is_some_and(|earlier| earlier != value) {
            self.warnings.push(format!("{shown} is set twice in {}: the last value is used", self.path));
        }
        Ok(())
    }
}

/// Names the known key that is most like an unknown one, in the group that has these prefixes.
fn advice(prefixes: &[&str], key: &str) -> String {
    let in_group = |name: &'static str| prefixes.iter().find_map(|prefix| name.strip_prefix(prefix));
    let flag = prefixes.iter().find_map(|prefix| flags::misspelled(&format!("{prefix}{key}")));
    if let Some(name) = flag.and_then(|flag| in_group(flag.name)).or_else(|| misspelled_group(key)) {
        return format!("did you mean {name}?");
    }
    let key = key.replace('_', "-");
    let offered = flags::all().filter(|flag| matches!(flag.support, Support::Offered { .. }));
    let names = offered.filter_map(|flag| in_group(flag.name));
    // People shorten a key more often than they garble it, as in `encryption-key` or `ca-file`.
    let likeness = |name: &str| match name.contains(&key) {
        true => 2.0 + 1.0 / name.len() as f64,
        // The first measure alone rewards a common start, and prefers `backup-interval` to `backup-to` for `backup-dir`.
        false => strsim::jaro_winkler(name, &key) + strsim::normalized_levenshtein(name, &key),
    };
    match names.max_by(|left, right| likeness(left).total_cmp(&likeness(right))) {
        Some(name) => format!("the nearest known key is {name}"),
        None => "no key of this group has an effect here".to_owned(),
    }
}

fn misspelled_group(key: &str) -> Option<&'static str> {
    let key = key.replace('_', "-");
    let is_close =
        |group: &&str| group.len().abs_diff(key.len()) <= 2 && strsim::osa_distance(group, &key) <= 2;
    GROUPS.into_iter().map(|(group, _)| group).find(is_close)
}

fn joined(node: Node) -> Option<Scalar> {
    match node {
        Node::Null => Some(Scalar::default()),
        Node::Scalar(scalar) => Some(scalar),
        Node::List(items) => {
            let items: Vec<Scalar> = items.into_iter().map(joined).collect::<Option<_>>()?;
            let (texts, typed): (Vec<_>, Vec<_>) =
                items.into_iter().map(|item| (item.text, item.typed)).unzip();
            Some(Scalar { text: texts.join(","), typed: typed.join(",") })
        }
        Node::Map(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> BTreeMap<&'static str, String> {
        parse("f", text).unwrap().values.into_iter().map(|(name, value)| (name, value.text)).collect()
    }

    fn refusal(text: &str) -> String {
        parse("f", text).unwrap_err()
    }

    #[test]
    fn yaml_and_json_mean_the_same() {
        let yaml = values("Name: s1\nsnapshot-count: 5000\npre-vote: yes\nwal-dir:\n");
        assert_eq!(
            yaml,
            values(r#"{"name": "s1", "snapshot-count": 5000, "pre-vote": true, "wal-dir": null}"#)
        );
        assert_eq!(yaml["snapshot-count"], "5000");
        assert!(!yaml.contains_key("wal-dir"));
        assert!(values("# nothing\n").is_empty() && values("").is_empty());
    }

    #[test]
    fn text_stays_text() {
        for text in ["007", "1.10", "no", "y", "0x10", "1e3", "1e999", ".inf", "1_000", "True", "12:30"] {
            let values = values(&format!("name: {text}\npeer-cert-allowed-cn: [{text}, b]\n"));
            assert_eq!(values["name"], text);
            assert_eq!(values["peer-cert-allowed-cn"], format!("{text},b"));
        }
    }

    #[test]
    fn groups_lists_and_anchors_become_flags() {
        let values = values(
            "log-outputs: [stderr]\n\
             client-transport-security: &tls\n  cert-file: /c\n  allowed-cn: [a, b]\n  allowed-hostname:\n\
             peer-transport-security:\n  <<: *tls\n  auto-tls: off\n\
             socket-options: {reuse-port: true}\n",
        );
        let expected = [
            ("cert-file", "/c"),
            ("client-cert-allowed-cn", "a,b"),
            ("log-outputs", "stderr"),
            ("peer-auto-tls", "false"),
            ("peer-cert-allowed-cn", "a,b"),
            ("peer-cert-file", "/c"),
            ("socket-reuse-port", "true"),
        ];
        assert_eq!(values, expected.map(|(name, value)| (name, value.to_owned())).into());
    }

    #[test]
    fn a_misspelled_key_is_refused_with_the_right_one() {
        assert_eq!(refusal("data_dir: x"), "unknown key data_dir; did you mean data-dir?");
        assert!(refusal("peer-transport-security: {cert-fiel: x}").ends_with("did you mean cert-file?"));
        assert!(
            refusal("peer_transport_security: {cert-file: x}").ends_with("mean peer-transport-security?")
        );
    }

    #[test]
    fn any_other_unknown_key_is_refused_with_the_nearest_one() {
        for (line, nearest) in [
            ("encryption-key: /k", "encryption-key-file"),
            ("encryption-key:", "encryption-key-file"),
            ("backup-dir: /b", "backup-to"),
            ("requirepass: swordfish", ""),
            ("ours: [{a: 1}]", ""),
            ("client-transport-security: {ca-file: x}", "trusted-ca-file"),
            ("peer-transport-security: {ca-file: x}", "trusted-ca-file"),
        ] {
            let refusal = refusal(&format!("name: a\n{line}"));
            assert!(refusal.contains(&format!("; the nearest known key is {nearest}")), "{refusal}");
            assert!(refusal.starts_with("unknown key ") && !refusal.contains("swordfish"), "{refusal}");
        }
    }

    #[test]
    fn every_key_of_etcd_passes() {
        let list = include_str!("flags/etcd.txt").lines().filter(|line| !line.starts_with('#'));
        let mut lines = Vec::from_iter(list.flat_map(str::split_whitespace).map(|key| format!("{key}: x")));
        let security = "cert-file key-file client-cert-file client-key-file client-cert-auth trusted-ca-file auto-tls \
                        allowed-cn allowed-hostname skip-client-san-verification";
        for (group, keys) in [
            ("client-transport-security", security),
            ("peer-transport-security", security),
            ("socket-options", "reuse-port reuse-address"),
            (
                "discovery-config",
                "token endpoints request-timeout dial-timeout keepalive-time keepalive-timeout",
            ),
        ] {
            lines.extend(keys.split(' ').map(|key| format!("{group}: {{{key}: x}}")));
        }
        lines.push("experimental-snapshot-catch-up-entries: 1".to_owned());
        for line in lines {
            assert_eq!(
                values(&line).len(),
                usize::from(!line.contains("client-transport-security: {skip")),
                "{line}"
            );
        }
        let nested = "name: a\ndiscovery-config: {secure: {insecure-transport: true}, auth: }";
        assert_eq!(
            parse("f", nested).unwrap().warnings,
            ["etcd's key discovery-config.secure in f has no effect"]
        );
    }

    #[test]
    fn a_repeated_key_gets_a_warning() {
        let file = parse("f", "name: a\nname: b").unwrap();
        assert_eq!(file.values["name"].text, "b");
        assert_eq!(file.warnings, ["name is set twice in f: the last value is used"]);
    }

    #[test]
    fn another_kind_of_file_is_refused() {
        assert!(refusal("- a\n- b").starts_with("not a mapping"));
        assert!(refusal("// saved\n{\n  \"name\": \"a\"\n}").starts_with("line 1 begins with //"));
        assert!(refusal("{").starts_with("not YAML"));
        assert!(refusal("apiVersion: v1\nkind: Pod").starts_with("unknown key apiVersion"));
        assert!(refusal("# member\nETCD_NAME=a").contains("EnvironmentFile"));
        assert!(refusal("name: {a: b}").contains("not a mapping"));
    }

    #[test]
    fn invisible_damage_is_named() {
        assert!(refusal("name:\u{a0}a").starts_with("line 1 has a no-break space"));
        assert!(
            refusal("peer-transport-security:\n\u{a0} cert-file: c")
                .starts_with("line 2 has a no-break space")
        );
        assert!(refusal(r#"name: "a\0""#).contains("NUL"));
        assert_eq!(values("# note:\u{a0}x\nname: a\u{a0}b")["name"], "a\u{a0}b");
        assert_eq!(parse("f", "").unwrap().warnings, ["the configuration file f sets nothing"]);
    }

    #[test]
    fn files_are_read_as_editors_save_them_up_to_a_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.yaml");
        let read = |bytes: Vec<u8>| {
            std::fs::write(&path, bytes).unwrap();
            read(path.to_str().unwrap())
        };
        let text = "\u{feff}name: é\r\ndata-dir: d\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        for bytes in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            let values = read(bytes).unwrap().values;
            assert_eq!((&*values["name"].text, &*values["data-dir"].text), ("é", "d"));
        }
        assert!(read(b" \n".into()).unwrap_err().what().ends_with("it is empty"));
        assert!(read(b"# all defaults".into()).unwrap().values.is_empty());
        assert!(read(vec![b'#'; 2 << 20]).unwrap_err().what().contains("limit"));
        assert!(super::read("/dev/zero").unwrap_err().what().contains("limit"));
    }
}
