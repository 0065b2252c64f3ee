//! The switches of mutants. Not a module of the task runner: its text is added to each instrumented crate.
//!
//! `MUTANT` is the number of the mutant that is switched on. If `MUTANTS_REACHED` names a file, the number of each mutant is appended to
//! it when its switch is tested for the 1st, 2nd, 4th, 8th time, and so on. `compare` and `choose` test it only for operands whose result
//! it would change.

use std::io::Write;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

static ACTIVE: LazyLock<Option<usize>> = LazyLock::new(|| std::env::var("MUTANT").ok()?.parse().ok());
static HITS: [AtomicU64; COUNT] = [const { AtomicU64::new(0) }; COUNT];

pub(crate) fn is_on(mutant: usize) -> bool {
    if (HITS[mutant].fetch_add(1, Ordering::Relaxed) + 1).is_power_of_two()
        && let Some(path) = std::env::var_os("MUTANTS_REACHED")
    {
        let file = std::fs::OpenOptions::new().append(true).open(path);
        let written = file.and_then(|mut file| file.write_all(format!("{mutant}\n").as_bytes()));
        written.expect("the file MUTANTS_REACHED is writable");
    }
    *ACTIVE == Some(mutant)
}

pub(crate) fn compare<A: PartialOrd<B> + ?Sized, B: ?Sized>(
    mutant: usize,
    left: &A,
    right: &B,
    original: fn(&A, &B) -> bool,
    mutated: fn(&A, &B) -> bool,
) -> bool {
    let result = original(left, right);
    result != (result != mutated(left, right) && is_on(mutant))
}

pub(crate) fn choose<T: Ord>(mutant: usize, left: T, right: T, original: fn(T, T) -> T, mutated: fn(T, T) -> T) -> T {
    if left != right && is_on(mutant) {
        mutated(left, right)
    } else {
        original(left, right)
    }
}
