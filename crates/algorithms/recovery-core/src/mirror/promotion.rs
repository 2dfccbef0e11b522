//! `mirror promote`, with or without force, and the changes that lead from there to a writable cluster.

use super::role::{Change, Phase, Role};

/// An operator's request.
#[derive(Clone, Copy, Debug)]
pub struct Promote {
    /// Go on without the other cluster.
    pub is_forced: bool,
    /// Apply no cut after this time.
    pub until_ms: Option<i64>,
}

/// How far a mirror has come, by its source's clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct Received {
    /// The last cut that the relay log holds whole.
    pub received_ms: Option<i64>,
    /// The last cut that is applied.
    pub complete_ms: Option<i64>,
}

/// What a request for a promotion leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// Store this.
    Begin(Change),
    /// An earlier request does what this one asks for.
    UnderWay,
    /// Ask the other cluster for its role, and call [`Role::promote_after_asking`].
    AskPeer,
}

/// Why a cluster is not promoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromoteRefusal {
    /// A switchover loses nothing, so it cannot stop at a time.
    #[error("a time needs --force, since later writes are lost")]
    TimeWithoutForce,
    /// There is nothing to promote.
    #[error("this cluster is the primary")]
    IsPrimary,
    /// The mirror has no consistent state.
    #[error("the first copy is not complete")]
    Incomplete,
    /// The requested time has passed here.
    #[error("the mirror has already applied later writes")]
    AlreadyApplied {
        /// The time up to which it has.
        complete_ms: i64,
    },
    /// The promotion that is under way cannot be limited afterwards.
    #[error("a promotion that applies later writes is under way")]
    LaterUnderWay,
    /// A source has no relay log that it could stop in.
    #[error("this cluster was the source, so it cannot go back to an earlier time")]
    SourceHasNoPast,
    /// An archive cannot be frozen.
    #[error("this mirror follows an archive, and cannot stop its source: use --force")]
    FollowsArchive,
    /// The mirror can no longer catch up.
    #[error("the source may have lost writes that this mirror has: use --force")]
    Diverged,
    /// The source has not answered.
    #[error("a switchover needs the source; if it is lost, use --force")]
    SourceSilent,
    /// Only the mirror can say that this cluster may write again.
    #[error("this cluster has stopped writing for its mirror; if that is lost, use --force")]
    Stopped,
    /// Force is for a cluster that is lost.
    #[error("the other cluster still answers, and may take writes")]
    PeerAnswers,
}

impl Role {
    /// Decides on an operator's request.
    ///
    /// # Errors
    /// The promotion could not do what was asked.
    pub fn promote(&self, request: Promote, received: Received) -> Result<Promotion, PromoteRefusal> {
        let Promote { is_forced, until_ms } = request;
        match self.phase {
            _ if until_ms.is_some() && !is_forced => Err(PromoteRefusal::TimeWithoutForce),
            Phase::Primary => Err(PromoteRefusal::IsPrimary),
            Phase::Forcing | Phase::Opening if !self.stops_by(until_ms) => Err(PromoteRefusal::LaterUnderWay),
            Phase::Forcing | Phase::Opening => Ok(Promotion::UnderWay),
            Phase::Switching if !is_forced => Ok(Promotion::UnderWay),
            Phase::Mirror | Phase::Switching if received.received_ms.is_none() => {
                Err(PromoteRefusal::Incomplete)
            }
            Phase::Mirror | Phase::Switching if is_forced => self.begin_forcing(until_ms, received),
            Phase::Mirror if !self.has_live_peer() => Err(PromoteRefusal::FollowsArchive),
            Phase::Mirror if self.is_diverged => Err(PromoteRefusal::Diverged),
            Phase::Frozen | Phase::Superseded if !is_forced => Err(PromoteRefusal::Stopped),
            Phase::Frozen | Phase::Superseded if until_ms.is_some() => Err(PromoteRefusal::SourceHasNoPast),
            Phase::Mirror | Phase::Switching | Phase::Frozen | Phase::Superseded => Ok(Promotion::AskPeer),
        }
    }

