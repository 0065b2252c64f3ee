//! Whole clusters with RocksDB beside the simulated index of each node.

mod every;

use scenarios::engine::EngineKind;
use scenarios::exploratory::{ALL, LONG, OVER_SDK};

#[test]
fn rocksdb_agrees_with_the_simulated_index_in_a_seed_of_every_scenario() {
    for entry in ALL.iter().filter(|it| it.name != LONG && !it.name.ends_with(OVER_SDK)) {
        every::holds(EngineKind::Default, entry.beside_rocks, 100);
    }
}

#[test]
fn a_seed_gives_one_trace_whenever_rocksdb_compacts() {
    let names = ["power-loss-all-rocks", "tiering-rocks", "swarm-rocks"];
    every::is_deterministic(EngineKind::Default, &names, &["1"]);
}
