//! Temporary files.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// A folder that is deleted after the run.
pub struct Scratch(PathBuf);

impl Scratch {
    /// Creates a folder in `dir`.
    pub fn new(dir: &Path) -> Result<Self> {
        let path = dir.join(format!("raftring-perf-{}", std::process::id()));
        fs::create_dir_all(&path).with_context(|| format!("cannot make {}", path.display()))?;
        Ok(Self(path))
    }

    /// Its path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
