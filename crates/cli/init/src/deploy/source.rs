//! The directory that `althing init` has written, as a deployment reads it.

use std::path::Path;

use report::failure::Failure;

use super::cluster::Login;
use super::machine::Machine;
use super::plan::{DATA_KEY, Plan};
use super::ssh::Ssh;
use super::trust::{CLIENT_CA, PEER_CA, certificates};
use crate::authority::{Authority, Purpose};
use crate::bundle::{Bundle, Versions};
use crate::certificate::Identity;
use crate::files::Directory;
use crate::roster::{Member, Roster};
use crate::template::{CLIENT_URLS, Template};
use crate::{CONFIGURATION, CREDENTIALS, secrets, shown};

pub struct Source {
    pub top: Directory,
    pub roster: Roster,
    template: Template,
    ssh: Ssh,
}

impl Source {
    pub fn open(path: &Path) -> Result<Source, Failure> {
        let top = Directory::at(path.to_owned());
        let stored = Roster::read(&top)?.ok_or_else(|| {
            Failure::new(format_args!("{} has no cluster.yaml", path.display()))
                .next("run `althing init` first, or name its directory with --dir")
        })?;
        Ok(Source {
            roster: Roster::next(Some(stored), &[], None)?,
            template: Template::read(&top, false)?,
            top,
            ssh: Ssh::default(),
        })
    }

    pub fn member(&self, name: &str) -> Result<&Member, Failure> {
        self.roster.members().iter().find(|member| member.name == name).ok_or_else(|| {
            Failure::new(format_args!("cluster.yaml lists no member {name:?}"))
                .next("correct the name, or run `althing init --add NAME=ADDRESS`")
        })
    }

    pub fn machine<'a>(&'a self, name: &'a str) -> Machine<'a> {
        Machine { name, ssh: &self.ssh }
    }

    /// Reads the member's files here and on its machine.
    pub fn plan(&self, member: &Member) -> Result<Plan, Failure> {
        let etc = self.top.below(&member.name);
        let wanted = Bundle::read(&etc)?;
        if let Some(path) = [CONFIGURATION, DATA_KEY].into_iter().find(|path| !wanted.0.contains_key(*path)) {
            return Err(
                Failure::new(format_args!("{} is missing", shown(&etc.file(path)))).next("althing init")
            );
        }
        let versions = Versions::read(&etc, &wanted)?;
        Ok(Plan {
            name: member.name.clone(),
            installed: self.machine(&member.name).read(&wanted)?,
            wanted,
            versions,
        })
    }

    /// The shared files with an edit that `althing init` has not yet carried to the files of these members.
    pub fn unapplied_edits(&self, plans: &[Plan]) -> Result<Vec<&'static str>, Failure> {
        let mut edited = Vec::new();
        for plan in plans {
            let configuration = self.template.configuration(&self.roster, self.member(&plan.name)?)?;
            edited.extend((configuration != plan.wanted.text(CONFIGURATION)).then_some("member.yaml"));
            for name in secrets::SHARED {
                let copy = plan.wanted.text(&format!("{CREDENTIALS}/{name}"));
                edited.extend(self.top.read(name)?.filter(|text| *text != copy).map(|_| name));
            }
            for (purpose, path) in [(Purpose::Clients, CLIENT_CA), (Purpose::Peers, PEER_CA)] {
                let name = purpose.certificate_file();
                let copy = certificates(&plan.wanted.text(path));
                edited.extend(self.top.read(name)?.filter(|text| certificates(text) != copy).map(|_| name));
            }
            if !edited.is_empty() {
                break;
            }
        }
        edited.extend(secrets::has_new_password(&self.top)?.then_some(secrets::ROOT_PASSWORD));
        Ok(edited)
    }

    /// Verifies one of the member's certificates with a handshake.
    pub fn verify(&self, name: &str, purpose: Purpose) -> Result<(), Failure> {
        let member = self.member(name)?;
        let authority = Authority::open(&mut Directory::at(self.top.path().to_owned()), purpose, false)?;
        let hosts = self.template.certified_hosts(&self.roster, member, purpose)?;
        Identity { member, authority: &authority, hosts }.verify(&self.top.below(name).below(CREDENTIALS))
    }

    pub fn login(&self, members: &[Member]) -> Result<Login, Failure> {
        let mut endpoints = Vec::new();
        for member in members {
            endpoints.extend(self.template.required(member, CLIENT_URLS)?);
        }
        let ca_file = self.top.file(Purpose::Clients.certificate_file());
        Ok(Login { endpoints, ca_file, root_password: secrets::password(&self.top)? })
    }
}
