//! Has no code. Its manifest enables the dependency features that otherwise only some builds enable.
//!
//! Cargo compiles a crate again if a feature of any dependency differs. With equal features, the builds of the server and of
//! one layer reuse the libraries of the test build. `ci/xtask/tests/integration/features.rs` names what is missing here.
