//! `member.yaml`: the settings that all members share, and each member's configuration from them.

use std::collections::BTreeSet;
use std::str::FromStr;

use config::flags;
use config::url::Url;
use config::yaml::{self, Node};
use report::failure::Failure;
use report::output;

use crate::authority::Purpose;
use crate::files::{Access, Directory};
use crate::roster::{Member, Roster};
use crate::settings::items;
use crate::shown;

const FILE: &str = "member.yaml";
pub const CLIENT_URLS: &str = "advertise-client-urls";
const PEER_URLS: &str = "initial-advertise-peer-urls";
/// The keys that come from the list of members.
const OWN_KEYS: [&str; 4] = ["name", "zone", "initial-cluster", "initial-cluster-state"];

/// The file's text. It is edited by lines, so that the operator's comments stay.
pub struct Template(String);

/// `--set KEY=VALUE`.
#[derive(Clone, Debug)]
pub struct Setting {
    key: &'static str,
    value: String,
}

/// A service with a port of its own.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Service {
    Redis,
    Memcached,
    Zookeeper,
    Gateway,
    Dns,
    Gossip,
}

impl Template {
    /// Only a new cluster starts from the defaults. Any other would lose its ports and backups.
    pub fn read(top: &Directory, is_new: bool) -> Result<Template, Failure> {
        let text = top.read(FILE)?.or_else(|| is_new.then(|| include_str!("member.yaml").to_owned()));
        text.map(Template).ok_or_else(|| {
            Failure::new(format_args!("{} is missing, and holds the cluster's settings", shown(&top.file(FILE)))).next(format_args!(
                "put it back; or copy a member's althing.yaml without {}, and write $address or $listen for its address",
                OWN_KEYS.join(", ")
            ))
        })
    }

    pub fn write(&self, top: &mut Directory) -> Result<(), Failure> {
        top.update(FILE, &self.0, Access::Public)
    }

    pub fn with_services(self, services: &[Service]) -> Template {
        let items: String = services.iter().map(|service| format!("  - {}\n", service.listener())).collect();
        if items.is_empty() { self } else { self.with_entry("listen", &format!("listen:\n{items}")) }
    }

    pub fn with_settings(self, settings: &[Setting]) -> Template {
        settings.iter().fold(self, |template, Setting { key, value }| {
            template.with_entry(key, &if value.is_empty() { String::new() } else { entry(key, value) })
        })
    }

    /// Adds a member to each list of allowed peers that names members one by one.
    pub fn admitting(mut self, added: &Member, roster: &Roster) -> Result<Template, Failure> {
        for key in ["peer-cert-allowed-cn", "peer-cert-allowed-hostname"] {
            let allowed = self.values(added, key)?;
            let is_listed =
                |member: &Member| allowed.contains(&member.name) || allowed.contains(&member.address);
            if !is_listed(added) && roster.members().iter().any(is_listed) {
                let name = &added.name;
                self = self.with_entry(key, &entry(key, &format!("{},{name}", allowed.join(","))));
                output::warning(format_args!(
                    "{key} gains {name}: deploy and restart the other members before it starts"
                ));
            }
        }
        Ok(self)
    }

    /// The checked configuration of each member. It prints their warnings.
    pub fn configurations(&self, roster: &Roster) -> Result<Vec<String>, Failure> {
        let (mut configurations, mut warnings) = (Vec::new(), BTreeSet::new());
        for member in roster.members() {
            let text = self.configuration(roster, member)?;
            warnings.extend(config::check::text("the members' configuration", &text)?);
            configurations.push(text);
        }
        warnings.iter().for_each(output::warning);
        Ok(configurations)
    }

    /// The text of one member's `althing.yaml`.
    pub fn configuration(&self, roster: &Roster, member: &Member) -> Result<String, Failure> {
        let mut peers = Vec::new();
        for peer in roster.members() {
            peers.extend(self.required(peer, PEER_URLS)?.iter().map(|url| format!("{}={url}", peer.name)));
        }
        let peers = peers.join(",");
        let values =
            [member.name.as_str(), member.zone.as_deref().unwrap_or_default(), &peers, roster.state()];
        let mut text =
            format!("# `althing init` writes this file from {FILE}, so make your changes there.\n\n");
        for (key, value) in OWN_KEYS.into_iter().zip(values) {
            if !self.values(member, key)?.is_empty() {
                return Err(Failure::new(format_args!(
                    "{FILE} sets {key}, which follows from the list of members"
                ))
                .next("leave it out"));
            }
            text.extend((!value.is_empty()).then(|| entry(key, value)));
        }
        let shared = self.text_of(member);
        let is_heading = |line: &&str| line.starts_with('#') || line.trim() == "---";
        text.extend(shared.lines().skip_while(is_heading).flat_map(|line| [line, "\n"]));
        Ok(text)
    }

