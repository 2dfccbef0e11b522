//! The ports of a development cluster's keyspaces and services: the first node has the named one, and each further node the next.

use std::net::UdpSocket;

use super::reservation::Reservation;
use super::services::{self, BUILT_IN};

/// The base port for which built-in services are on their usual ports.
const USUAL_BASE_PORT: i32 = 2379;

/// One name in `--listen`, on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPort {
    /// A keyspace or a built-in service.
    pub name: String,
    /// Its port on the first node.
    pub first: u16,
}

impl NamedPort {
    /// Reads `NAME=PORT`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<NamedPort, &'static str> {
        let (name, port) = text.split_once('=').ok_or("expected NAME=PORT, as in events=2479")?;
        keyspaces::check_name(name)?;
        let first =
            port.parse().ok().filter(|port| *port > 0).ok_or("the port must be a number from 1 to 65535")?;
        Ok(NamedPort { name: name.to_owned(), first })
    }

    /// The value of `--listen` for the node at `index`.
    pub(crate) fn argument(&self, index: usize) -> String {
        format!("{}=127.0.0.1:{}", self.name, self.on_node(index))
    }

    pub(crate) fn on_node(&self, index: usize) -> usize {
        usize::from(self.first) + index
    }

    /// Commands to try it with.
    pub(crate) fn try_lines(&self, althing: &str) -> Vec<String> {
        let NamedPort { name, first } = self;
        let put = format!("{althing} --endpoints 127.0.0.1:{first} put greeting hello");
        match services::find(name) {
            Some(built_in) => vec![(built_in.try_line)(*first)],
            None if [keyspaces::DEFAULT, keyspaces::SYSTEM].contains(&name.as_str()) => vec![put],
            None => vec![format!("{althing} keyspace create {name}"), put],
        }
    }
}

/// Returns the ports that are free, of those `given` and of the built-in services, and a line about each that is left out.
/// `taken` has the ports of the cluster itself, and gets the chosen ones.
pub fn choose(
    given: &[NamedPort],
    base_port: u16,
    nodes: u16,
    taken: &mut Vec<Reservation>,
) -> (Vec<NamedPort>, Vec<String>) {
    let mut wanted: Vec<(&str, i32)> = given.iter().map(|port| (&port.name[..], port.first.into())).collect();
    let others = BUILT_IN.iter().filter(|built_in| given.iter().all(|port| port.name != built_in.name));
    wanted
        .extend(others.map(|it| (it.name, i32::from(it.dev_port) + i32::from(base_port) - USUAL_BASE_PORT)));
    let (mut chosen, mut notes) = (Vec::new(), Vec::new());
    for (name, first) in wanted {
        match (first..first + i32::from(nodes))
            .map(|port| reserve(port, taken))
            .collect::<Result<Vec<_>, _>>()
        {
            Ok(ports) => {
                chosen.push(NamedPort { name: name.to_owned(), first: ports[0].port });
                taken.extend(ports);
            }
            Err(why) => {
                notes.push(format!("{why}: going on without {name} (--listen {name}=PORT chooses another)"))
            }
        }
    }
    (chosen, notes)
}

fn reserve(port: i32, taken: &[Reservation]) -> Result<Reservation, String> {
    let valid = u16::try_from(port).ok().filter(|port| *port > 0);
    let port = valid.ok_or_else(|| format!("port {port} is out of range"))?;
    let address = ("127.0.0.1", port);
    // DNS needs both.
    match UdpSocket::bind(address).and_then(|_| Reservation::new(port)) {
        Ok(_) if taken.iter().any(|other| other.port == port) => {
            Err(format!("port {port} is needed for something else"))
        }
        Ok(reservation) => Ok(reservation),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => Err(format!("port {port} is in use")),
        Err(error) => Err(format!("port {port} cannot be used ({error})")),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_in_use_is_named_and_left_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = NamedPort::parse(&format!("events={}", listener.local_addr().unwrap().port())).unwrap();
        let (chosen, notes) = choose(std::slice::from_ref(&port), u16::MAX, 1, &mut Vec::new());
        assert!(chosen.iter().all(|chosen| chosen.name != "events"));
        assert!(notes[0].starts_with(&format!("port {} is in use: going on without events", port.first)));
    }
}
