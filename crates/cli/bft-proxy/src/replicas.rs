//! The replicas: a connection to each, and who is asked first.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use consensus::FaultModel;
use etcd_proto::Channel;
use tonic::transport::Endpoint;

/// Why the proxy cannot do its work.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// An endpoint is none.
    #[error("invalid endpoint {endpoint:?}: use HOST:PORT")]
    Endpoint {
        /// As given.
        endpoint: String,
    },
    /// So few replicas cannot outvote a Byzantine one.
    #[error(
        "{count} endpoints cannot tolerate a Byzantine member: list all members, at least 4, as \
         --endpoints HOST:PORT,HOST:PORT,…"
    )]
    TooFew {
        /// How many there are.
        count: usize,
    },
    /// Clients cannot be served.
    #[error("cannot serve clients: {0}")]
    Serve(String),
}

/// All members of a Byzantine cluster.
#[derive(Clone)]
pub struct Replicas {
    channels: Arc<[Channel]>,
    /// The replica that is asked to order requests.
    first: Arc<AtomicUsize>,
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl Replicas {
    /// The members at these endpoints, `HOST:PORT` each: all of them, because `f` follows from their number.
    /// Connects on first use.
    ///
    /// # Errors
    /// [`ProxyError`] if they are too few, or one of them is no endpoint.
    pub fn new(endpoints: &[String]) -> Result<Replicas, ProxyError> {
        if endpoints.len() < 4 {
            return Err(ProxyError::TooFew { count: endpoints.len() });
        }
        let channel = |endpoint: &String| {
            let parsed = Endpoint::from_shared(format!("http://{endpoint}"));
            let refused = |_| ProxyError::Endpoint { endpoint: endpoint.clone() };
            Ok(parsed
                .map_err(refused)?
                .connect_timeout(CONNECT_TIMEOUT)
                .tcp_nodelay(true)
                .connect_lazy()
                .into())
        };
        let channels = endpoints.iter().map(channel).collect::<Result<_, ProxyError>>()?;
        Ok(Replicas { channels, first: Arc::default() })
    }

    /// `f + 1`: so many have to say the same.
    pub(crate) fn needed(&self) -> usize {
        FaultModel::Byzantine.byzantine_max(self.channels.len() as u64) as usize + 1
    }

    /// A connection to each.
    pub(crate) fn all(&self) -> &[Channel] {
        &self.channels
    }

    /// The replica that is asked to order requests.
    pub(crate) fn first(&self) -> usize {
        self.first.load(Ordering::Relaxed) % self.channels.len()
    }

    /// `index` did not answer, or the others did not confirm its reply: the next one is asked first from now on.
    pub(crate) fn distrust(&self, index: usize) {
        let next = (index + 1) % self.channels.len();
        if self.first.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            tracing::warn!(
                "the other replicas do not confirm the response of replica {}; asking replica {} first",
                index + 1,
                next + 1
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn how_many_must_agree_follows_from_how_many_there_are() {
        let of = |count: usize| Replicas::new(&vec!["h:1".to_owned(); count]);
        assert!(matches!(of(3), Err(ProxyError::TooFew { count: 3 })));
        assert_eq!((of(4).unwrap().needed(), of(7).unwrap().needed()), (2, 3));
        let refused = Replicas::new(&["a b".to_owned(), "c:1".into(), "d:1".into(), "e:1".into()]);
        assert!(matches!(refused, Err(ProxyError::Endpoint { .. })));
    }

    #[tokio::test]
    async fn a_distrusted_replica_is_not_asked_first() {
        let replicas = Replicas::new(&vec!["h:1".to_owned(); 4]).unwrap();
        replicas.distrust(0);
        replicas.distrust(0);
        assert_eq!(replicas.first(), 1, "two calls that failed together count once");
    }
}
