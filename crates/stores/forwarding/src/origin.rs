//! The client behind a tunnel.

use std::net::{Ipv4Addr, SocketAddr};

use http::Request;
use serving::Peer;
use serving::login::{PortAuth, PortPolicy};
use types::{Reader, Wire, WireError};

/// A client, as the member that it connected to sees it.
#[derive(Clone, Debug)]
pub struct Origin {
    /// Its address, and the user that its certificate names.
    pub peer: Peer,
    /// The subject of its certificate, for protocols that use that.
    pub subject: Option<String>,
}

impl Origin {
    /// The sender of an HTTP request.
    pub fn of<B>(request: &Request<B>) -> Origin {
        let unknown = || Peer::plaintext((Ipv4Addr::UNSPECIFIED, 0).into());
        Origin { peer: request.extensions().get::<Peer>().cloned().unwrap_or_else(unknown), subject: None }
    }
}

/// Flags in the byte that says whether the client uses TLS. A member that does not know them refuses the tunnel.
const AUTH_NONE: u8 = 2;
const AUTH_REQUIRED: u8 = 4;

/// Of the port's policy, only `auth` is sent: the member that the client connected to applies the rest.
impl Wire for Origin {
    fn encode(&self, out: &mut Vec<u8>) {
        let Peer { address, is_secure, common_name, policy, .. } = &self.peer;
        address.to_string().encode(out);
        let auth = match policy.auth {
            PortAuth::Cluster => 0,
            PortAuth::None => AUTH_NONE,
            PortAuth::Required => AUTH_REQUIRED,
        };
        out.push(auth | u8::from(*is_secure));
        common_name.as_deref().map(str::to_owned).encode(out);
        self.subject.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Origin, WireError> {
        let address = String::decode(input)?.parse::<SocketAddr>();
        let flags = u8::decode(input)?;
        let auth = match flags & !1 {
            0 => PortAuth::Cluster,
            AUTH_NONE => PortAuth::None,
            AUTH_REQUIRED => PortAuth::Required,
            tag => return Err(WireError::Tag { what: "authentication of a port", tag }),
        };
        let address = address.map_err(|_| WireError::Tag { what: "client address", tag: 0 })?;
        let peer = Peer {
            policy: PortPolicy { auth, ..PortPolicy::default() },
            is_secure: flags & 1 == 1,
            common_name: Option::<String>::decode(input)?.map(Into::into),
            ..Peer::plaintext(address)
        };
        Ok(Origin { peer, subject: Option::decode(input)? })
    }
}
