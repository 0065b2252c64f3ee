//! Has no code. Its manifest enables the dependency features that otherwise only the server enables.
//!
//! Cargo compiles a crate again if a feature of any dependency differs. With equal features, the gate's build of the server reuses `node`
//! and its dependencies from the test build. `ci/tests/integration/features.rs` names the features that are missing here.
