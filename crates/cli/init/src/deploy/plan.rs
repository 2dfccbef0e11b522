//! What a deployment changes on one machine, and which of those changes would undo somebody else's. Pure.

use super::trust::certificates;
use crate::CONFIGURATION;
use crate::bundle::{Bundle, Versions};
use crate::secrets::keeps_keys;
use crate::settings::Settings;

pub const DATA_KEY: &str = "althing/data.key";
/// The settings of the file that the package installs.
const PACKAGED: &str = "\
name: default
data-dir: /var/lib/althing/data
listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380
";

pub struct Plan {
    pub name: String,
    pub installed: Bundle,
    pub wanted: Bundle,
    pub versions: Versions,
}

impl Plan {
    pub fn changes(&self, path: &str) -> bool {
        self.installed.0.get(path) != self.wanted.0.get(path)
    }

    pub fn changed(&self) -> Vec<&str> {
        self.wanted.0.keys().map(String::as_str).filter(|path| self.changes(path)).collect()
    }

    /// Whether the machine has nothing but what the package installs.
    pub fn is_new_machine(&self) -> bool {
        self.installed.0.keys().all(|path| path == CONFIGURATION && self.has_settings_of(PACKAGED))
    }

    /// Whether the installed file holds something that has not come from this directory.
    pub fn is_foreign(&self, path: &str) -> bool {
        let is_unknown = self.installed.0.get(path).is_some_and(|bytes| !self.versions.has(path, bytes));
        is_unknown && (path != CONFIGURATION || !self.can_replace_configuration())
    }

    pub fn drops_data_key(&self) -> bool {
        !keeps_keys(&self.installed.text(DATA_KEY), &self.wanted.text(DATA_KEY))
    }

    /// The lines that show the changes. They hold no secret.
    pub fn differences(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for path in self.changed() {
            let verb = if self.installed.0.contains_key(path) { "change" } else { "add" };
            lines.push(format!("{}: {verb} /etc/{path}", self.name));
            let old = self.installed.text(path);
            let new = self.wanted.text(path);
            lines.extend(only_in(path, &old, &new).iter().map(|line| format!("  - {line}")));
            lines.extend(only_in(path, &new, &old).iter().map(|line| format!("  + {line}")));
        }
        lines
    }

    /// The plan that puts the earlier configuration back afterwards. The keys stay, since the member may have used them.
    pub fn reverting_configuration(&self) -> Option<Plan> {
        let earlier = self.installed.0.get(CONFIGURATION).filter(|_| self.changes(CONFIGURATION))?;
        let mut wanted = self.wanted.clone();
        wanted.0.insert(CONFIGURATION.to_owned(), earlier.clone());
        Some(Plan {
            name: self.name.clone(),
            installed: self.wanted.clone(),
            wanted,
            versions: Versions::default(),
        })
    }

    /// Nothing is lost if the file is the package's, or if the operator has since made the same edit in `member.yaml`.
    fn can_replace_configuration(&self) -> bool {
        let wanted = self.wanted.text(CONFIGURATION);
        let keeps_comment = |line: &str| line.find('#').is_none_or(|start| wanted.contains(&line[start..]));
        self.has_settings_of(PACKAGED)
            || self.has_settings_of(&wanted) && self.installed.text(CONFIGURATION).lines().all(keeps_comment)
    }

    fn has_settings_of(&self, text: &str) -> bool {
        Settings::parse(&self.installed.text(CONFIGURATION))
            .is_some_and(|it| Some(it) == Settings::parse(text))
    }
}

/// The settings or certificates that `one` has and `other` lacks. Nothing else of a file is ever shown.
fn only_in(path: &str, one: &str, other: &str) -> Vec<String> {
    if path == CONFIGURATION {
        let [one, other] = [one, other].map(|text| Settings::parse(text).unwrap_or_default());
        return one.missing_in(&other);
    }
    let others = certificates(other);
    certificates(one).iter().filter(|it| !others.contains(it)).map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_from_elsewhere_is_foreign() {
        for (installed, expected) in [
            ("cors: a", false),
            ("cors: [c, b]", false),
            (include_str!("../../../../../ops/althing.yaml"), false),
            ("cors: b", true),
            ("cors: b,c # ask Ann first", true),
            ("cors: [", true),
        ] {
            let plan = plan(CONFIGURATION, "cors: a", installed, "cors: b,c");
            assert_eq!(plan.is_foreign(CONFIGURATION), expected, "{installed}");
        }
    }

    #[test]
    fn keys_are_compared_and_never_shown() {
        let rotation = plan(DATA_KEY, "old\n", "old\n", "new\nold\n");
        assert_eq!(rotation.differences(), ["n1: change /etc/althing/data.key"]);
        assert!(!rotation.drops_data_key() && !rotation.is_foreign(DATA_KEY));
        let outdated = plan(DATA_KEY, "old\n", "new\nold\n", "old\n");
        assert!(outdated.drops_data_key() && outdated.is_foreign(DATA_KEY));
    }

    fn plan(path: &str, deployed: &str, installed: &str, wanted: &str) -> Plan {
        let bundle = |text: &str| Bundle([(path.to_owned(), text.as_bytes().to_vec())].into());
        let versions = Versions::of(&bundle(deployed));
        Plan { name: "n1".to_owned(), installed: bundle(installed), wanted: bundle(wanted), versions }
    }
}
