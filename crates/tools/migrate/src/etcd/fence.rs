//! Keeps an etcd from acknowledging puts after the cut-over.
//!
//! The *fence* is the alarm `NOSPACE`: every member then refuses puts and new leases, also after a restart. Reads and deletes go on.
//! The alarm `CORRUPT` would stop those too, but then nothing could compare both sides, and kubeadm's probes would restart etcd for ever.

use client::refused;
use etcd_proto::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use report::failure::Failure;
use report::output;
use restore::remote::{Remote, is_transient};
use tonic::Status;

const UNDO: &str = "etcdctl alarm disarm";

/// The fence of one source.
pub(super) struct Fence {
    remote: Remote,
    /// An alarm names a member, although it holds for all of them.
    member_id: u64,
    /// Whether this process may have raised the alarm. One that the source had before is not ours to lift.
    is_own: bool,
}

impl Fence {
    pub(super) fn new(remote: Remote, member_id: u64) -> Fence {
        Fence { remote, member_id, is_own: false }
    }

    /// Raises it if the source allows that. Returns the words for how the source is left.
    ///
    /// # Errors
    /// The source does not answer, so it may be fenced.
    pub(super) async fn raise(&mut self) -> Result<String, Failure> {
        match self.activate().await {
            Ok(true) => Ok(format!("the source now refuses puts (undo: {UNDO})")),
            Ok(false) => Ok("the source is not fenced, because it ignores alarms".to_owned()),
            Err(status) if is_transient(&status) => {
                Err(Failure::new(format_args!("cannot fence the source: {}", refused(&status).what())))
            }
            Err(status) => {
                self.is_own = false;
                Ok(format!(
                    "the source is not fenced, because it refuses an alarm: {}",
                    refused(&status).what()
                ))
            }
        }
    }

    /// Lets the source take writes again, after a cut-over that has failed.
    pub(super) async fn lift(&self) {
        if self.is_own
            && let Err(status) = self.send(AlarmAction::Deactivate).await
        {
            output::warning(format_args!(
                "the source may refuse puts until `{UNDO}`: {}",
                refused(&status).what()
            ));
        }
    }

    async fn activate(&mut self) -> Result<bool, Status> {
        self.is_own = !self.send(AlarmAction::Get).await?;
        self.send(AlarmAction::Activate).await
    }

    /// Returns whether the answer lists this fence's alarm.
    async fn send(&self, action: AlarmAction) -> Result<bool, Status> {
        let request = AlarmRequest {
            action: action.into(),
            member_id: self.member_id,
            alarm: AlarmType::Nospace.into(),
        };
        let alarms = self.remote.call(&request).await?.alarms;
        Ok(alarms.iter().any(|alarm| (alarm.member_id, alarm.alarm) == (request.member_id, request.alarm)))
    }
}
