//! The kernel's counts of TCP segments.

/// What all connections of this network namespace have sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpSegments {
    /// Segments that were sent for the first time.
    pub sent: u64,
    /// Segments that were sent again. Attempts to connect are left out: they show a host that is down, and not a lossy link.
    pub retransmitted: u64,
}

impl TcpSegments {
    /// Parses `/proc/net/snmp` and `/proc/net/netstat`.
    pub fn parse(snmp: &str, netstat: &str) -> Option<TcpSegments> {
        let connects = counter(netstat, "TcpExt:", "TCPSynRetrans").unwrap_or(0);
        Some(TcpSegments {
            sent: counter(snmp, "Tcp:", "OutSegs")?,
            retransmitted: counter(snmp, "Tcp:", "RetransSegs")?.saturating_sub(connects),
        })
    }
}

/// A table is a line of names and a line of values.
fn counter(text: &str, table: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.strip_prefix(table));
    let column = lines.next()?.split_whitespace().position(|found| found == name)?;
    lines.next()?.split_whitespace().nth(column)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_attempts_to_connect_are_not_counted() {
        let snmp = "Ip: OutSegs\nIp: 1\nTcp: MaxConn OutSegs RetransSegs\nTcp: -1 900 40\n";
        let netstat = "TcpExt: TW TCPSynRetrans\nTcpExt: 5 30\n";
        assert_eq!(TcpSegments::parse(snmp, netstat), Some(TcpSegments { sent: 900, retransmitted: 10 }));
        assert_eq!(TcpSegments::parse("", netstat), None);
    }
}
