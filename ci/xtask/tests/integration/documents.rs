//! The documents match the code: docs/reference/errors.md lists exactly the error codes that the server returns, each
//! with its status, and docs/reference/api.md the same routes as the OpenAPI description. All packages have one
//! version.

use std::{collections::BTreeSet, fs, path::Path};

use ci::shell::root;
use serde_json::Value;

#[expect(
    clippy::disallowed_methods,
    reason = "this test reads the documents, and belongs to no node"
)]
fn text(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The texts between backticks.
fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// The rows of the table of errors, as `node/api/src/http/errors.rs` defines them.
fn error_rows() -> Vec<String> {
    let source = text("node/api/src/http/errors.rs");
    let table = source
        .split("error_codes! {\n")
        .nth(1)
        .and_then(|rest| rest.split("\n}\n").next());
    let (mut rows, mut cause) = (Vec::new(), Vec::new());
    for line in table.expect("the table of error codes").lines().map(str::trim) {
        match line.strip_prefix("///") {
            Some(text) => cause.push(text.trim()),
            None => {
                let (_, definition) = line.split_once(" = ").expect("a code");
                let (status, code) = definition.split_once(' ').expect("a status and a code");
                let code = code.trim_matches(['"', ',']);
                rows.push(format!("| {status} | `{code}` | {} |", cause.join(" ")));
                cause.clear();
            }
        }
    }
    rows
}

#[test]
fn the_error_codes_of_the_server_are_documented() {
    let page = text("docs/reference/errors.md");
    let errors = page
        .split("\n## Codes")
        .nth(1)
        .expect("docs/reference/errors.md has a section Codes");
    let documented: Vec<&str> = errors
        .lines()
        .skip_while(|line| !line.starts_with("|---"))
        .skip(1)
        .take_while(|line| line.starts_with('|'))
        .collect();
    assert!(
        documented.len() > 40,
        "the table of errors was not found: {documented:?}"
    );
    assert_eq!(
        documented,
        error_rows(),
        "docs/reference/errors.md and node/api/src/http/errors.rs differ"
    );
}

#[test]
fn the_documented_routes_are_those_of_the_openapi_description() {
    let api = text("docs/reference/api.md");
    let table = api
        .split("\n## Routes")
        .nth(1)
        .and_then(|rest| rest.split("\n## ").next())
        .expect("docs/reference/api.md has a section Routes");
    let mut in_api_md = BTreeSet::new();
    for line in table.lines() {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, routes, methods, ..] = cells[..] else { continue };
        for route in quoted(routes) {
            in_api_md.extend(methods.split(' ').map(|method| format!("{method} {route}")));
        }
    }
    let described: Value = serde_json::from_str(&text("node/api/src/http/openapi.json")).expect("openapi.json is JSON");
    let mut in_openapi = BTreeSet::new();
    for (route, methods) in described["paths"].as_object().expect("it has paths") {
        let methods = methods.as_object().expect("a path has methods").keys();
        let methods = methods.filter(|method| *method != "parameters");
        in_openapi.extend(methods.map(|method| format!("{} {route}", method.to_uppercase())));
    }
    assert!(in_api_md.len() > 30, "the table of routes was not found: {in_api_md:?}");
    let missing: Vec<_> = in_api_md.difference(&in_openapi).collect();
    let invented: Vec<_> = in_openapi.difference(&in_api_md).collect();
    assert!(
        missing.is_empty(),
        "in docs/reference/api.md and not in node/api/src/http/openapi.json: {missing:?}"
    );
    assert!(
        invented.is_empty(),
        "in node/api/src/http/openapi.json and not in docs/reference/api.md: {invented:?}"
    );
}

#[test]
fn both_container_images_run_the_server_in_the_same_way() {
    let runtime = |path: &str| text(path).split_once("\nUSER ").expect("a user").1.to_owned();
    assert_eq!(runtime("Dockerfile"), runtime("packaging/Containerfile"));
}

#[test]
fn all_packages_and_the_changelog_have_the_version_of_the_server() {
    for (path, line) in [
        ("CHANGELOG.md", "\n## VERSION\n"),
        ("clients/python/pyproject.toml", r#"version = "VERSION""#),
        ("clients/typescript/README.md", "holdfast-client-VERSION.tgz"),
        ("clients/typescript/package.json", r#""version": "VERSION""#),
        ("node/api/src/http/openapi.json", r#""version": "VERSION""#),
        ("packaging/helm/holdfast/Chart.yaml", "\nversion: VERSION\n"),
        ("packaging/helm/holdfast/Chart.yaml", r#"appVersion: "VERSION""#),
        ("packaging/kubernetes.yaml", "holdfast:VERSION\n"),
        ("packaging/npm/package.json", r#""version": "VERSION""#),
        ("packaging/python/pyproject.toml", r#"version = "VERSION""#),
    ] {
        let line = line.replace("VERSION", env!("CARGO_PKG_VERSION"));
        assert!(text(path).contains(&line), "{path} lacks {line:?}");
    }
}

/// The names that the Rust files below a directory give to the field `event` of their log lines.
#[expect(
    clippy::disallowed_methods,
    reason = "this test reads the sources, and belongs to no node"
)]
fn logged_events(directory: &Path, events: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).expect("a directory of sources") {
        let path = entry.expect("an entry of the directory").path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            let source = text(&path);
            let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let names = code
                .split("event = \"")
                .skip(1)
                .filter_map(|rest| rest.split('"').next());
            events.extend(names.map(str::to_owned));
        } else if fs::read_dir(&path).is_ok() && !path.ends_with("tests") && !path.ends_with("target") {
            logged_events(&path, events);
        }
    }
}

#[test]
fn the_log_events_of_the_server_are_documented() {
    let mut logged = BTreeSet::new();
    for directory in ["holdfast", "net", "node", "storage"] {
        logged_events(&root().join(directory), &mut logged);
    }
    assert!(logged.contains("leader_changed"), "no events were found in the sources");
    let page = text("docs/reference/metrics.md");
    let (_, table) = page.split_once("## Log events").expect("the section on log events");
    let first_cells = table.lines().filter_map(|row| row.split('|').nth(1));
    let documented: BTreeSet<String> = first_cells.flat_map(quoted).map(str::to_owned).collect();
    let missing: Vec<_> = logged.difference(&documented).collect();
    assert!(
        missing.is_empty(),
        "docs/reference/metrics.md lacks the log events {missing:?}"
    );
}
