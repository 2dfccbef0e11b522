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
        println!("{}", fork.run(plan()?, plan()?, &mut rng)?);
    }
    Ok(())
}
