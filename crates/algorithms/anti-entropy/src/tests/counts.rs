//! A count sends no key, and is that of a quorum read or none.

use bytes::Bytes;
use types::{NodeId, Rng, WallTime};

use super::cluster::{Cluster, add, bare_config, bytes, increment, remove, remove_field, set, set_field};
use crate::{Config, Planted, Request, Scope, Update, Value};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

#[test]
fn counting_a_large_set_sends_little_also_beside_a_stale_replica() {
    let mut cluster = Cluster::new(3, bare_config(3, 2, 2));
    assert_eq!(count(&mut cluster, A, Scope::MemberCount), Some(0));
    let members = (0..5_000).map(|number| Bytes::from(format!("user:{number}"))).collect();
    cluster.update(A, "k", Update::AddMembers { members }).unwrap();
    assert_eq!(count(&mut cluster, C, Scope::MemberCount), Some(5_000));
    assert_eq!(count(&mut cluster, C, Scope::FieldCount), None);

    cluster.cut(&[C]);
    cluster.update(A, "k", add(&["new", "user:7"])).unwrap();
    cluster.cut(&[]);
    cluster.sent_bytes = 0;
    assert_eq!(count(&mut cluster, C, Scope::MemberCount), Some(5_001));
    assert!(cluster.sent_bytes < 1_000, "{} bytes", cluster.sent_bytes);
}

#[test]
fn a_member_that_both_sides_of_a_partition_have_added_counts_once() {
    for split_bytes in [0, 1_000] {
        let mut cluster = Cluster::new(2, Config { split_bytes, ..bare_config(2, 1, 1) });
        cluster.cut(&[A]);
        for at in [A, B] {
            cluster.update(at, "k", add(&["both"])).unwrap();
            assert_eq!(count(&mut cluster, at, Scope::MemberCount), Some(1));
        }
        cluster.cut(&[]);
        cluster.run(5);
        assert_eq!(cluster.record(A, "k").unwrap().entries.len(), 2);
        assert_eq!(count(&mut cluster, A, Scope::MemberCount), Some(1));
    }
}

#[test]
fn there_is_no_count_without_a_quorum() {
    let mut cluster = Cluster::new(3, bare_config(3, 2, 2));
    cluster.cut_unnoticed(&[A]);
    assert_eq!(count(&mut cluster, A, Scope::MemberCount), None);
    cluster.cut(&[A]);
    assert_eq!(count(&mut cluster, A, Scope::MemberCount), None);
    assert_eq!(cluster.total(|status| status.pending_requests), 0);
}

#[test]
fn counts_agree_with_whole_reads_amid_stale_replicas_deadlines_and_other_types() {
    let answered: usize = (0..40)
        .map(|seed| compare(seed, None).unwrap_or_else(|step| panic!("seed {seed}, step {step}")))
        .sum();
    assert!(answered > 500, "{answered}");
    assert!((0..40).any(|seed| compare(seed, Some(Planted::CountsAtOneReplica)).is_err()));
}

/// Returns how many counts were answered, or the step with a wrong one.
fn compare(seed: u64, planted: Option<Planted>) -> Result<usize, u64> {
    let mut rng = Rng::new(seed);
    let mut cluster =
        Cluster::planted(3, Config { split_bytes: seed % 3 * 100, ..bare_config(3, 2, 2) }, planted);
    let mut answered = 0;
    for step in 0..80 {
        let is_set = (seed + step / 40).is_multiple_of(2);
        let name = rng.below(6).to_string();
        let update = match (rng.below(24), is_set) {
            (0, _) => Update::Delete { context: None },
            (1, _) if step % 4 == 0 => set("text"),
            (2, _) => Update::Expire { at: Some(WallTime(cluster.now.wall.0 + 1_500)) },
            (..=15, true) => add(&[&name]),
            (_, true) => remove(&name),
            (..=10, false) => increment(Some(&name), 1),
            (..=15, false) => set_field(&name, "5"),
            _ => remove_field(&name),
        };
        let away = rng.between(1, 3);
        cluster.cut(&[NodeId(away)][..rng.below(2) as usize]);
        // It is refused if the key has another type.
        cluster.update(NodeId(away % 3 + 1), "k", update).ok();
        cluster.cut(&[]);
        cluster.run(u64::from(rng.below(4) == 0));

        let scope = if is_set { Scope::MemberCount } else { Scope::FieldCount };
        let Some(found) = count(&mut cluster, NodeId(away), scope) else { continue };
        let wanted = match (cluster.value(NodeId(away), "k"), is_set) {
            (None, _) => Some(0),
            (Some(Value::Set(members)), true) => Some(members.len()),
            (Some(Value::Hash(fields)), false) => Some(fields.len()),
            _ => None,
        };
        if wanted != Some(found as usize) {
            return Err(step);
        }
        answered += 1;
    }
    Ok(answered)
}

fn count(cluster: &mut Cluster, at: NodeId, scope: Scope) -> Option<u64> {
    cluster.request(at, Request { scope, ..Request::read(bytes("k")) }).unwrap().count
}
