//! Chooses a sample of mutants by seed, and replaces those that do not compile.

use anyhow::{Result, ensure};

use super::sites::Mutant;

/// A line that an error of the compiler refers to.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) file: String,
    pub(super) line: usize,
}

/// The result of a compilation: `Err` has the locations of each error.
pub(super) type Compiled = Result<(), Vec<Vec<Location>>>;

/// Compiles the sources with a sample.
pub(super) trait Compiler {
    fn build(&mut self, sample: &[&Mutant]) -> Result<Compiled>;
    /// The same without generating code.
    fn check(&mut self, sample: &[&Mutant]) -> Result<Compiled>;
}

/// FNV-1a with the finaliser of `SplitMix64`. Unlike the hasher of the standard library, it is the same in every release.
pub(super) fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let mut hash = seed.to_le_bytes().iter().chain(bytes).fold(0xcbf2_9ce4_8422_2325, step);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Orders mutants by the hash of their keys, so that a change of the sources leaves the rest of a sample as it is.
pub(super) fn shuffle(mutants: &mut [Mutant], seed: u64) {
    mutants.sort_by_cached_key(|mutant| hash(seed, mutant.key.as_bytes()));
}

/// Builds the first `count` candidates that compile. Returns them, and those that were skipped.
///
/// # Errors
/// If there are too few, or the sources do not compile without mutants.
pub(super) fn build<'a>(
    candidates: &'a [Mutant],
    count: usize,
    compiler: &mut impl Compiler,
) -> Result<(Vec<&'a Mutant>, Vec<&'a Mutant>)> {
    let mut candidates = candidates.iter();
    let (mut sample, mut skipped) = (Vec::new(), Vec::new());
    loop {
        sample.extend(candidates.by_ref().take(count - sample.len()));
        ensure!(sample.len() == count, "there are fewer than {count} mutants");
        let Err(errors) = compiler.build(&sample)? else {
            return Ok((sample, skipped));
        };
        let mut blamed: Vec<&Mutant> = errors.iter().flat_map(|error| blame(&sample, error)).collect();
        if blamed.is_empty() {
            blamed.push(bisect(&sample, compiler)?);
        }
        skipped.extend(sample.extract_if(.., |mutant| blamed.iter().any(|other| other.key == mutant.key)));
    }
}

/// The mutants on the lines of an error or, if there are none, in its functions.
fn blame<'a>(sample: &[&'a Mutant], error: &[Location]) -> Vec<&'a Mutant> {
    let within = |contains: fn(&Mutant, usize) -> bool| -> Vec<&'a Mutant> {
        let is_blamed = |mutant: &&Mutant| {
            error
                .iter()
                .any(|at| at.file == mutant.file && contains(mutant, at.line))
        };
        sample.iter().copied().filter(is_blamed).collect()
    };
    let on_lines = within(|mutant, line| (mutant.line..=mutant.last_line).contains(&line));
    if on_lines.is_empty() {
        within(|mutant, line| mutant.function_lines.contains(&line))
    } else {
        on_lines
    }
}

/// The first mutant that does not compile, in a sample that does not.
fn bisect<'a>(sample: &[&'a Mutant], compiler: &mut impl Compiler) -> Result<&'a Mutant> {
    ensure!(
        compiler.check(&[])?.is_ok(),
        "the sources do not compile, even without mutants"
    );
    ensure!(
        compiler.check(sample)?.is_err(),
        "the build failed, although the sample passes `cargo check`"
    );
    let (mut good, mut bad) = (0, sample.len());
    while bad - good > 1 {
        let middle = good.midpoint(bad);
        match compiler.check(&sample[..middle])? {
            Ok(()) => good = middle,
            Err(_) => bad = middle,
        }
    }
    Ok(sample[good])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::sites::of_file;

    /// One mutant on each of the lines 2, 3, 6, 7, 8 and 9.
    const SOURCE: &str = "fn f() {\na();\nb();\n}\nfn g() {\nc();\nd();\ne();\nh();\n}";

    /// The line of a mutant that does not compile, or 0 for an error without any; and the line of the error.
    struct Rejects(usize, usize);

    impl Compiler for Rejects {
        fn build(&mut self, sample: &[&Mutant]) -> Result<Compiled> {
            self.check(sample)
        }

        fn check(&mut self, sample: &[&Mutant]) -> Result<Compiled> {
            let fails = self.0 == 0 || sample.iter().any(|mutant| mutant.line == self.0);
            let location = Location {
                file: "a.rs".into(),
                line: self.1,
            };
            Ok(if fails { Err(vec![vec![location]]) } else { Ok(()) })
        }
    }

    #[test]
    fn a_mutant_that_does_not_compile_is_replaced_by_the_next_candidate() {
        let candidates = of_file("a.rs", SOURCE).unwrap();
        let table = [
            ("all compile", Rejects(9, 9), [2, 3, 6], &[][..]),
            ("error on its line", Rejects(3, 3), [2, 6, 7], &[3]),
            ("error in its function", Rejects(3, 1), [6, 7, 8], &[2, 3]),
            ("error elsewhere", Rejects(3, 99), [2, 6, 7], &[3]),
        ];
        let lines = |mutants: Vec<&Mutant>| mutants.iter().map(|mutant| mutant.line).collect::<Vec<_>>();
        for (case, mut compiler, expected, expected_skipped) in table {
            let (sample, skipped) = build(&candidates, 3, &mut compiler).unwrap();
            assert_eq!(lines(sample), expected, "{case}");
            assert_eq!(lines(skipped), expected_skipped, "{case}");
        }
        assert!(build(&candidates, 3, &mut Rejects(0, 99)).is_err());
        assert!(build(&candidates, 6, &mut Rejects(3, 3)).is_err());
    }

    #[test]
    fn the_order_depends_on_the_seed_but_not_on_other_code() {
        let order = |source: &str, seed| {
            let mut mutants = of_file("a.rs", source).unwrap();
            shuffle(&mut mutants, seed);
            mutants.into_iter().map(|mutant| mutant.key).collect::<Vec<_>>()
        };
        assert_ne!(order(SOURCE, 1), order(SOURCE, 2));
        let mut changed = order(&format!("fn new() {{ z(); }}\n{SOURCE}"), 1);
        changed.retain(|key| key != "a.rs new: drop: z();");
        assert_eq!(changed, order(SOURCE, 1));
    }
}
