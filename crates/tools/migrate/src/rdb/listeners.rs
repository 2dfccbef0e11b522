//! Finds the clients that only listen at the source. A fence gives them no lasting error, so they would hear nothing, and never move.

use super::connection::Connection;
use super::fence;
use super::writers::{describe_client, field, may_write};
use crate::endpoint::Endpoint;

const CLIENTS_SHOWN: usize = 20;

/// Unblocks the clients of a fenced server. Returns warnings of the clients that may go on waiting.
pub(super) async fn end_waits(
    connection: &mut Connection,
    server: &Endpoint,
    is_fenced: bool,
) -> Vec<String> {
    let clients = match connection.text(&[b"CLIENT", b"LIST"]).await {
        Ok(clients) => clients,
        Err(error) => {
            return vec![format!(
                "cannot tell whether subscribers or blocked clients remain at {server}: {error}"
            )];
        }
    };
    let mut warnings = Vec::new();
    if is_fenced && let Err(error) = fence::unblock_clients(connection, &clients).await {
        warnings.push(format!("workers may go on waiting for jobs at {server}: {error}"));
    }
    warnings.extend(describe(&clients, is_fenced).map(|listeners| {
        format!("these clients listen at {server}, and hear nothing until you move them: {listeners}")
    }));
    warnings
}

/// Names the subscribers and the blocked clients in a `CLIENT LIST`, if it has any. Behind a fence, a client that waits to write gets an
/// error for each attempt, and is left out.
fn describe(clients: &str, is_fenced: bool) -> Option<String> {
    let listeners: Vec<_> = clients.lines().filter(|client| is_listener(client, is_fenced)).collect();
    let mut lines: Vec<_> =
        listeners.iter().take(CLIENTS_SHOWN).map(|client| describe_client(client)).collect();
    if listeners.len() > CLIENTS_SHOWN {
        lines.push(format!("and {} more, which CLIENT LIST shows", listeners.len() - CLIENTS_SHOWN));
    }
    (!lines.is_empty()).then(|| lines.join(", "))
}

pub(super) fn is_blocked(client: &str) -> bool {
    field(client, "flags=").is_some_and(|flags| flags.contains('b'))
}

fn is_listener(client: &str, is_fenced: bool) -> bool {
    let subscribes =
        ["sub=", "psub=", "ssub="].iter().any(|name| field(client, name).is_some_and(|count| count != "0"));
    // Sentinels find each other through a channel of the server.
    let is_sentinel =
        field(client, "name=").is_some_and(|name| name.starts_with("sentinel-") && name.ends_with("-pubsub"));
    let is_refused = is_fenced && field(client, "cmd=").is_some_and(may_write);
    subscribes && !is_sentinel || is_blocked(client) && !is_refused
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENTS: &str = "addr=a:1 laddr=s:1 name=web flags=N sub=0 psub=0 ssub=0 cmd=get\n\
        addr=b:1 laddr=s:1 name=chat flags=P sub=0 psub=2 ssub=0 cmd=psubscribe\n\
        addr=c:1 laddr=s:1 name=sentinel-0a1b2c3d-pubsub flags=P sub=1 psub=0 cmd=subscribe\n\
        addr=d:1 laddr=s:1 name= flags=b sub=0 psub=0 cmd=xread\n\
        addr=e:1 laddr=s:1 name= flags=b sub=0 psub=0 cmd=brpop\n";

    #[test]
    fn subscribers_and_blocked_readers_remain_behind_a_fence() {
        assert_eq!(describe(CLIENTS, true).unwrap(), "addr=b:1 name=chat cmd=psubscribe, addr=d:1 cmd=xread");
        assert_eq!(describe(CLIENTS.lines().next().unwrap(), true), None);
    }

    #[test]
    fn without_a_fence_workers_remain_too() {
        assert!(describe(CLIENTS, false).unwrap().ends_with("addr=e:1 cmd=brpop"));
    }

    #[test]
    fn a_crowd_is_counted() {
        let crowd = "addr=a:1 flags=P ssub=1\n".repeat(CLIENTS_SHOWN + 3);
        assert!(describe(&crowd, true).unwrap().ends_with("and 3 more, which CLIENT LIST shows"));
    }
}
