//! Which member may begin the next script, after one has held the shard.
//!
//! Every replica applies the same entries, so each sees whose commands a hold has turned away, and in which order. A member begins no
//! script until those before it have come back. No message is needed, and no replicated state: if replicas disagree, a write is only
//! turned away once more.
//!
//! Scripts also pause for a replica that says that it runs them more slowly than they are committed.

use std::collections::VecDeque;
use std::time::Duration;

use types::{Time, planted};

use crate::planted::Bugs;

/// How long a member's turn lasts if it does not come back: it may be down, or its client may have left.
const TURN: Duration = Duration::from_millis(250);

/// The same for a member whose writes have run before its turn. It keeps its place in case it has a script too, but most have none.
const SPARE_TURN: Duration = Duration::from_millis(20);

/// A turn also ends after so many scripts out of turn. A member that has restarted does not know the line, and could otherwise keep the
/// shard so busy that the turn of a dead member never runs out, while those behind it wait.
const PASSED_OVER_MAX: u32 = 4;

/// No script begins for this long after a peer has said that it lags. That is less than its lag, so it does not run out of work.
const LAG_PAUSE: Duration = Duration::from_millis(150);

/// Then scripts run for this long, whatever peers say. So a very slow member cannot stop the others' clients.
const LAG_RESUME: Duration = Duration::from_millis(50);

/// Who has proposed a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Member {
    /// The one that this replica runs on.
    This,
    /// Another, by a number that stays the same while it runs.
    Other(u128),
}

/// What has become of an applied command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It has met no hold, or is exempt from holds.
    Ran,
    /// It has not run, because the shard is held. Its member will propose it again.
    TurnedAway,
    /// It has taken the hold.
    TookHold,
}

/// What a hold means for this member's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Any write may be proposed.
    Free,
    /// Another member has the turn after a hold, or is catching up. Only plain writes may be proposed.
    OthersTurn,
    /// Every write would be turned away.
    Taken {
        /// Differs from that of other holds.
        id: u64,
        /// The other members do not know that this one waits. One write must be turned away to tell them.
        needs_claim: bool,
    },
}

/// One replica's view of the holds of its shard.
#[derive(Debug, Default)]
pub struct Turns {
    /// Its id, and when waiting for it ceases to make sense.
    hold: Option<(u64, Time)>,
    holder: Option<Member>,
    /// The members that were turned away, each with the length of its turn.
    line: VecDeque<(Member, Duration)>,
    /// When the turn of the first of them began.
    turn_since: Time,
    /// The member that was first at the last script out of turn, and how often it has been passed over in a row.
    passed_over: Option<(Member, u32)>,
    /// When scripts began to pause for a peer that lags.
    paused_at: Option<Time>,
    bugs: Bugs,
}

