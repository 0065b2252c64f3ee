//! Every dependency may be shipped with the program: its licence asks for no more than its text and its authors' names.

#![expect(clippy::disallowed_methods, reason = "this test runs cargo, and belongs to no node")]

use std::process::Command;

use serde_json::Value;

/// Licences that permit that.
const PERMITTED: [&str; 12] = [
    "0BSD",
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
    "Apache-2.0 WITH LLVM-exception",
];

/// Whether one of the alternatives in an SPDX expression has only permitted licences. Older crates write `/` for OR.
fn is_permitted(expression: &str) -> bool {
    let expression = expression.replace(['(', ')'], "").replace('/', " OR ");
    let mut alternatives = expression.split(" OR ");
    alternatives.any(|all| all.split(" AND ").all(|licence| PERMITTED.contains(&licence.trim())))
}

#[test]
fn every_dependency_has_a_permitted_licence() {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--locked", "--format-version", "1"])
        .output()
        .expect("cargo is here");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let packages = metadata["packages"].as_array().expect("a list of packages");
    assert!(packages.len() > 300, "{}", String::from_utf8_lossy(&output.stderr));
    let refused = packages
        .iter()
        .filter(|package| !package["license"].as_str().is_some_and(is_permitted));
    let refused: Vec<_> = refused.map(|package| (&package["name"], &package["license"])).collect();
    assert!(
        refused.is_empty(),
        "use other crates, or add a licence that permits shipping: {refused:?}"
    );
}

#[test]
fn an_expression_is_permitted_by_one_of_its_alternatives() {
    for (expression, expected) in [
        ("MIT/Apache-2.0", true),
        ("GPL-3.0-only OR ISC", true),
        ("(MIT OR Apache-2.0) AND Unicode-3.0", true),
        ("GPL-3.0-only", false),
        ("MIT AND GPL-3.0-only", false),
    ] {
        assert_eq!(is_permitted(expression), expected, "{expression}");
    }
}
