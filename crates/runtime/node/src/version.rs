//! Asks another member which versions it supports and runs, and binds it to one.

use std::io;

use consensus_dispatch::ProtocolNumber;
use state_machine::Version;
use transport::{Hello, Purpose, UNSIGNED, VersionReport, split_version, with_version};
use types::NodeId;

use crate::config::Config;
use crate::join;

/// A question to one member about its version.
#[derive(Clone, Debug)]
pub struct VersionQuery {
    /// The cluster id of group 0.
    pub cluster: u64,
    /// The protocol of group 0.
    pub protocol: ProtocolNumber,
    /// The member that asks.
    pub from: NodeId,
    /// The member that is asked.
    pub to: NodeId,
    /// Where it is reached.
    pub peer_urls: Vec<String>,
    /// The version that it durably binds itself to before it answers, if it supports it. [`Version::UNBOUND`] changes nothing.
    pub bind_to: Version,
}

/// What a member says about its versions.
#[derive(Clone, Debug)]
pub struct VersionAnswer {
    /// The highest version that its program supports.
    pub supported: Version,
    /// The version that it is bound to.
    pub bound: Version,
    /// Its origin and its replicas.
    pub report: VersionReport,
}

impl VersionQuery {
    /// Asks the member. Blocks for up to a few seconds.
    ///
    /// # Errors
    /// The member did not answer at any of its URLs.
    pub fn ask(&self, config: &Config) -> io::Result<VersionAnswer> {
        // A member may be unable to dial its own advertised URL.
        if self.to == self.from {
            let own = &config.port.version;
            own.raise(self.bind_to)?;
            return Ok(VersionAnswer {
                supported: Version::SUPPORTED,
                bound: own.get(),
                report: own.report(),
            });
        }
        let hello = Hello {
            purpose: Purpose::AskMembers,
            protocol: with_version(self.protocol, self.bind_to),
            cluster: self.cluster,
            from: self.from,
            to: self.to,
            incarnation: 0,
            signature: UNSIGNED,
        };
        let mut last = io::Error::other("it has no peer URL");
        for url in &self.peer_urls {
            match join::exchange(config, url, &hello) {
                Ok(join::Answer { supported, members, report }) => {
                    return Ok(VersionAnswer { supported, bound: split_version(members.protocol).1, report });
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}