    /// The items of a setting, as they are for `member`.
    pub fn values(&self, member: &Member, key: &str) -> Result<Vec<String>, Failure> {
        let parsed = yaml::parse(&self.text_of(member));
        let Node::Map(entries) = parsed.map_err(|why| Failure::new(format_args!("{FILE}: {why}")))? else {
            return Err(Failure::new(format_args!("{FILE} is not a mapping of keys to values")));
        };
        Ok(entries.iter().rfind(|(name, _)| name == key).map(|(_, node)| items(node)).unwrap_or_default())
    }

    /// As [`values`](Template::values), for a setting without which nobody finds the member.
    pub fn required(&self, member: &Member, key: &str) -> Result<Vec<String>, Failure> {
        let values = Some(self.values(member, key)?).filter(|values| !values.is_empty());
        values.ok_or_else(|| {
            Failure::new(format_args!("{FILE} lacks {key}")).next("set it to https://$address:PORT")
        })
    }

    /// The hosts at which others reach the member with TLS, on the port for `purpose`.
    pub fn certified_hosts(
        &self,
        roster: &Roster,
        member: &Member,
        purpose: Purpose,
    ) -> Result<Vec<String>, Failure> {
        let key = match purpose {
            Purpose::Clients => CLIENT_URLS,
            Purpose::Peers => PEER_URLS,
        };
        let urls = Url::parse_list(&self.required(member, key)?.join(","), key)?;
        let advertised = urls.iter().filter(|url| url.is_secure).map(|url| url.host().to_owned());
        // A peer must reach one certain member, so a name that all members share is only for clients.
        Ok(advertised.chain(roster.cert_names().filter(|_| purpose == Purpose::Clients)).collect())
    }

    /// Whether the peer port also checks the names in certificates.
    pub fn restricts_peers(&self, member: &Member) -> Result<bool, Failure> {
        let names = self.values(member, "peer-cert-allowed-cn")?;
        Ok(!names.is_empty() || !self.values(member, "peer-cert-allowed-hostname")?.is_empty())
    }

    fn text_of(&self, member: &Member) -> String {
        self.0.replace("$address", &member.host()).replace("$listen", &member.listen_host())
    }

    /// Puts `entry` in the place of the key's lines, or at the end.
    fn with_entry(self, key: &str, entry: &str) -> Template {
        let (mut text, mut entry, mut is_replaced) = (String::new(), Some(entry), false);
        for line in self.0.lines() {
            let begins = line.strip_prefix(key).is_some_and(|rest| rest.trim_start().starts_with(':'));
            is_replaced = begins || is_replaced && line.starts_with([' ', '-']);
            match is_replaced {
                true => text.extend(entry.take()),
                false => text.extend([line, "\n"]),
            }
        }
        text.extend(entry);
        Template(text)
    }
}

/// One line, with the value in quotes unless YAML reads it as it stands.
fn entry(key: &str, value: &str) -> String {
    let is_plain = value.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '/')
        && value.chars().all(|c| c.is_ascii_alphanumeric() || "/.,:=$[]-_@?&".contains(c))
        && !value.ends_with(':')
        && !value.eq_ignore_ascii_case("null");
    if is_plain { format!("{key}: {value}\n") } else { format!("{key}: {}\n", serde_json::json!(value)) }
}

impl Service {
    fn listener(self) -> &'static str {
        match self {
            Service::Redis => "redis=tls://$listen:6379",
            Service::Memcached => "memcached=tls://$listen:11211",
            Service::Zookeeper => "zookeeper=tls://$listen:2181",
            Service::Gateway => "gateway=tls://$listen:8443",
            Service::Dns => "dns=$listen:8600",
            Service::Gossip => "gossip=$listen:8301",
        }
    }
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Setting, String> {
        let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
        match (flags::find(key), flags::misspelled(key)) {
            (Some(flag), _) => Ok(Setting { key: flag.name, value: value.to_owned() }),
            (None, Some(flag)) => Err(format!("there is no such setting; did you mean {}?", flag.name)),
            (None, None) => Err("there is no such setting; `althing serve --help` lists them".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_replaces_its_own_lines_and_no_others() {
        let text = "# note\nlisten:\n  - a=h:1\n- b=h:2\nlisten-peer-urls: x\n";
        for (setting, expected) in [
            ("listen=c=h:3", "# note\nlisten: c=h:3\nlisten-peer-urls: x\n".to_owned()),
            ("listen=", "# note\nlisten-peer-urls: x\n".to_owned()),
            ("cors=*", format!("{text}cors: \"*\"\n")),
            ("backup-to=/a #b\nname: c", format!("{text}backup-to: \"/a #b\\nname: c\"\n")),
        ] {
            assert_eq!(Template(text.to_owned()).with_settings(&[setting.parse().unwrap()]).0, expected);
        }
    }
}
