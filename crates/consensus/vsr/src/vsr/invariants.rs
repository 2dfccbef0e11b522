//! What VSR promises beyond [`replica`]; numbers as in the crate's documentation.

use super::Vsr;

impl Vsr {
    pub(crate) fn check(&self) -> Result<(), String> {
        let (view, log_view) = (self.epoch, self.log_view);
        if self.leader.is_some_and(|leader| leader != view.proposer) {
            return Err(format!("R1: {:?} leads {view:?}", self.leader));
        }
        if log_view > view || (self.leads() && log_view != view) {
            return Err(format!("R3: in {view:?} with the history of {log_view:?}, leads {}", self.leads()));
        }
        Ok(())
    }
}
