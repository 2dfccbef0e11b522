//! One step of one group, as the member that hosts the group takes it.

use std::time::Duration;

use keyspaces::GroupId;
use state_machine::mirror::{Action, MirrorCommand, Mirroring, Mode, StepNumber};
use types::{Reader, Slot, Wire, WireError};

use crate::{Mirror, transit_time};

#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) group: GroupId,
    pub(crate) number: StepNumber,
    pub(crate) action: Action,
}

types::wire_fields! { Step { group, number, action } }

/// Why a group has not taken a step. Each has the reason that its host gave.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StepError {
    /// Another host, or a later attempt, may succeed.
    #[error("{FAILED}{0}")]
    Failed(String),
    #[error("{NO_ROOM}{0}")]
    NoRoom(String),
    /// The group has executed the step, and it had no effect.
    #[error("{DECLINED}{0}")]
    Declined(String),
}

/// A host's answer. It is a string, which is empty for success, so the variants' prefixes are part of the format.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StepAnswer(pub(crate) Result<(), StepError>);

const FAILED: &str = "cannot take a step: ";
const NO_ROOM: &str = "has no room for the source's data: ";
const DECLINED: &str = "cannot apply what the source has sent: ";

impl Mirror {
    pub(crate) fn step_timeout(&self, action: &Action) -> Duration {
        let bytes = match action {
            Action::Load(chunk) => chunk.len(),
            Action::Entries(_, entries) => entries.iter().map(|entry| entry.len()).sum(),
            _ => 0,
        };
        self.timeout() + transit_time(bytes)
    }

    /// Returns once this member's replica has taken the step, or a later one.
    pub(crate) async fn step_here(&self, Step { group, number, action }: Step) -> Result<(), StepError> {
        let absent = || StepError::Failed("its replica does not run".to_owned());
        let group = self.keyspaces().group(group).ok_or_else(absent)?;
        let state = || group.node.mirroring().borrow().clone().unwrap_or_default();
        if state().step >= number {
            return Ok(());
        }
        // Entries are never refused, since they may be what frees the space.
        if matches!(action, Action::Load(_)) {
            let room =
                budget::disk::admit_write().and_then(|()| budget::memory::admit_write(&group.keyspace));
            room.map_err(|shortage| StepError::NoRoom(shortage.cause))?;
        }
        let command = MirrorCommand::Step(number, action.clone());
        let version = self.keyspaces().default_store().version();
        let proposed = group.node.propose_mirror(&command, version, self.step_timeout(&action)).await;
        proposed.map_err(|error| StepError::Failed(error.to_string()))?;
        let after = state();
        if after.step >= number {
            return Ok(());
        }
        Err(StepError::Declined(format!(
            "{}. If the source is newer, upgrade this cluster. If not, report this, and run `althing mirror start` to copy again",
            why_declined(&action, &after)
        )))
    }
}

/// `after` is what the group stores once it has executed the step.
fn why_declined(action: &Action, after: &Mirroring) -> String {
    match (action, after.mode, after.followed_slot().map(Slot::next)) {
        (Action::Load(_), Mode::Copying(index), _) => {
            format!("it cannot read chunk {index} of the checkpoint")
        }
        (Action::Entries(first, _), _, Some(next)) if *first > next => {
            format!("it needs slot {} next, and got slot {}", next.0, first.0)
        }
        (Action::Entries(..), _, Some(next)) => format!("it cannot execute the entry in slot {}", next.0),
        (_, mode, _) => format!("the step does not fit its mode, which is {mode:?}"),
    }
}

impl Wire for StepAnswer {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.as_ref().err().map(StepError::to_string).unwrap_or_default().encode(out);
    }

    fn decode(input: &mut Reader) -> Result<StepAnswer, WireError> {
        let text = String::decode(input)?;
        let after = |prefix| text.strip_prefix(prefix).map(str::to_owned);
        let error = after(FAILED)
            .map(StepError::Failed)
            .or_else(|| after(NO_ROOM).map(StepError::NoRoom))
            .or_else(|| after(DECLINED).map(StepError::Declined));
        match error {
            Some(error) => Ok(StepAnswer(Err(error))),
            None if text.is_empty() => Ok(StepAnswer(Ok(()))),
            None => Err(WireError::Range { what: "answer to a step" }),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use state_machine::Header;

    use super::*;

    #[test]
    fn a_declined_step_is_explained() {
        let source = Some(Header { applied: Slot(7), ..Header::default() });
        let why = |action, mode| {
            why_declined(&action, &Mirroring { mode, source: source.clone(), ..Mirroring::default() })
        };
        let entries = |first| Action::Entries(Slot(first), Vec::new());
        assert_eq!(
            why(Action::Load(Bytes::new()), Mode::Copying(2)),
            "it cannot read chunk 2 of the checkpoint"
        );
        assert_eq!(why(entries(9), Mode::Following), "it needs slot 8 next, and got slot 9");
        assert_eq!(why(entries(5), Mode::Following), "it cannot execute the entry in slot 8");
        assert_eq!(why(entries(8), Mode::Frozen), "the step does not fit its mode, which is Frozen");
    }

    #[test]
    fn an_answer_has_the_form_of_release_0_4_0() {
        let cases = [
            ("", Ok(())),
            ("has no room for the source's data: x", Err(StepError::NoRoom("x".to_owned()))),
            ("cannot apply what the source has sent: x", Err(StepError::Declined("x".to_owned()))),
            ("cannot take a step: x", Err(StepError::Failed("x".to_owned()))),
        ];
        for (text, outcome) in cases {
            let answer = StepAnswer(outcome);
            assert_eq!(answer.to_bytes(), text.to_owned().to_bytes());
            assert_eq!(StepAnswer::from_bytes(answer.to_bytes()), Ok(answer));
        }
    }
}
