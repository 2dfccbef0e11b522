//! What a command does before and after the version that changed it.

use state_machine::Version;

use crate::replica::Replica;

/// With a factor of 0, each use adds 1 to the frequency of 5 that a new key has.
const HOT_KEY: &str =
    "config set maxmemory-policy allkeys-lfu lfu-log-factor 0; set k 1; get k; get k; sadd s m";

#[test]
fn an_overwritten_key_keeps_its_frequency_from_version_2_on() {
    for (version, expected) in [(Version(1), ":5"), (Version(2), ":8")] {
        for overwrite in ["set k 2", "mset k 2", "sunionstore k s"] {
            assert_eq!(frequency_after(version, overwrite), expected, "{overwrite} in version {version}");
        }
    }
}

#[test]
fn a_key_that_takes_the_place_of_another_does_not_inherit_its_frequency() {
    for replacement in ["del k; set k 2", "copy s k replace", "rename s k"] {
        assert_eq!(frequency_after(Version(2), replacement), ":5", "{replacement}");
    }
}

fn frequency_after(version: Version, commands: &str) -> String {
    let mut replica = Replica::at(version);
    replica.run(HOT_KEY);
    replica.run(commands);
    replica.run("object freq k")
}
