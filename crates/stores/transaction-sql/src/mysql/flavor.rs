//! Where MySQL and MariaDB differ.

/// The mode in which MariaDB replays a binary log. It needs no privilege.
pub const DETACH: &str = "pseudo_slave_mode";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    Mariadb,
    Mysql,
}

impl Flavor {
    /// Before these, MariaDB rolls a prepared branch back when its connection closes, and MySQL's XA is not crash-safe.
    pub fn version_min(self) -> (u16, u16, u16) {
        self.pick((10, 5, 2), (8, 0, 30))
    }

    /// The most digits after a DECIMAL's point.
    pub fn scale_max(self) -> usize {
        self.pick(38, 30)
    }

    /// The variable that ends an idle session with an open transaction.
    pub fn idle_timeout(self) -> &'static str {
        self.pick("idle_transaction_timeout", "wait_timeout")
    }

    pub fn share_lock(self) -> &'static str {
        self.pick("LOCK IN SHARE MODE NOWAIT", "FOR SHARE NOWAIT")
    }

    /// Prepares a branch and detaches it from its connection, so that another can finish it. MySQL does that by default.
    pub fn prepare_and_detach(self, name: &str) -> String {
        self.pick(format!("SET STATEMENT {DETACH} = 1 FOR XA PREPARE {name}"), format!("XA PREPARE {name}"))
    }

    fn pick<T>(self, mariadb: T, mysql: T) -> T {
        if self == Flavor::Mariadb { mariadb } else { mysql }
    }
}
