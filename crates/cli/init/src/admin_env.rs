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
    let mut redis_ports = Vec::new();
    for member in roster.members() {
        let port = template.values(member, "listen")?.iter().find_map(|listener| redis_port(listener));
        redis_ports.extend(port.map(|port| format!("{}/{port}", member.address)));
    }
    if !redis_ports.is_empty() {
        text += &redis_function(&redis_ports);
    }
    Ok(text + script(include_str!("etcdctl.sh")))
}

/// Each member is given as `HOST/PORT`, since a host may have colons.
fn redis_function(members: &[String]) -> String {
    script(include_str!("redis.sh")).replace("MEMBERS", &members.join(" "))
}

fn script(file: &str) -> &str {
    file.trim_start_matches("# shellcheck shell=sh\n")
}

fn redis_port(listener: &str) -> Option<u16> {
    let address = listener.strip_prefix("redis=tls://")?.split('?').next()?;
    address.rsplit_once(':')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::process::Command;

    use super::*;

    #[test]
    fn the_function_redis_passes_over_a_member_that_is_down() {
        let directory = tempfile::tempdir().unwrap();
        let stub = directory.path().join("redis-cli");
        fs::write(&stub, "#!/bin/sh\n[ \"$2\" != n1 ] && echo PONG \"$2\" \"$4\"\n").unwrap();
        fs::set_permissions(&stub, fs::Permissions::from_mode(0o755)).unwrap();
        let function = redis_function(&["n1/6379", "fd00::2/6380", "n3/6379"].map(str::to_owned));
        let script = format!("PATH=$PWD:$PATH\n{function}redis dbsize");
        let output = Command::new("sh").args(["-c", &script]).current_dir(&directory).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "PONG fd00::2 6380\n", "{output:?}");
    }
}
