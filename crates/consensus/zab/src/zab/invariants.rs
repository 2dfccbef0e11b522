//! What ZAB promises beyond [`replica`]; numbers as in the crate's documentation.

use super::Zab;

impl Zab {
    pub(crate) fn check(&self) -> Result<(), String> {
        let (accepted, current) = (self.epoch.number, self.current);
        if current > accepted {
            return Err(format!("R3: follows the history of epoch {current}, has accepted {accepted}"));
        }
        if self.leads() && current != accepted {
            return Err(format!("R4: leads epoch {accepted} with the history of {current}"));
        }
        self.check_primary_order()
    }

    /// Z1, where this replica knows where its leader's own proposals begin.
    fn check_primary_order(&self) -> Result<(), String> {
        let start = self.leading.as_ref().map(|leading| leading.start).or(self.following.start);
        let Some(start) = start.filter(|_| self.current == self.epoch.number) else { return Ok(()) };
        match self.log.epoch_at(start.next()) {
            Some(epoch) if epoch != self.epoch => {
                Err(format!("Z1: {epoch:?} goes on above {start:?}, where {:?} begins", self.epoch))
            }
            _ => Ok(()),
        }
    }
}
