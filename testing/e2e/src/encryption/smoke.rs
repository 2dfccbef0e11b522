//! Three members with different keys, one of them none. That one shows that the search finds what is there.

use cluster::tools::Althing;
use rustix::process::Signal;

use super::backups;
use super::front_ends::{Written, cause_checkpoints};
use super::members::Members;
use super::search::{Files, Marker};

/// Log entries between checkpoints.
const CHECKPOINT_ENTRIES: usize = 5;

pub fn run(althing: &Althing, restores: bool) -> anyhow::Result<()> {
    let mut members =
        Members::prepare(althing, 3, true, &[&format!("--snapshot-count={CHECKPOINT_ENTRIES}")])?;
    members.start(&["", "a", "b"])?;
    let written = Written::through(&members.ports[0])?;
    let markers = written.markers();
    cause_checkpoints(&members.ports[0], 3 * CHECKPOINT_ENTRIES)?;
    backups::save(&members, 0, &written)?;
    members.stop_all(Signal::KILL)?;
    Files::read(members.data_dir(0))?.show("/log/", &markers)?;
    hide(&members, &[1, 2], &markers)?;

    members.start(&["", "ca", "b"])?;
    members.ports.iter().try_for_each(|ports| written.is_served_by(ports))?;
    members.stop_all(Signal::TERM)?;
    let plain = Files::read(members.data_dir(0))?;
    plain.show("/state/", &markers)?;
    plain.show("gateway-snapshot", &written.markers_of("Consul"))?;
    hide(&members, &[1, 2], &markers)?;
    println!(
        "{} markers survive kill -9 of all; they are in the logs and states of the member without a key, and in no file of the others",
        markers.len()
    );

    members.is_refused(&althing.binary, 1, "", "give that key with --encryption-key-file")?;
    members.is_refused(&althing.binary, 1, "a", "add the right key")?;
    println!("serve and repair-quorum refuse a missing key and a retired one, and change no file");

    members.start(&["a", "c", "b"])?;
    members.ports[..2].iter().try_for_each(|ports| written.is_served_by(ports))?;
    members.stop_all(Signal::KILL)?;
    hide(&members, &[0, 1, 2], &markers)?;
    println!(
        "one member turned encryption on and one dropped its old key; both serve every marker and hold none"
    );
    if restores { backups::restore(althing, &members, &written) } else { Ok(()) }
}

/// Checks that the data directories of some stopped members hold none of the markers.
fn hide(members: &Members, which: &[usize], markers: &[&Marker]) -> anyhow::Result<()> {
    which.iter().try_for_each(|member| Files::read(members.data_dir(*member))?.hide(markers))
}
