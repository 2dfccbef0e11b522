//! The wrong branch of the planted bug `CutWithoutHold`.

use std::time::Duration;

use super::{HOLD_MIN, Point, Round};
use crate::cluster::Cluster;

/// Takes each log's end when its leader is asked, and holds no write meanwhile.
pub(super) async fn attempt(
    cluster: &Cluster,
    round: &Round,
    capture: Option<u64>,
) -> Option<(i64, Vec<Point>)> {
    let mut looks = Vec::new();
    for member in round.waves().concat() {
        let probe = round.probe(member, Duration::from_micros(1), capture);
        looks.extend(cluster.ask(member, probe, cluster.commit_timeout()).await);
        tokio::time::sleep(HOLD_MIN / 4).await;
    }
    let time_ms = node::cluster_time::since_epoch().as_millis() as i64;
    let mut points = Vec::new();
    for leader in round.leaders.values() {
        let look = looks.iter().find(|look| (look.group, look.replica) == (leader.group, leader.replica))?;
        points.push(Point { group: leader.group, slot: look.end.last, leader: leader.member });
    }
    Some((time_ms, points))
}
