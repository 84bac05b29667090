//! Fixtures for the tests of all packages.
