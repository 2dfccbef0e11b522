//! `cluster.yaml`: the members, whether they are still the initial ones, and the names that they share.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use report::failure::Failure;
use serde::Deserialize;
use types::ColdSort;

use crate::files::{Access, Directory};
use crate::shown;

const FILE: &str = "cluster.yaml";
/// X.509's bound of a common name.
const NAME_LEN_MAX: usize = 64;
/// A member's directory lies beside files with these endings.
const FILE_ENDINGS: [&str; 7] = [".yaml", ".pem", ".key", ".csr", ".env", ".hash", ".password"];

/// `NAME=ADDRESS[@ZONE]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct Member {
    pub name: String,
    /// An IP address without brackets, or a DNS name.
    pub address: String,
    pub zone: Option<String>,
}

/// `--cert-name`: an IP address without brackets, or a DNS name, under which clients reach any member.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct CertName(String);

/// The members.
#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Roster {
    state: State,
    members: Vec<Member>,
    #[serde(default)]
    cert_names: Vec<CertName>,
}

/// Every member's `initial-cluster-state`. After a change of members it is `existing` for the initial ones too: with an empty data
/// directory and `new`, one of them could found another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum State {
    New,
    Existing,
}

impl Roster {
    pub fn read(top: &Directory) -> Result<Option<Roster>, Failure> {
        let parsed = top.read(FILE)?.map(|text| serde_saphyr::from_str(&text)).transpose();
        parsed.map_err(|error| Failure::new(format_args!("{}: {error}", shown(&top.file(FILE)))))
    }

    /// The roster after a command line that names `initial` members, one that is `added`, or neither.
    pub fn next(
        stored: Option<Roster>,
        initial: &[Member],
        added: Option<&Member>,
    ) -> Result<Roster, Failure> {
        let mut roster = match (stored, initial) {
            (None, []) => {
                return Err(Failure::new(format_args!("there is no {FILE} here, so this is a new cluster"))
                    .next(
                        "althing init n1=10.0.0.1@a n2=10.0.0.2@b n3=10.0.0.3@c, or name a cluster's --dir",
                    ));
            }
            (Some(stored), []) => stored,
            (Some(stored), _) if sorted(&stored.members) != sorted(initial) => {
                return Err(Failure::new(format_args!("{FILE} lists other members")).next(format_args!(
                    "add one with --add; for a new cluster with the same keys, delete {FILE} first"
                )));
            }
            (stored, _) => Roster {
                state: State::New,
                members: initial.to_vec(),
                cert_names: stored.map(|stored| stored.cert_names).unwrap_or_default(),
            },
        };
        if let Some(added) = added {
            roster.state = State::Existing;
            match roster.members.iter_mut().find(|member| member.name == added.name) {
                Some(replaced) => {
                    *replaced = Member { zone: added.zone.clone().or(replaced.zone.take()), ..added.clone() }
                }
                None => roster.members.push(added.clone()),
            }
        }
        roster.check().map(|()| roster)
    }

    pub fn with_cert_names(mut self, added: &[CertName]) -> Roster {
        for name in added {
            if !self.cert_names.contains(name) {
                self.cert_names.push(name.clone());
            }
        }
        self
    }

    pub fn cert_names(&self) -> impl Iterator<Item = String> {
        self.cert_names.iter().map(|name| name.0.clone())
    }

    pub fn write(&self, top: &mut Directory) -> Result<(), Failure> {
        let members: String = self.members.iter().map(|member| format!("  - {member}\n")).collect();
        let mut text = format!(
            "# `althing init` keeps this list. Delete the line of a member that you have removed.\nstate: {}\nmembers:\n{members}",
            self.state()
        );
        if !self.cert_names.is_empty() {
            text += &format!("cert-names: {}\n", serde_json::json!(Vec::from_iter(self.cert_names())));
        }
        top.update(FILE, &text, Access::Public)
    }

    pub fn members(&self) -> &[Member] {
        &self.members
    }

    pub fn state(&self) -> &'static str {
        match self.state {
            State::New => "new",
            State::Existing => "existing",
        }
    }

    fn check(&self) -> Result<(), Failure> {
        if self.members.is_empty() {
            return Err(Failure::new(format_args!("{FILE} lists no member")));
        }
        for (index, member) in self.members.iter().enumerate() {
            let clashes = |other: &&Member| other.name == member.name || other.address == member.address;
            if let Some(other) = self.members[..index].iter().find(clashes) {
                return Err(Failure::new(format_args!("{other} and {member} have the same name or address"))
                    .next(format_args!("if one has been removed, delete its line in {FILE}")));
            }
        }
        Ok(())
    }
}

fn sorted(members: &[Member]) -> Vec<&Member> {
    let mut members: Vec<_> = members.iter().collect();
    members.cold_sort();
    members
}

impl Member {
    /// Its address as the host of a URL.
    pub fn host(&self) -> String {
        match self.address.parse() {
            Ok(IpAddr::V6(address)) => format!("[{address}]"),
            _ => self.address.clone(),
        }
    }

