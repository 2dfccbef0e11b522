//! Under every consensus protocol, all members turn encryption on and rotate their key, and are killed in between.

use anyhow::Context;
use cluster::tools::Althing;
use cluster::wait::eventually;
use consensus_dispatch::ProtocolName;
use rustix::process::Signal;

use super::members::Members;
use super::search::{Files, Marker};

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    for &consensus in ProtocolName::ALL {
        change_keys(&Althing { consensus, ..althing.clone() })
            .with_context(|| format!("under {consensus}"))?;
    }
    println!(
        "under every protocol, turning encryption on and rotating the key keeps every marker and hides it"
    );
    Ok(())
}

fn change_keys(althing: &Althing) -> anyhow::Result<()> {
    let count = althing.nodes();
    let mut members = Members::prepare(althing, count, false, &[])?;
    let mut markers = Vec::new();
    for letters in ["", "a", "ba", "b"] {
        members.start(&vec![letters; count])?;
        let marker = Marker::new(format!("what was written with the keys {letters:?}"));
        eventually(|| members.ports[0].althing.run(&format!("put {0} {0}", marker.text)))?;
        markers.push(marker);
        for Marker { text, .. } in &markers {
            eventually(|| members.ports[count - 1].althing.prints(&format!("get {text}"), text))?;
        }
        members.stop_all(Signal::KILL)?;
    }
    let markers: Vec<_> = markers.iter().collect();
    (0..count).try_for_each(|member| Files::read(members.data_dir(member))?.hide(&markers))
}
