//! Each kind of fork in history, with services that remember what the lost history told them.

use cluster::Cluster;
use cluster::tools::Althing;
use types::Rng;
use workloads::forks::Fork;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let seed = rand::random();
    println!("forks: seed {seed}");
    let mut rng = Rng::new(seed);
    let plan =
        || Cluster::plan(althing, 3).map(|cluster| cluster.with_flags(&["--allow-outbound=127.0.0.0/8"]));
    for fork in Fork::ALL {
        let production = plan()?;
        let archive = production.dir().join("archive").display().to_string();
        let mut production = production.with_flags(&fork.flags(&archive)).started()?;
        println!("{}", fork.run(&mut production, plan()?, &archive, &mut rng)?);
    }
    Ok(())
}
