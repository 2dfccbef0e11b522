//! Starts and stops the members of a test.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_store::{Cluster, Config, Node, Storage};
use keyspaces::{EtcdModel, Keyspaces, Runner, Settings};

pub const WAIT_MAX: Duration = Duration::from_secs(60);

pub async fn until(holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + WAIT_MAX;
    while !holds().await {
        assert!(Instant::now() < deadline, "the condition never held");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub struct Members {
    pub running: Vec<Option<(Runner, Node)>>,
    cluster: Cluster,
    directory: tempfile::TempDir,
    adjust: fn(&mut Config),
}

impl Members {
    pub async fn start(count: usize) -> Members {
        Members::plan(count).started().await
    }

    /// Members whose configuration `adjust` changes.
    pub async fn start_with(count: usize, adjust: fn(&mut Config)) -> Members {
        Members { adjust, ..Members::plan(count) }.started().await
    }

    /// Members whose first one was restarted before the others started.
    pub async fn after_early_restart(count: usize) -> Members {
        let members = Members::plan(count);
        drop(Node::start(&members.config(0)).unwrap());
        members.started().await
    }

    /// Members whose data directories look like those of an earlier release.
    pub async fn existing(count: usize) -> Members {
        let members = Members::plan(count);
        for index in 0..count {
            drop(Node::start(&members.config(index)).unwrap());
            std::fs::remove_file(members.data_dir(index).join("member/founded")).unwrap();
        }
        members.started().await
    }

    fn plan(count: usize) -> Members {
        let member = |index| (format!("n{index}"), vec![format!("http://{}", sim_test::free_address())]);
        Members {
            running: (0..count).map(|_| None).collect(),
            cluster: Cluster::new((0..count).map(member).collect(), "test").unwrap(),
            directory: tempfile::tempdir().unwrap(),
            adjust: |_| {},
        }
    }

    async fn started(mut self) -> Members {
        (0..self.running.len()).for_each(|index| self.spawn(index));
        for (_, node) in self.running.iter().flatten() {
            assert!(node.handle().wait_ready().await);
        }
        self
    }

    fn config(&self, index: usize) -> Config {
        let storage = Storage::Directory(self.data_dir(index));
        let mut config = Config::new(format!("n{index}"), self.cluster.clone(), storage);
        (self.adjust)(&mut config);
        config
    }

    /// Restarts the only member with another peer URL, and returns that.
    pub async fn move_sole_member(&mut self) -> String {
        self.stop(0).await;
        let url = format!("http://{}", sim_test::free_address());
        self.cluster = Cluster::new(vec![("n0".to_owned(), vec![url.clone()])], "test").unwrap();
        self.spawn(0);
        url
    }

    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.directory.path().join(format!("n{index}"))
    }

    pub fn spawn(&mut self, index: usize) {
        let config = self.config(index);
        let node = Node::start(&config).unwrap();
        let settings = Settings { models: vec![Arc::new(EtcdModel::default())], ..Settings::default() };
        self.running[index] = Some((Runner::start(node.handle(), config, settings), node));
    }

    pub async fn stop(&mut self, index: usize) {
        let (runner, node) = self.running[index].take().unwrap();
        runner.hand_over().await;
        runner.stop().await;
        node.stop().await;
    }

    pub fn at(&self, index: usize) -> Keyspaces {
        self.running[index].as_ref().unwrap().0.keyspaces()
    }
}
