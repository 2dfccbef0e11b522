//! Binds the sockets for clients and metrics.

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serving::Listener;
use serving::client_port::ListenerKind;
use tls::Tls;
use tls::rustls::ServerConfig as ServerTls;

use config::Config;
use config::ports::BoundPort;
use config::url::{Address, Url};
use report::failure::Failure;
use types::with_sources;

/// What clients connect to.
pub struct Sockets {
    /// For the client and metrics URLs.
    pub listeners: Vec<(Listener, ListenerKind)>,
    /// For `--listen`.
    pub ports: Vec<BoundPort>,
}

/// The files of Unix sockets, which are removed when this is dropped.
#[derive(Debug, Default)]
pub struct SocketFiles(Vec<PathBuf>);

impl Drop for SocketFiles {
    fn drop(&mut self) {
        for path in &self.0 {
            std::fs::remove_file(path).ok(); // the next start replaces one that is left
        }
    }
}

/// Listens on every client and metrics URL, and on every `--listen` port. Must be called inside a tokio runtime.
///
/// # Errors
/// A certificate cannot be loaded, or an address cannot be bound.
pub fn bind(config: &Config) -> Result<(Sockets, SocketFiles), Failure> {
    let tls = load_certificates(config)?;
    let is_listed_as = |url: &Url, is_secure| {
        let twin = Url { is_secure, ..url.clone() };
        let is_shared = matches!(url.address, Address::Tcp { .. }) && !url.address.is_ephemeral();
        is_shared && config.listen_client.iter().any(|(other, _)| *other == twin)
    };
    let finish = |socket: Listener, url: &Url, kind: ListenerKind| {
        let listener = match tls.clone().filter(|_| url.is_secure) {
            Some(tls) if is_listed_as(url, false) => Listener::encrypted(socket, tls).allowing_plaintext(),
            Some(tls) => Listener::encrypted(socket, tls),
            None => socket,
        };
        (listener, kind)
    };
    // An address that is listed as both http:// and https:// is one socket.
    let wanted = config.listen_client.iter().filter(|(url, _)| url.is_secure || !is_listed_as(url, true));
    let (tcp, unix): (Vec<_>, Vec<_>) =
        wanted.partition(|(url, _)| matches!(url.address, Address::Tcp { .. }));

    let authorities: Vec<_> = tcp.iter().map(|(url, _)| url.address.to_string()).collect();
    let sockets = node::bind_tcp(&authorities, config.reuse_port)
        .map_err(|error| refusal(&tcp[error.index].0, &error.source))?;
    let mut listeners = Vec::new();
    for ((url, kind), sockets) in tcp.into_iter().zip(sockets) {
        for socket in sockets {
            listeners.push(finish(register_tcp(socket).map_err(|error| refusal(url, &error))?, url, *kind));
        }
    }
    let mut files = SocketFiles::default();
    for (url, kind) in unix {
        let path = PathBuf::from(url.address.to_string());
        let socket = bind_unix(&path).and_then(register_unix).map_err(|error| refusal(url, &error))?;
        files.0.push(path);
        listeners.push(finish(socket, url, *kind));
    }
    let ports = config.ports.bind(tls.as_ref(), config.reuse_port, |url| {
        let path = PathBuf::from(url.address.to_string());
        bind_unix(&path).inspect(|_| files.0.push(path)).map_err(|error| refusal(url, &error))
    })?;
    Ok((Sockets { listeners, ports }, files))
}

fn load_certificates(config: &Config) -> Result<Option<Arc<Tls<ServerTls>>>, Failure> {
    let Some(certificates) = &config.certificates else { return Ok(None) };
    // gRPC's clients want to be told that HTTP/2 is spoken.
    let protocols = ["h2", "http/1.1"].map(str::to_owned).to_vec();
    let options = tls::Options { protocols, ..certificates.ready(&config.data_dir)? };
    Ok(Some(Arc::new(Tls::accepting(options).map_err(|error| Failure::new(with_sources(&error)))?)))
}

/// Replaces a socket that a killed process left behind, but neither a live one nor another kind of file.
fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    let is_socket = path.symlink_metadata().is_ok_and(|metadata| metadata.file_type().is_socket());
    if is_socket && UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

fn register_tcp(socket: TcpListener) -> io::Result<Listener> {
    Ok(tokio::net::TcpListener::from_std(socket)?.into())
}

fn register_unix(socket: UnixListener) -> io::Result<Listener> {
    socket.set_nonblocking(true)?;
    Ok(tokio::net::UnixListener::from_std(socket)?.into())
}

fn refusal(url: &Url, error: &io::Error) -> Failure {
    Failure::new(format_args!("cannot listen on {url}: {error}")).next(match url.address {
        Address::Tcp { .. } => "use an address of this machine and a free port",
        Address::Unix(_) => "use a short, unused path in a writable directory",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_dead_socket_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, file) = (dir.path().join("socket"), dir.path().join("file"));
        let live = bind_unix(&socket).unwrap();
        assert_eq!(bind_unix(&socket).unwrap_err().kind(), ErrorKind::AddrInUse);
        drop(live);
        bind_unix(&socket).unwrap();
        std::fs::write(&file, "kept").unwrap();
        assert!(bind_unix(&file).is_err());
        assert_eq!(std::fs::read(&file).unwrap(), b"kept");
    }
}
