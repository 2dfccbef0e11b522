//! The settings of the client port.

use std::sync::Arc;
use std::time::Duration;

use crate::http::{AllowList, Keepalive, Settings};
use crate::{Acceptor, Shutdown};

/// The settings of a [`ClientPort`](super::ClientPort). The defaults are etcd's.
#[derive(Clone, Debug)]
pub struct PortSettings {
    /// The limits and timeouts of each connection. The handshake timeout also bounds the TLS handshake.
    pub http: Settings,
    /// Whether the common name of a client's certificate is its user (`--client-cert-auth`).
    pub certificates_name_users: bool,
    /// The origins whose scripts may call this server (`--cors`).
    pub origins: AllowList,
    /// The host names that are accepted without TLS (`--host-whitelist`).
    pub hosts: AllowList,
}

impl PortSettings {
    /// Accepts connections by these settings, and counts their traffic from zero.
    pub fn acceptor(&self, shutdown: Shutdown) -> Acceptor {
        Acceptor {
            handshake_timeout: self.http.handshake_timeout,
            certificates_name_users: self.certificates_name_users,
            traffic: Arc::default(),
            shutdown,
        }
    }
}

impl Default for PortSettings {
    fn default() -> PortSettings {
        let keepalive =
            Keepalive { interval: Duration::from_secs(2 * 3600), timeout: Duration::from_secs(20) };
        PortSettings {
            http: Settings {
                max_concurrent_streams: u32::MAX,
                keepalive: Some(keepalive),
                ping_interval_min: None,
                handshake_timeout: Duration::from_secs(10),
                header_timeout: Duration::from_secs(30),
            },
            certificates_name_users: false,
            origins: AllowList::default(),
            hosts: AllowList::default(),
        }
    }
}
