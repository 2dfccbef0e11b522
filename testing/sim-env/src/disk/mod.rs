//! Files.
#[derive(Default)]
pub(crate) struct Disks {}
impl Disks {
    pub(crate) fn closed(&mut self, _fd: i32) {}
    pub(crate) fn duplicated(&mut self, _old: i32, _new: i32) {}
    pub(crate) fn end_process(&mut self, _process: usize) {}
    pub(crate) fn lose_power(&mut self, _machine: usize, _rng: &mut types::Rng) {}
}
pub(crate) fn before_write(_fd: i32, _len: usize) -> Result<(), crate::Errno> {
    Ok(())
}
