//! Puts a log entry's commands into a few words.

use bytes::Bytes;
use etcd_machine::{Command, Proposal, RequestOp};
use types::Wire;

/// Describes an encoded command of one state machine. `None` if the bytes are no command.
pub type Describe = fn(Bytes) -> Option<String>;

/// A trace has no more of one entry's commands than this.
const TEXT_CHARS_MAX: usize = 120;

/// Describes a command of the etcd machine, such as `put cart=milk`.
pub fn describe_kv(body: Bytes) -> Option<String> {
    Some(match Proposal::from_bytes(body).ok()?.command {
        Command::Put(put) => operation(&RequestOp::Put(put)),
        Command::DeleteRange(delete) => operation(&RequestOp::DeleteRange(delete)),
        Command::Txn(txn) => operation(&RequestOp::Txn(txn)),
        Command::Compact { revision } => format!("compact {revision}"),
        Command::LeaseGrant { id, .. } => format!("grant lease {id:x}"),
        Command::LeaseExpire { ids } => {
            format!("expire lease {}", ids.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(","))
        }
        _ => return None,
    })
}

fn operation(request: &RequestOp) -> String {
    let text = String::from_utf8_lossy;
    match request {
        RequestOp::Range(range) => format!("get {}", text(&range.key)),
        // The value of a leased key, such as a lock's, says less than its name.
        RequestOp::Put(put) if put.lease != 0 => format!("put {}", text(&put.key)),
        RequestOp::Put(put) => format!("put {}={}", text(&put.key), text(&put.value)),
        RequestOp::DeleteRange(delete) => format!("delete {}", text(&delete.key)),
        RequestOp::Txn(txn) => {
            let operations = txn.success.iter().map(operation).collect::<Vec<_>>().join(" and ");
            if txn.compare.is_empty() { operations } else { format!("{operations} if…") }
        }
    }
}

/// Describes the commands of one entry. Command 0 of a session only opens it, and is named only if it stands alone.
pub(crate) fn describe_all(commands: &[types::Command], describe: Describe) -> String {
    let texts: Vec<String> = commands
        .iter()
        .filter(|command| command.number > 0)
        .map(|command| describe(command.body.clone()).unwrap_or_else(|| "unknown command".to_owned()))
        .collect();
    if texts.is_empty() {
        "open session".to_owned()
    } else {
        texts.join("; ").chars().take(TEXT_CHARS_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use etcd_machine::PutRequest;
    use types::SessionId;

    use super::*;

    #[test]
    fn an_entry_is_described_by_its_commands() {
        let put =
            Command::Put(PutRequest { key: "cart".into(), value: "milk".into(), ..PutRequest::default() });
        let bodies = [Bytes::new(), put.to_bytes(), Bytes::from_static(b"\xff")];
        let command = |(number, body)| types::Command { session: SessionId(1), number, acked_below: 0, body };
        let commands: Vec<_> = (0..).zip(bodies).map(command).collect();
        assert_eq!(describe_all(&commands, describe_kv), "put cart=milk; unknown command");
        assert_eq!(describe_all(&commands[..1], describe_kv), "open session");
    }
}