impl Turns {
    /// Plants a bug.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::Planted) {
        self.bugs.planted = Some(bug);
    }

    /// Learns of a batch of applied commands, and of the `hold` that is in force after them: its id, and when waiting for it ceases to
    /// make sense. While it [is idle](Turns::is_idle), batches in which every command [ran](Effect::Ran) may be left out.
    pub fn handle_applied(
        &mut self,
        now: Time,
        commands: &mut dyn Iterator<Item = (Member, Effect)>,
        hold: Option<(u64, Time)>,
    ) {
        let was_held = self.hold.is_some();
        // What runs during a hold, such as a heartbeat, says nothing about its member's waiting writes.
        let mut is_held = was_held && hold.is_some();
        if was_held {
            self.turn_since = now;
        }
        for (member, effect) in commands {
            let place = self.line.iter().position(|(waiting, _)| *waiting == member);
            match (effect, place) {
                (Effect::TurnedAway, None) => self.line.push_back((member, TURN)),
                (Effect::TurnedAway, Some(place)) => self.line[place].1 = TURN,
                (Effect::TookHold, _) => {
                    self.pass_over_first(member);
                    self.line.retain(|(waiting, _)| *waiting != member);
                    (self.holder, is_held) = (Some(member), hold.is_some());
                    self.turn_since = now;
                }
                (Effect::Ran, Some(0)) if !is_held => {
                    self.line.pop_front();
                    self.passed_over = None;
                    self.turn_since = now;
                }
                (Effect::Ran, Some(place)) if !is_held => self.line[place].1 = SPARE_TURN,
                (Effect::Ran, _) => {}
            }
        }
        self.hold = hold;
        self.end_unused_turns(now);
    }

    /// A peer has [said](crate::WriteQueue::should_report_lag) that its clients wait for it to apply the log.
    pub fn handle_peer_lag(&mut self, now: Time) {
        self.end_pause(now);
        self.paused_at.get_or_insert(now);
    }

    /// What this member may propose now.
    pub fn poll(&mut self, now: Time) -> Hold {
        self.end_pause(now);
        self.end_unused_turns(now);
        let is_in_line = self.line.iter().any(|(member, _)| *member == Member::This);
        match (self.hold, self.line.front()) {
            // The holder's next script comes after all others anyway.
            (Some((id, until)), _) if now < until => {
                Hold::Taken { id, needs_claim: !is_in_line && self.holder != Some(Member::This) }
            }
            (None, Some((Member::Other(_), _))) => {
                planted!(ScriptsTakeNoTurns in self.bugs => return Hold::Free);
                Hold::OthersTurn
            }
            (None, _) if self.paused_at.is_some_and(|at| now < at + LAG_PAUSE) => Hold::OthersTurn,
            _ => Hold::Free,
        }
    }

    /// Whether the shard is not held, and no member waits for its turn or lags.
    pub fn is_idle(&self) -> bool {
        self.hold.is_none() && self.line.is_empty() && self.paused_at.is_none()
    }

    fn end_pause(&mut self, now: Time) {
        self.paused_at.take_if(|at| *at + LAG_PAUSE + LAG_RESUME <= now);
    }

    fn pass_over_first(&mut self, holder: Member) {
        let before = self.passed_over.take();
        let Some(&(first, _)) = self.line.front().filter(|(first, _)| *first != holder) else { return };
        let count = before.filter(|(member, _)| *member == first).map_or(1, |(_, count)| count + 1);
        if count < PASSED_OVER_MAX {
            self.passed_over = Some((first, count));
        } else {
            self.line.pop_front();
        }
    }

    fn end_unused_turns(&mut self, now: Time) {
        while self.hold.is_none()
            && let Some(&(_, turn)) = self.line.front()
            && self.turn_since + turn <= now
        {
            self.line.pop_front();
            self.turn_since = self.turn_since + turn;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Effect::{Ran, TookHold, TurnedAway};
    use super::Member::{Other, This};
    use super::*;

    const NOW: Time = Time(1_000_000_000);
    const HELD: Option<(u64, Time)> = Some((7, Time(5_000_000_000)));

    fn apply(turns: &mut Turns, commands: &[(Member, Effect)], hold: Option<(u64, Time)>) -> Hold {
        turns.handle_applied(NOW, &mut commands.iter().copied(), hold);
        turns.poll(NOW)
    }

    #[test]
    fn the_next_script_waits_for_each_member_that_was_turned_away() {
        let turns = &mut Turns::default();
        let held = apply(turns, &[(This, TookHold), (Other(2), TurnedAway), (Other(3), TurnedAway)], HELD);
        assert_eq!(held, Hold::Taken { id: 7, needs_claim: false });
        assert_eq!(apply(turns, &[(Other(2), Ran)], HELD), held, "a heartbeat is no return");
        assert_eq!(apply(turns, &[(This, Ran)], None), Hold::OthersTurn);
        assert_eq!(apply(turns, &[(Other(2), Ran)], None), Hold::OthersTurn);
        assert_eq!(apply(turns, &[(Other(3), Ran)], None), Hold::Free);
        assert!(turns.is_idle());
    }

    #[test]
    fn a_member_claims_its_turn_and_a_silent_one_loses_it() {
        let turns = &mut Turns::default();
        let held = apply(turns, &[(Other(2), TookHold), (Other(3), TurnedAway)], HELD);
        assert_eq!(held, Hold::Taken { id: 7, needs_claim: true });
        assert_eq!(apply(turns, &[(This, TurnedAway)], HELD), Hold::Taken { id: 7, needs_claim: false });
        assert_eq!(apply(turns, &[(Other(2), Ran)], None), Hold::OthersTurn);
        assert_eq!(turns.poll(NOW + TURN), Hold::Free);
    }

    #[test]
    fn scripts_out_of_turn_do_not_keep_a_dead_member_first() {
        let turns = &mut Turns::default();
        apply(turns, &[(Other(2), TookHold), (Other(3), TurnedAway), (This, TurnedAway)], HELD);
        for _ in 0..PASSED_OVER_MAX {
            assert_eq!(apply(turns, &[(Other(2), Ran)], None), Hold::OthersTurn);
            apply(turns, &[(Other(2), TookHold)], HELD);
        }
        assert_eq!(apply(turns, &[(Other(2), Ran)], None), Hold::Free);
    }

    #[test]
    fn scripts_pause_for_a_peer_that_lags_but_never_all_the_time() {
        let turns = &mut Turns::default();
        let is_free = |ms| {
            let now = NOW + Duration::from_millis(ms);
            turns.handle_peer_lag(now);
            turns.poll(now) == Hold::Free
        };
        assert_eq!((0..1_000).map(is_free).filter(|is_free| *is_free).count(), 250);
        assert_eq!(turns.poll(NOW + Duration::from_secs(1)), Hold::Free);
        assert!(turns.is_idle());
    }

    #[test]
    fn writes_go_to_the_log_again_once_a_hold_is_overdue() {
        let turns = &mut Turns::default();
        apply(turns, &[(Other(2), TookHold), (Other(3), TurnedAway)], HELD);
        assert_eq!(turns.poll(Time(5_000_000_000)), Hold::Free);
    }
}
