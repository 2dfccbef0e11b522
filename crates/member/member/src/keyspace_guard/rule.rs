//! Whether a caller of the client port may reach a keyspace, given what that keyspace's own ports demand.

use serving::Peer;
use serving::login::{PortAuth, PortDemands, Purpose};

pub(super) const NEEDS_CERTIFICATE: &str =
    "demands a client certificate: use that port, or show a certificate that the client port trusts";
const NEEDS_LOGIN: &str = "demands a login, and the client port has none until `althing auth enable`";
const NEEDS_OWN_MACHINE: &str = "serves only its own machine: run this there, or turn authentication on, \
                                 or open that port to everybody with ?auth=none";

/// The cluster's own settings.
#[derive(Clone, Copy)]
pub(super) struct Cluster {
    pub(super) is_auth_on: bool,
    pub(super) allows_anonymous_backups: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// As far as the ports go. Roles may still refuse it.
    Admitted,
    /// It lacks a certificate, which `root` does not need.
    OnlyRoot,
    /// With what the port does.
    Refused(&'static str),
}

/// Judges a request by the most open of `ports`.
pub(super) fn judge(ports: &[PortDemands], peer: &Peer, purpose: Purpose, cluster: Cluster) -> Verdict {
    if cluster.is_auth_on {
        // Only `root` and the built-in roles may save or manage a keyspace, and those belong to the cluster's operator.
        let lacks_certificate = !peer.is_certified && ports.iter().all(|port| port.certificate);
        return if lacks_certificate && purpose == Purpose::Use {
            Verdict::OnlyRoot
        } else {
            Verdict::Admitted
        };
    }
    // Without logins, a certificate for the client port is all that tells an operator from a stranger.
    let is_operator = match purpose {
        Purpose::Use => false,
        Purpose::Save => peer.is_certified || cluster.allows_anonymous_backups,
        Purpose::Manage => peer.is_certified,
    };
    if is_operator || ports.iter().any(|port| port.admit_anonymous(peer)) {
        return Verdict::Admitted;
    }
    Verdict::Refused(match ports.iter().find(|port| port.auth != PortAuth::Required) {
        None => NEEDS_LOGIN,
        Some(port) if port.certificate => NEEDS_CERTIFICATE,
        Some(_) => NEEDS_OWN_MACHINE,
    })
}

/// Whether `peer` may change users and members while authentication is off. The member's own machine always may, as in Redis: somebody
/// has to add the first user.
pub(super) fn may_change_cluster(ports: &[PortDemands], peer: &Peer) -> bool {
    peer.is_local || peer.is_certified || ports.iter().any(|port| port.admit_anonymous(peer))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: PortDemands = PortDemands { auth: PortAuth::Cluster, certificate: false, own_machine: false };
    const LOCAL: PortDemands = PortDemands { own_machine: true, ..OPEN };
    const LOGIN: PortDemands = PortDemands { auth: PortAuth::Required, ..OPEN };
    const CERTIFICATE: PortDemands = PortDemands { certificate: true, ..OPEN };
    const OFF: Cluster = Cluster { is_auth_on: false, allows_anonymous_backups: false };

    #[test]
    fn without_authentication_a_caller_gets_what_the_most_open_port_would_give_it() {
        // For a stranger, the member's own machine, and the holder of a certificate: use, save and manage.
        for (ports, expected) in [
            (&[OPEN][..], "USM USM USM"),
            (&[LOCAL], "--- USM USM"),
            (&[LOGIN], "--- --- -SM"),
            (&[CERTIFICATE], "--- --- USM"),
            (&[LOGIN, LOCAL], "--- USM USM"),
            (&[CERTIFICATE, OPEN], "USM USM USM"),
        ] {
            assert_eq!(admitted(ports, OFF), expected, "{ports:?}");
        }
    }

    #[test]
    fn anonymous_backups_open_nothing_else() {
        assert_eq!(admitted(&[LOGIN], Cluster { allows_anonymous_backups: true, ..OFF }), "-S- -S- -SM");
    }

    #[test]
    fn with_authentication_only_a_demand_for_certificates_remains() {
        let on = Cluster { is_auth_on: true, ..OFF };
        assert_eq!(admitted(&[LOCAL], on), "USM USM USM");
        assert_eq!(admitted(&[CERTIFICATE, LOGIN], on), "USM USM USM");
        assert_eq!(admitted(&[CERTIFICATE], on), "-SM -SM USM");
    }

    #[test]
    fn a_stranger_cannot_give_itself_a_login() {
        assert_eq!(callers().map(|peer| may_change_cluster(&[LOGIN], &peer)), [false, true, true]);
        assert_eq!(callers().map(|peer| may_change_cluster(&[OPEN], &peer)), [true; 3]);
    }

    fn callers() -> [Peer; 3] {
        let stranger = Peer::plaintext(([192, 0, 2, 2], 1).into());
        [
            stranger.clone(),
            Peer { is_local: true, ..stranger.clone() },
            Peer { is_certified: true, ..stranger },
        ]
    }

    fn admitted(ports: &[PortDemands], cluster: Cluster) -> String {
        let purposes = [(Purpose::Use, 'U'), (Purpose::Save, 'S'), (Purpose::Manage, 'M')];
        let letters = |peer: Peer| {
            String::from_iter(purposes.map(|(purpose, letter)| match judge(ports, &peer, purpose, cluster) {
                Verdict::Admitted => letter,
                Verdict::OnlyRoot | Verdict::Refused(_) => '-',
            }))
        };
        callers().map(letters).join(" ")
    }
}
