//! `admin.env`: the variables by which an administrator's commands find the cluster and log in.

use std::path::{self, Path};

use report::escape::shell_word;
use report::failure::Failure;

use crate::authority::Purpose;
use crate::roster::Roster;
use crate::secrets::ROOT_PASSWORD;
use crate::template::{CLIENT_URLS, Template};

pub const FILE: &str = "admin.env";

/// The password stays in its own file, so that this one holds no secret.
pub fn text(top: &Path, template: &Template, roster: &Roster) -> Result<String, Failure> {
    let top = path::absolute(top).map_err(|error| Failure::new(format_args!("--dir: {error}")))?;
    let file = |name| shell_word(top.join(name).display());
    let mut endpoints = Vec::new();
    for member in roster.members() {
        endpoints.extend(template.required(member, CLIENT_URLS)?);
    }
    let mut text = format!(
        "# `althing init` writes this file. Load it with: . ./{FILE}\n\
         export ALTHING_ENDPOINTS={} ETCDCTL_CACERT={}\n\
         export ALTHING_USER=root ALTHING_PASSWORD=\"$(cat {})\"\n",
        shell_word(endpoints.join(",")),
        file(Purpose::Clients.certificate_file()),
        file(ROOT_PASSWORD),
    );
    let first = &roster.members()[0];
    if let Some(port) = template.values(first, "listen")?.iter().find_map(|listener| redis_port(listener)) {
        let address = &first.address;
        text += &format!(
            "redis() {{ REDISCLI_AUTH=$ALTHING_PASSWORD redis-cli -h {address} -p {port} --tls --cacert \"$ETCDCTL_CACERT\" --user root \"$@\"; }}\n"
        );
    }
    Ok(text + include_str!("etcdctl.sh").trim_start_matches("# shellcheck shell=sh\n"))
}

fn redis_port(listener: &str) -> Option<u16> {
    let address = listener.strip_prefix("redis=tls://")?.split('?').next()?;
    address.rsplit_once(':')?.1.parse().ok()
}