    /// Goes on after [`Promotion::AskPeer`]. `peer` is `None` if the other cluster has not answered, and `timeline` is new.
    ///
    /// # Errors
    /// A mirror needs its source to answer, and a stopped source needs its successor not to.
    pub fn promote_after_asking(&self, peer: Option<&Role>, timeline: u64) -> Result<Change, PromoteRefusal> {
        if self.phase == Phase::Mirror {
            peer.ok_or(PromoteRefusal::SourceSilent)?;
            let switchover = self.generation + 1;
            let next = Role { phase: Phase::Switching, switchover, abort_reason: None, ..self.clone() };
            return Ok(self.change_to(next));
        }
        let can_still_decide = |peer: &Role| peer.cluster == self.successor && peer.timeline == self.timeline;
        if peer.is_some_and(|peer| can_still_decide(peer) || peer.succeeds(self.timeline)) {
            return Err(PromoteRefusal::PeerAnswers);
        }
        let forced_at_ms = Some(self.forced_at_ms.unwrap_or(self.frozen_ms));
        Ok(self.change_to(Role { forced_at_ms, ..self.opening(timeline) }))
    }

    /// Ends the phase `Forcing` at the cut that was sealed, or gives up if there is none. `timeline` is new.
    pub fn finish_forcing(&self, cut_ms: Option<i64>, timeline: u64) -> Change {
        match cut_ms {
            Some(_) => self.change_to(Role { forced_at_ms: cut_ms, ..self.opening(timeline) }),
            None => self.give_up("its first copy is not complete".to_owned()),
        }
    }

    /// Ends a promotion that has not been decided. A frozen source learns of it by asking.
    pub fn give_up(&self, reason: String) -> Change {
        let abort_reason = Some(reason);
        self.change_to(Role {
            phase: Phase::Mirror,
            switchover: 0,
            until_ms: None,
            abort_reason,
            ..self.clone()
        })
    }

    /// Ends the phase `Opening`, once every group takes writes.
    pub fn finish_opening(&self, is_peer_fenced: bool) -> Change {
        self.change_to(Role { phase: Phase::Primary, is_peer_fenced, relay: 0, ..self.clone() })
    }

    /// Whether it was promoted by force, and its old source has not confirmed that it has stopped.
    pub fn has_unfenced_peer(&self) -> bool {
        self.forced_at_ms.is_some() && self.phase != Phase::Superseded && !self.is_peer_fenced
    }

    /// Whether the old source takes no writes, given its role after it was told of this cluster. If not, both have been promoted.
    pub fn has_fenced(&self, peer: &Role) -> bool {
        !peer.succeeds(self.peer_timeline)
    }

    /// Records that the old source takes no writes.
    pub fn mark_peer_fenced(&self) -> Change {
        self.change_to(Role { is_peer_fenced: true, ..self.clone() })
    }

    /// The role of a cluster that has decided to begin `timeline`.
    pub(super) fn opening(&self, timeline: u64) -> Role {
        // A superseded cluster takes the place of its successor, so it must fence that timeline.
        let peer_timeline = if self.phase == Phase::Superseded { self.peer_timeline } else { self.timeline };
        let peer = self.peer.clone();
        Role { timeline, peer_timeline, peer, relay: self.relay, ..self.reset_to(Phase::Opening) }
    }

    fn begin_forcing(&self, until_ms: Option<i64>, received: Received) -> Result<Promotion, PromoteRefusal> {
        if let (Some(until_ms), Some(complete_ms)) = (until_ms, received.complete_ms)
            && until_ms < complete_ms
        {
            return Err(PromoteRefusal::AlreadyApplied { complete_ms });
        }
        let next =
            Role { phase: Phase::Forcing, until_ms, switchover: 0, abort_reason: None, ..self.clone() };
        Ok(Promotion::Begin(self.change_to(next)))
    }

