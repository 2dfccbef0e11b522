//! The command line.

use std::path::PathBuf;

use crate::authority::Purpose;
use crate::roster::{CertName, Member};
use crate::template::{Service, Setting};

/// `althing init`.
#[derive(Clone, Debug, clap::Args)]
pub struct InitArgs {
    /// The members of a new cluster; an address is an IP address or a DNS name. Without any, the files are brought up to date
    #[arg(value_name = "NAME=ADDRESS[@ZONE]")]
    pub(crate) members: Vec<Member>,
    /// The directory for the files; keys, CAs and a root.password that are there are used
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) dir: PathBuf,
    /// The services that get their usual ports, besides the client port, comma-separated; replaces all ports in member.yaml
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) services: Vec<Service>,
    /// Put a setting of `althing serve` into member.yaml, or remove it with an empty value; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<Setting>,
    /// A member that joins the running cluster, or replaces the one of that name, whose zone is the default
    #[arg(long, value_name = "NAME=ADDRESS[@ZONE]", conflicts_with = "members")]
    pub(crate) add: Option<Member>,
    /// A further DNS name or IP address for the certificates that clients see, such as a load balancer's; repeatable, and kept in cluster.yaml
    #[arg(long, value_name = "NAME")]
    pub(crate) cert_name: Vec<CertName>,
    /// Issue new certificates for the members' keys
    #[arg(long)]
    pub(crate) renew: bool,
    /// Make a new CA, and trust it beside the old one; comma-separated
    #[arg(long, value_name = "CA", value_delimiter = ',', conflicts_with_all = ["members", "add", "renew", "drop_old_ca"])]
    pub(crate) new_ca: Vec<Purpose>,
    /// Stop trusting the old CA, once every member has a certificate from the new one; comma-separated
    #[arg(long, value_name = "CA", value_delimiter = ',', conflicts_with_all = ["members", "add", "renew"])]
    pub(crate) drop_old_ca: Vec<Purpose>,
}
