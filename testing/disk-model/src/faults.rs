//! The faults that a disk has while it is running.

use std::io;
use std::time::Duration;

use rustix::io::Errno;
use types::Rng;

/// How a disk misbehaves at the moment. The default is a healthy disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// Every write and sync takes so much longer.
    pub slow: Duration,
    /// Syncs do not return until the fault ends.
    pub hangs: bool,
    /// Syncs fail with EIO, and what they should have made durable is gone.
    pub sync_fails: bool,
    /// Writes fail with EIO.
    pub write_fails: bool,
    /// So many of a million reads have one wrong bit.
    pub rot_ppm: u32,
    /// Bytes by which files may still grow.
    pub room: Option<u64>,
}

impl Faults {
    /// Accounts for a write that needs `growth` more bytes.
    ///
    /// # Errors
    /// Writes fail, or the disk is full.
    pub fn admit_write(&mut self, growth: u64) -> io::Result<()> {
        if self.write_fails {
            return Err(Errno::IO.into());
        }
        if let Some(room) = &mut self.room {
            *room = room.checked_sub(growth).ok_or(Errno::NOSPC)?;
        }
        Ok(())
    }

    /// May flip one bit of what a read returns.
    pub fn corrupt_read(&self, bytes: &mut [u8], rng: &mut Rng) {
        if !bytes.is_empty() && rng.chance_ppm(self.rot_ppm) {
            let bit = rng.below(bytes.len() as u64 * 8);
            bytes[(bit / 8) as usize] ^= 1 << (bit % 8);
        }
    }
}
