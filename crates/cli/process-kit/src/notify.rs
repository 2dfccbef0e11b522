//! Tells systemd how far the service is, as etcd does for units of `Type=notify` (sd_notify(3)).
//!
//! The `sd-notify` crate is not used, because it cannot send to an abstract socket (`@NAME`), which containers are given.

use std::io;
use std::os::unix::net::UnixDatagram;

/// Sends one state, such as `READY=1`, if a service manager listens.
pub fn tell(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&socket.to_string_lossy(), state) {
        tracing::warn!(%error, "cannot notify the service manager of {state}");
    }
}

fn send(socket: &str, state: &str) -> io::Result<()> {
    let datagram = UnixDatagram::unbound()?;
    match socket.strip_prefix('@') {
        Some(name) => datagram.send_to_addr(state.as_bytes(), &os::abstract_address(name)?)?,
        None => datagram.send_to(state.as_bytes(), socket)?,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_reaches_the_service_managers_socket() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        send(path.to_str().unwrap(), "READY=1").unwrap();
        let mut buffer = [0; 16];
        let length = manager.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"READY=1");
    }
}
