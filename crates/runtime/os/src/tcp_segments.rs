//! The kernel's counts of TCP segments.

/// What all connections of this network namespace have sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpSegments {
    /// Segments that were sent for the first time.
    pub sent: u64,
    /// Segments that were sent again. Attempts to connect are left out: they show a host that is down, and not a lossy link.
    pub retransmitted: u64,
    /// The attempts to connect that were sent again.
    pub repeated_connects: u64,
}

impl TcpSegments {
    /// Parses `/proc/net/snmp`. It asks for the much longer `/proc/net/netstat` only if anything was sent again since `before`.
    pub fn parse(
        snmp: &str,
        netstat: impl FnOnce() -> String,
        before: Option<TcpSegments>,
    ) -> Option<TcpSegments> {
        let repeated = counter(snmp, "Tcp:", "RetransSegs")?;
        let repeated_connects = match before {
            Some(before) if before.retransmitted + before.repeated_connects == repeated => {
                before.repeated_connects
            }
            _ => counter(&netstat(), "TcpExt:", "TCPSynRetrans").unwrap_or(0),
        };
        Some(TcpSegments {
            sent: counter(snmp, "Tcp:", "OutSegs")?,
            retransmitted: repeated.saturating_sub(repeated_connects),
            repeated_connects,
        })
    }
}

/// A table is a line of names and a line of values.
fn counter(text: &str, table: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.strip_prefix(table));
    let column = lines.next()?.split_ascii_whitespace().position(|found| found == name)?;
    lines.next()?.split_ascii_whitespace().nth(column)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_attempts_to_connect_are_not_counted() {
        let snmp = "Ip: OutSegs\nIp: 1\nTcp: MaxConn OutSegs RetransSegs\nTcp: -1 900 40\n";
        let netstat = || "TcpExt: TW TCPSynRetrans\nTcpExt: 5 30\n".to_owned();
        let counts = TcpSegments { sent: 900, retransmitted: 10, repeated_connects: 30 };
        assert_eq!(TcpSegments::parse(snmp, netstat, None), Some(counts));
        assert_eq!(TcpSegments::parse("", netstat, None), None);

        let fewer_connects = TcpSegments { repeated_connects: 29, ..counts };
        assert_eq!(TcpSegments::parse(snmp, netstat, Some(fewer_connects)), Some(counts));
        let fewer_sent = TcpSegments { sent: 1, ..counts };
        assert_eq!(
            TcpSegments::parse(snmp, || panic!("nothing was repeated"), Some(fewer_sent)),
            Some(counts)
        );
    }
}