    /// Whether the promotion that is under way applies nothing after `until_ms`.
    fn stops_by(&self, until_ms: Option<i64>) -> bool {
        let last_ms = if self.phase == Phase::Forcing { self.until_ms } else { self.forced_at_ms };
        until_ms.is_none_or(|until_ms| last_ms.is_some_and(|last_ms| last_ms <= until_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::super::role::tests::{NEXT_TIMELINE, TIMELINE, WEST, east, promoted_west, west};
    use super::*;

    const PLAIN: Promote = Promote { is_forced: false, until_ms: None };
    const FORCE: Promote = Promote { is_forced: true, until_ms: None };
    const RECEIVED: Received = Received { received_ms: Some(200), complete_ms: Some(100) };

    #[test]
    fn a_promotion_does_what_was_asked_or_is_refused() {
        use PromoteRefusal::*;
        let until = |time_ms| Promote { is_forced: true, until_ms: Some(time_ms) };
        let mirror = west(Phase::Mirror);
        let of_archive = Role { peer: vec!["/archive".to_owned()], ..mirror.clone() };
        let forcing = |until_ms| Role { until_ms, ..west(Phase::Forcing) };
        let begin = |until_ms| Ok(Promotion::Begin(mirror.change_to(forcing(until_ms))));
        let opening = Role { forced_at_ms: Some(150), ..promoted_west(Phase::Opening) };
        let cases = [
            (mirror.clone(), PLAIN, Ok(Promotion::AskPeer)),
            (mirror.clone(), FORCE, begin(None)),
            (mirror.clone(), until(100), begin(Some(100))),
            (mirror.clone(), until(99), Err(AlreadyApplied { complete_ms: 100 })),
            (mirror.clone(), Promote { until_ms: Some(150), ..PLAIN }, Err(TimeWithoutForce)),
            (mirror.diverge().role().clone(), PLAIN, Err(Diverged)),
            (of_archive, PLAIN, Err(FollowsArchive)),
            (west(Phase::Switching), PLAIN, Ok(Promotion::UnderWay)),
            (west(Phase::Switching), FORCE, begin(None)),
            (forcing(None), FORCE, Ok(Promotion::UnderWay)),
            (forcing(None), until(150), Err(LaterUnderWay)),
            (forcing(Some(150)), until(150), Ok(Promotion::UnderWay)),
            (opening.clone(), until(149), Err(LaterUnderWay)),
            (opening, until(150), Ok(Promotion::UnderWay)),
            (east(Phase::Primary), FORCE, Err(IsPrimary)),
            (east(Phase::Frozen), PLAIN, Err(Stopped)),
            (east(Phase::Frozen), FORCE, Ok(Promotion::AskPeer)),
            (east(Phase::Superseded), until(150), Err(SourceHasNoPast)),
        ];
        for (role, request, expected) in cases {
            assert_eq!(role.promote(request, RECEIVED), expected, "{request:?} at {role:?}");
        }
        assert_eq!(mirror.promote(FORCE, Received::default()), Err(Incomplete));
    }

    #[test]
    fn a_switchover_needs_an_answer_and_force_at_a_source_needs_none() {
        let frozen = Role { successor: WEST, ..east(Phase::Frozen) };
        let rebuilt = Role { cluster: 1, timeline: 2, ..east(Phase::Primary) };
        let moved_on = Role { timeline: 99, ..west(Phase::Mirror) };
        let cases = [
            (west(Phase::Mirror), Some(east(Phase::Primary)), Ok(Phase::Switching)),
            (west(Phase::Mirror), None, Err(PromoteRefusal::SourceSilent)),
            (frozen.clone(), None, Ok(Phase::Opening)),
            (frozen.clone(), Some(rebuilt), Ok(Phase::Opening)),
            (frozen.clone(), Some(moved_on), Ok(Phase::Opening)),
            (frozen, Some(west(Phase::Switching)), Err(PromoteRefusal::PeerAnswers)),
            (east(Phase::Superseded), Some(promoted_west(Phase::Primary)), Err(PromoteRefusal::PeerAnswers)),
        ];
        for (role, peer, expected) in cases {
            let found = role.promote_after_asking(peer.as_ref(), 77).map(|next| next.role().phase);
            assert_eq!(found, expected, "{role:?} hears {peer:?}");
        }
    }

    #[test]
    fn a_forced_promotion_names_its_cut_and_fences_its_source() {
        assert_eq!(west(Phase::Forcing).finish_forcing(None, NEXT_TIMELINE).role().phase, Phase::Mirror);

        let opening = west(Phase::Forcing).finish_forcing(Some(150), NEXT_TIMELINE);
        let primary = opening.role().finish_opening(false).role().clone();
        assert_eq!(primary.forced_at_ms, Some(150));
        assert!(primary.succeeds(TIMELINE) && primary.has_unfenced_peer());
        assert!(primary.has_fenced(&east(Phase::Superseded)));
        assert!(!primary.has_fenced(&Role { timeline: 99, peer_timeline: TIMELINE, ..east(Phase::Primary) }));
        assert!(!primary.mark_peer_fenced().role().has_unfenced_peer());
    }
}
