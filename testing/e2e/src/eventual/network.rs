//! Relays in front of the members' peer ports, which can split the cluster in two.
//!
//! Between the sides, bytes vanish and nobody is told. A connection that has lost bytes is closed once the network is whole again.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

/// A peer's greeting has the ids of the dialer and of the member that it wants at these offsets.
const FROM_AT: usize = 20;
const TO_AT: usize = 28;

/// The ids of the members on one side.
type Side = BTreeSet<u64>;

pub struct Network {
    side: watch::Sender<Side>,
    runtime: Runtime,
}

impl Network {
    pub fn new() -> io::Result<Network> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(Network { side: watch::Sender::default(), runtime })
    }

    /// Relays connections from the loopback port `advertised` to `listening`.
    pub fn relay(&self, advertised: u16, listening: u16) -> io::Result<()> {
        let listener = self.runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, advertised)))?;
        let side = self.side.subscribe();
        self.runtime.spawn(async move {
            while let Ok((dialer, _)) = listener.accept().await {
                tokio::spawn(relay_connection(dialer, listening, side.clone()));
            }
        });
        Ok(())
    }

    /// Cuts these members off from all others.
    pub fn split(&self, members: impl IntoIterator<Item = u64>) {
        self.side.send_replace(members.into_iter().collect());
    }

    pub fn heal(&self) {
        self.split([]);
    }
}

async fn relay_connection(
    mut dialer: TcpStream,
    port: u16,
    mut side: watch::Receiver<Side>,
) -> io::Result<()> {
    let mut greeting = [0; TO_AT + 8];
    dialer.read_exact(&mut greeting).await?;
    let id_at = |offset: usize| u64::from_le_bytes(std::array::from_fn(|index| greeting[offset + index]));
    let (from, to) = (id_at(FROM_AT), id_at(TO_AT));
    let is_cut = |side: &Side| side.contains(&from) != side.contains(&to);

    let mut member = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    dialer.set_nodelay(true)?;
    member.set_nodelay(true)?;
    let pass = async {
        member.write_all(&greeting).await?;
        tokio::io::copy_bidirectional(&mut dialer, &mut member).await
    };
    tokio::select! {
        biased;
        _ = side.wait_for(is_cut) => {}
        passed = pass => return passed.map(drop),
    }
    let mut nowhere = tokio::io::sink();
    tokio::select! {
        _ = side.wait_for(|side| !is_cut(side)) => Ok(()),
        swallowed = tokio::io::copy(&mut dialer, &mut nowhere) => swallowed.map(drop),
    }
}
