//! A TCP relay between the coordinator and a database, which breaks connections at chosen statements.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{broadcast, watch};

/// What happens to a request that contains the armed text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The connection breaks before the server gets it.
    Cut,
    /// The server runs it, and the connection breaks instead of the reply. Only once.
    LoseReply,
    /// The coordinator's side breaks, and the server's stays open. Only once.
    HalfOpen,
    /// It reaches the server when the relay is disarmed, even if its sender has gone.
    Stall,
}

type Armed = watch::Sender<Option<(&'static str, Fault)>>;

pub struct Relay {
    pub port: u16,
    armed: Armed,
    breaks: broadcast::Sender<()>,
}

impl Relay {
    pub async fn start(server_port: u16) -> io::Result<Relay> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let relay = Relay {
            port: listener.local_addr()?.port(),
            armed: watch::Sender::new(None),
            breaks: broadcast::Sender::new(1),
        };
        let (armed, breaks) = (relay.armed.clone(), relay.breaks.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (armed, mut breaks) = (armed.clone(), breaks.subscribe());
                tokio::spawn(async move {
                    tokio::select! {
                        _ = relay_connection(client, server_port, &armed) => {}
                        _ = breaks.recv() => {}
                    }
                });
            }
        });
        Ok(relay)
    }

    pub fn arm(&self, text: &'static str, fault: Fault) {
        self.armed.send_replace(Some((text, fault)));
    }

    /// Returns whether it was still armed.
    pub fn disarm(&self) -> bool {
        self.armed.send_replace(None).is_some()
    }

    /// Breaks every connection that is open now.
    pub fn break_all(&self) {
        self.breaks.send(()).ok();
    }
}

async fn relay_connection(mut client: TcpStream, server_port: u16, armed: &Armed) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut request, mut reply) = (vec![0; 16 << 10], vec![0; 16 << 10]);
    loop {
        let request = tokio::select! {
            length = client.read(&mut request) => &request[..length?],
            length = server.read(&mut reply) => match length? {
                0 => return Ok(()),
                length => {
                    client.write_all(&reply[..length]).await?;
                    continue;
                }
            },
        };
        if request.is_empty() {
            return Ok(());
        }
        match fault_for(request, armed) {
            None => {}
            Some(Fault::Cut) => return Ok(()),
            Some(Fault::LoseReply) => {
                server.write_all(request).await?;
                return server.read(&mut reply).await.map(drop);
            }
            Some(Fault::HalfOpen) => {
                drop(client);
                return tokio::io::copy(&mut server, &mut tokio::io::sink()).await.map(drop);
            }
            Some(Fault::Stall) => drop(armed.subscribe().wait_for(Option::is_none).await),
        }
        server.write_all(request).await?;
    }
}

fn fault_for(request: &[u8], armed: &Armed) -> Option<Fault> {
    let mut fault = None;
    armed.send_if_modified(|armed| {
        fault =
            armed.filter(|(text, _)| String::from_utf8_lossy(request).contains(text)).map(|(_, fault)| fault);
        matches!(fault, Some(Fault::LoseReply | Fault::HalfOpen)) && armed.take().is_some()
    });
    fault
}
