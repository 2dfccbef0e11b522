//! What a port asks of its clients, where that differs from the client port.

use crate::Peer;

/// Whether a port's clients must log in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PortAuth {
    /// While the cluster's authentication is on.
    #[default]
    Cluster,
    /// Never: any client may do everything in the port's keyspace.
    None,
    /// Always.
    Required,
}

/// A port's own rules. The default is the client port's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortPolicy {
    /// Whether clients must log in.
    pub auth: PortAuth,
    /// Whether the port is guarded less than the client port, and so serves only its keyspace's data.
    pub is_restricted: bool,
    /// Overrides [`Acceptor::certificates_name_users`](crate::Acceptor::certificates_name_users).
    pub certificates_name_users: Option<bool>,
}

/// What one address of a port asks of a client. The default asks what the cluster does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortDemands {
    /// Whether it must log in.
    pub auth: PortAuth,
    /// Whether it must show a certificate.
    pub certificate: bool,
    /// Whether it must be on the member's machine.
    pub own_machine: bool,
}

impl PortDemands {
    /// The same for a port that speaks Redis' protocol. In Redis' protected mode, a port that nothing else guards serves only its own
    /// machine. `auth=none` turns that off.
    #[must_use]
    pub fn in_protected_mode(self) -> PortDemands {
        let is_unguarded = self.auth == PortAuth::Cluster && !self.certificate;
        PortDemands { own_machine: self.own_machine || is_unguarded, ..self }
    }

    /// Whether `peer` meets them without a login, while the cluster's authentication is off. A certificate stands for the machine.
    pub fn admit_anonymous(self, peer: &Peer) -> bool {
        self.auth != PortAuth::Required
            && (peer.is_certified || (!self.certificate && (peer.is_local || !self.own_machine)))
    }

    /// Whether any machine is served without a login or a certificate.
    pub fn are_open_to_network(self, is_auth_on_in_cluster: bool) -> bool {
        !(self.auth.is_on(is_auth_on_in_cluster) || self.certificate || self.own_machine)
    }
}

impl PortAuth {
    /// Whether clients must log in now.
    pub fn is_on(self, is_on_in_cluster: bool) -> bool {
        match self {
            PortAuth::Cluster => is_on_in_cluster,
            PortAuth::None => false,
            PortAuth::Required => true,
        }
    }
}
