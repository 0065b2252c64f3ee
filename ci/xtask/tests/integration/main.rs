//! The integration tests of this crate, in one binary: each further one would be compiled and linked separately.

mod documents;
mod features;
mod installer;
mod licences;
mod tidy;
