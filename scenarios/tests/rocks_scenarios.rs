//! Whole clusters with RocksDB beside the simulated index of each node.

mod every;

use scenarios::exploratory::{ALL, LONG, OVER_SDK};

#[test]
fn rocksdb_agrees_with_the_simulated_index_in_a_seed_of_every_scenario() {
    let plain = ALL
        .iter()
        .filter(|entry| entry.name != LONG && !entry.name.ends_with(OVER_SDK));
    let names: Vec<&str> = plain.map(|entry| entry.beside_rocks).collect();
    every::holds(&names, 1);
}

#[test]
fn a_seed_gives_one_trace_whenever_rocksdb_compacts() {
    every::is_deterministic(&["power-loss-all-rocks", "tiering-rocks", "swarm-rocks"], &["1"]);
}
