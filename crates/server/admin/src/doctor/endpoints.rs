//! Asks each endpoint who it is. A client takes whichever answers, so one that belongs to another cluster splits the data in silence.

use std::cmp::Reverse;
use std::time::Duration;

use client::{CallError, Client};
use futures_util::future::join_all;
use report::failure::Failure;
use types::ColdSort;

use super::facts::{Facts, Finding};

const ABOUT: &str = "endpoints";

/// A member that hangs has findings of its own, and must not delay them.
const TIMEOUT: Duration = Duration::from_secs(4);

const ADVICE: &str = "take the wrong endpoints out of every client's list; for a member that has founded \
     its own cluster, save what clients wrote to it, stop it, and use althing members replace";

/// One of `--endpoints`.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub address: String,
    pub identity: Result<Identity, CallError>,
}

/// The ids in the header of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: u64,
    pub member: u64,
}

/// A single endpoint has nothing to disagree with, and is not asked.
pub async fn identify(client: &Client) -> Vec<Endpoint> {
    let endpoints = client.each();
    if endpoints.len() < 2 {
        return Vec::new();
    }
    let ask = |(address, alone): (String, Client)| async move {
        let status = tokio::time::timeout(TIMEOUT, alone.try_status()).await;
        let status = status
            .unwrap_or_else(|_| Err(CallError::unreachable(format_args!("no answer within {TIMEOUT:?}"))));
        let identity = status.map(|status| Identity { cluster: status.cluster, member: status.member });
        Endpoint { address, identity }
    };
    let calls: Vec<_> = endpoints.into_iter().map(ask).collect();
    join_all(calls).await
}

/// Each cluster's id and endpoints. The cluster with the most endpoints comes first.
pub fn clusters(endpoints: &[Endpoint]) -> Vec<(u64, Vec<String>)> {
    let mut clusters: Vec<(u64, Vec<String>)> = Vec::new();
    for Endpoint { address, identity } in endpoints {
        let Ok(Identity { cluster, .. }) = identity else { continue };
        match clusters.iter_mut().find(|(known, _)| known == cluster) {
            Some((_, addresses)) => addresses.push(address.clone()),
            None => clusters.push((*cluster, vec![address.clone()])),
        }
    }
    clusters.cold_sort_by_key(|(_, addresses)| Reverse(addresses.len()));
    clusters
}

/// Fails if the endpoints belong to several clusters, since an answer could then be about the wrong one.
pub fn require_one_cluster(endpoints: &[Endpoint]) -> Result<(), Failure> {
    disagreement(endpoints).map_or(Ok(()), |what| Err(Failure::new(what).next("althing doctor")))
}

fn disagreement(endpoints: &[Endpoint]) -> Option<String> {
    let clusters = clusters(endpoints);
    let listed: Vec<_> =
        clusters.iter().map(|(id, addresses)| format!("{id:x} at {}", addresses.join(", "))).collect();
    (listed.len() > 1).then(|| {
        format!("the endpoints belong to {} different clusters: {}", listed.len(), listed.join("; "))
    })
}

pub fn findings(facts: &Facts) -> Vec<Finding> {
    if let Some(what) = disagreement(&facts.endpoints) {
        return vec![Finding::wrong(ABOUT, what, ADVICE).critical()];
    }
    let Ok(members) = &facts.members else { return Vec::new() };
    // An endpoint may have another name than its member's URL, so a silent one may be a member that is already reported.
    let is_any_member_silent = members.iter().any(|member| member.state.is_err());
    let judge = |Endpoint { address, identity }: &Endpoint| match identity {
        Ok(identity) if members.iter().all(|member| member.id != identity.member) => {
            let what =
                format!("{address} answers as {:x}, which is not in the list of members", identity.member);
            Some(Finding::wrong(
                ABOUT,
                what,
                "if it was removed, stop it, and take it out of every client's list",
            ))
        }
        Err(error) if !is_any_member_silent => {
            let what = format!("every member answers, but not this endpoint: {}", error.detail);
            Some(Finding::unknown(ABOUT, what, "compare --endpoints with althing members"))
        }
        Ok(_) | Err(_) => None,
    };
    let misdirected = facts.answering().filter_map(|(member, state)| {
        let CallError { detail, advice, .. } = state.misdirection.as_ref()?;
        let advice = advice.unwrap_or("check its --advertise-client-urls");
        Some(
            Finding::wrong(ABOUT, format_args!("{}: {detail}", member.name), advice)
                .concerning_member(member),
        )
    });
    facts.endpoints.iter().filter_map(judge).chain(misdirected).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::Verdict;
    use crate::doctor::facts::testing::{healthy, says, silence};

    #[test]
    fn an_endpoint_of_another_cluster_is_named_wherever_it_stands() {
        for ids in [[(9, 3), (7, 1), (7, 2)], [(7, 1), (7, 2), (9, 3)]] {
            let facts = with_endpoints(&ids);
            says(&facts, "the endpoints belong to 2 different clusters: 7 at n1:2379, n2:2379; 9 at n3:2379");
            assert!(require_one_cluster(&facts.endpoints).is_err());
        }
    }

    #[test]
    fn a_removed_member_that_still_answers_is_named() {
        says(&with_endpoints(&[(7, 1), (7, 4)]), "n4:2379 answers as 4, which is not in the list of members");
    }

    #[test]
    fn an_endpoint_that_restarts_is_not_another_cluster() {
        let mut facts = with_endpoints(&[(7, 1), (7, 2), (7, 3)]);
        assert_eq!(findings(&facts), []);
        facts.endpoints[2].identity = Err(CallError::unreachable("refused"));
        assert_eq!(Vec::from_iter(findings(&facts).iter().map(|it| it.verdict)), [Verdict::Unknown]);
        silence(&mut facts, 3, "refused");
        assert_eq!(findings(&facts), []);
        assert!(require_one_cluster(&facts.endpoints).is_ok());
    }

    fn with_endpoints(ids: &[(u64, u64)]) -> Facts {
        let endpoint = |&(cluster, member): &(u64, u64)| Endpoint {
            address: format!("n{member}:2379"),
            identity: Ok(Identity { cluster, member }),
        };
        Facts { endpoints: ids.iter().map(endpoint).collect(), ..healthy() }
    }
}
