//! Keeps a protected source from becoming an open port: in the flags and commands of a report, and before an import.

use client::{Client, Credentials};
use etcd_proto::etcdserverpb as pb;
use migrate::Endpoint;
use report::escape::shell_word;
use report::failure::Failure;
use report::output;

use crate::assessment::Assessment;

/// What keeps strangers out of a source.
#[derive(Clone, Copy, Default)]
pub(crate) struct Guard {
    pub(crate) requires_login: bool,
    /// Only clients on its own machine can use it.
    pub(crate) is_local: bool,
    pub(crate) uses_tls: bool,
    /// The command was given a client certificate for it.
    pub(crate) requires_certificate: bool,
}

impl Guard {
    /// What the way to reach a source shows. `endpoint` is `None` for a Unix socket.
    pub(crate) fn of_transport(endpoint: Option<&Endpoint>, credentials: &Credentials) -> Guard {
        Guard {
            requires_login: false,
            is_local: endpoint.is_none(),
            uses_tls: endpoint.is_some_and(Endpoint::is_secure),
            requires_certificate: credentials.tls.as_ref().is_some_and(|tls| tls.expires_at().is_some()),
        }
    }

    /// The flag for a keyspace's port that is guarded in the same way.
    pub(crate) fn listen_flag(self, keyspace: &str, port: u16) -> String {
        self.listen_flag_with(keyspace, port, None)
    }

    /// The same for Redis, whose port serves only its own machine unless it demands a login or is told not to.
    pub(crate) fn redis_listen_flag(self, keyspace: &str) -> String {
        let is_open = !self.is_local && !self.requires_login && !self.requires_certificate;
        self.listen_flag_with(keyspace, 6379, is_open.then_some("auth=none"))
    }

    fn listen_flag_with(self, keyspace: &str, port: u16, option: Option<&str>) -> String {
        // Without a scheme, the port would inherit the client port's TLS, which the source's clients may not speak.
        let scheme = if self.uses_tls { "tls://" } else { "tcp://" };
        let is_only_local = self.is_local && !self.requires_login && !self.requires_certificate;
        let host = if is_only_local { "127.0.0.1" } else { "0.0.0.0" };
        let options = [
            option,
            self.requires_login.then_some("auth=required"),
            self.uses_tls.then_some("cert-file=CERT_FILE&key-file=KEY_FILE"),
            self.requires_certificate.then_some("trusted-ca-file=CA_FILE"),
        ];
        let query = Vec::from_iter(options.into_iter().flatten()).join("&");
        let mark = if query.is_empty() { "" } else { "?" };
        format!("--listen {}", shell_word(format_args!("{keyspace}={scheme}{host}:{port}{mark}{query}")))
    }

    /// Adds what guards the members' client port in the same way.
    pub(crate) fn plan_client_port(self, assessment: &mut Assessment) {
        let flags = [
            self.uses_tls.then_some(
                "--listen-client-urls https://0.0.0.0:2379 --advertise-client-urls https://MEMBER:2379",
            ),
            self.uses_tls.then_some("--cert-file CERT_FILE --key-file KEY_FILE"),
            self.requires_certificate.then_some("--client-cert-auth --trusted-ca-file CA_FILE"),
        ];
        assessment.member_flags.extend(flags.into_iter().flatten().map(str::to_owned));
        if self.requires_login {
            let commands = [
                "althing user add root",
                "althing user grant-role root root",
                "althing auth enable",
                "export ALTHING_USER=root:PASSWORD",
            ];
            assessment.commands.extend(commands.map(str::to_owned));
        }
    }

    /// Fails if the source is guarded and the cluster is open. For imports that bring no login of their own.
    pub(crate) async fn check_cluster(self, client: &Client) -> Result<(), Failure> {
        if !self.requires_login && !self.requires_certificate {
            return Ok(());
        }
        match client.in_keyspace(keyspaces::DEFAULT).try_read(&pb::AuthStatusRequest {}).await {
            Ok(status) if !status.enabled => {}
            Err(error) if error.cause != client::Cause::Credentials => return Err(error.into()),
            _ => return Ok(()),
        }
        if !self.requires_login && client.certificate_expires_at().is_some() {
            output::warning(
                "authentication is off, and it was not checked that every port demands a client certificate",
            );
            return Ok(());
        }
        let what = if self.requires_login { "a login" } else { "a client certificate" };
        Err(Failure::new(format_args!(
            "the source is read with {what}, but this cluster would serve its data without one"
        ))
        .next("guard the cluster as `althing assess` shows, or accept that with --skip-plan"))
    }
}

/// Adds the commands for a user of a keyspace whose source does not reveal its own users.
pub(crate) fn plan_user(keyspace: &str, assessment: &mut Assessment) {
    assessment.commands.extend([
        format!("althing role add {keyspace}"),
        format!("althing role grant-permission {keyspace} readwrite '' --prefix --keyspace {keyspace}"),
        "althing user add USER".to_owned(),
        format!("althing user grant-role USER {keyspace}"),
    ]);
}

/// Whether a list of addresses to listen on, as Redis or memcached shows it, has only loopback addresses.
pub(crate) fn is_loopback(addresses: &str) -> bool {
    let mut addresses = addresses.split([' ', ',']).map(|address| address.trim_start_matches('-'));
    addresses.all(|address| address.starts_with("127.") || matches!(address, "::1" | "localhost"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_guarded_as_its_source_is() {
        let open = Guard::default();
        for (guard, expected) in [
            (open, "k=tcp://0.0.0.0:1"),
            (Guard { is_local: is_loopback("127.0.0.1 -::1"), ..open }, "k=tcp://127.0.0.1:1"),
            (
                Guard { is_local: is_loopback("127.0.0.1 10.0.0.1") || is_loopback(""), ..open },
                "k=tcp://0.0.0.0:1",
            ),
            (Guard { requires_login: true, ..open }, "'k=tcp://0.0.0.0:1?auth=required'"),
            (
                Guard { uses_tls: true, requires_certificate: true, ..open },
                "'k=tls://0.0.0.0:1?cert-file=CERT_FILE&key-file=KEY_FILE&trusted-ca-file=CA_FILE'",
            ),
        ] {
            assert_eq!(guard.listen_flag("k", 1), format!("--listen {expected}"));
        }
        assert_eq!(open.redis_listen_flag("k"), "--listen 'k=tcp://0.0.0.0:6379?auth=none'");
        assert_eq!(
            Guard { is_local: true, ..open }.redis_listen_flag("k"),
            "--listen k=tcp://127.0.0.1:6379"
        );
    }
}