    /// What it listens on. Many machines resolve their own name to a loopback address, so a name cannot be used.
    pub fn listen_host(&self) -> String {
        if self.address.parse::<IpAddr>().is_ok() { self.host() } else { "0.0.0.0".to_owned() }
    }
}

impl FromStr for Member {
    type Err = String;

    fn from_str(text: &str) -> Result<Member, String> {
        let (name, rest) = text.split_once('=').ok_or("expected NAME=ADDRESS or NAME=ADDRESS@ZONE")?;
        let (address, zone) = rest.split_once('@').map_or((rest, None), |(left, zone)| (left, Some(zone)));
        if !is_host_name(name) || name.len() > NAME_LEN_MAX {
            return Err(format!(
                "the name must be a host name of up to {NAME_LEN_MAX} letters, digits, '-' and '.'"
            ));
        }
        if name == crate::DEPLOY || FILE_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            return Err("the name is kept for a file".to_owned());
        }
        let address = parse_host(address)?;
        if zone == Some("") {
            return Err("the zone after @ is empty".to_owned());
        }
        Ok(Member { name: name.to_owned(), address, zone: zone.map(str::to_owned) })
    }
}

/// An IP address without brackets, or a DNS name in lower case.
fn parse_host(text: &str) -> Result<String, String> {
    let bare = text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(text);
    match bare.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Err(format!("nobody can reach a member at {ip}")),
        Ok(ip) => Ok(ip.to_string()),
        Err(_) if is_host_name(text) => Ok(text.to_ascii_lowercase()),
        Err(_) => Err("the address must be an IP address or a DNS name, without a port".to_owned()),
    }
}

impl FromStr for CertName {
    type Err = String;

    fn from_str(text: &str) -> Result<CertName, String> {
        parse_host(text).map(CertName)
    }
}

impl TryFrom<String> for CertName {
    type Error = String;

    fn try_from(text: String) -> Result<CertName, String> {
        text.parse()
    }
}

/// The last label is not a number, so that a mistyped IP address is not taken for a name.
fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && !label.ends_with('-')
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let is_number = |label: &str| label.chars().all(|c| c.is_ascii_digit());
    text.split('.').all(is_label) && !text.rsplit('.').next().is_some_and(is_number)
}

impl TryFrom<String> for Member {
    type Error = String;

    fn try_from(text: String) -> Result<Member, String> {
        text.parse()
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.host())?;
        self.zone.iter().try_for_each(|zone| write!(f, "@{zone}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_read_or_refused_with_the_reason() {
        for (text, expected) in [
            ("n1=10.0.0.1@a", "n1=10.0.0.1@a"),
            ("db.example=DB.example.com", "db.example=db.example.com"),
            ("n1=fd00:0::1@a", "n1=[fd00::1]@a"),
            ("n1=[::1]", "n1=[::1]"),
            ("n1", "expected NAME=ADDRESS"),
            ("../n1=h", "the name must be"),
            ("-o=h", "the name must be"),
            ("data.key=h", "the name is kept"),
            ("n1=10.0.0.1:2379", "the address must be"),
            ("n1=10.0.0.256", "the address must be"),
            ("n1=", "the address must be"),
            ("n1=0.0.0.0", "nobody can reach"),
            ("n1=h@", "the zone after"),
        ] {
            let found = text.parse::<Member>().map_or_else(|why| why, |member| member.to_string());
            assert!(found.starts_with(expected), "{text}: {found}");
        }
    }

    #[test]
    fn only_the_listed_members_can_be_the_initial_ones() {
        for (stored, initial, added, expected) in [
            ("", "a=x b=y", "", "new a=x b=y"),
            ("", "", "c=z", "there is no cluster.yaml"),
            ("", "a=x b=x", "", "a=x and b=x have the same"),
            ("a=x b=y", "", "", "existing a=x b=y"),
            ("a=x b=y", "b=y a=x", "", "new b=y a=x"),
            ("a=x b=y", "c=z", "", "cluster.yaml lists other members"),
            ("a=x b=y", "", "c=z", "existing a=x b=y c=z"),
            ("a=x b=y", "", "a=z", "existing a=z b=y"),
            ("a=x@p b=y", "", "a=z", "existing a=z@p b=y"),
            ("a=x@p b=y", "", "a=z@q", "existing a=z@q b=y"),
            ("a=x b=y", "", "c=y", "b=y and c=y have the same"),
        ] {
            let list =
                |text: &str| text.split_whitespace().map(|it| it.parse().unwrap()).collect::<Vec<Member>>();
            let stored = (!stored.is_empty()).then(|| Roster {
                state: State::Existing,
                members: list(stored),
                cert_names: Vec::new(),
            });
            let found = match Roster::next(stored, &list(initial), list(added).first()) {
                Ok(next) => {
                    next.members.iter().fold(next.state().to_owned(), |all, it| format!("{all} {it}"))
                }
                Err(failure) => failure.to_string(),
            };
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
