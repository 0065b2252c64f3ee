//! The switches of mutants. Not a module of the task runner: its text is added to each instrumented crate.
//!
//! `MUTANT` is the number of the mutant that is switched on. If `MUTANTS_REACHED` names a file, the number of each mutant is appended to
//! it when its switch is first tested. `compare` and `choose` test it only for operands whose result it would change.

use std::io::Write;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

static ACTIVE: LazyLock<Option<usize>> = LazyLock::new(|| std::env::var("MUTANT").ok()?.parse().ok());
static REACHED: [AtomicBool; COUNT] = [const { AtomicBool::new(false) }; COUNT];

pub(crate) fn is_on(mutant: usize) -> bool {
    if !REACHED[mutant].load(Ordering::Relaxed) {
        REACHED[mutant].store(true, Ordering::Relaxed);
        if let Some(path) = std::env::var_os("MUTANTS_REACHED") {
            let file = std::fs::OpenOptions::new().append(true).open(path);
            let written = file.and_then(|mut file| file.write_all(format!("{mutant}\n").as_bytes()));
            written.expect("the file MUTANTS_REACHED is writable");
        }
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
