//! Shares the machine between tests: a busy cluster has it exclusively, and clusters that mostly wait share
//! it.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

static STAGE: RwLock<()> = RwLock::new(());

/// Given back when it is dropped.
pub enum Stage {
    Alone { _guard: RwLockWriteGuard<'static, ()> },
    Shared { _guard: RwLockReadGuard<'static, ()> },
}

pub fn alone() -> Stage {
    Stage::Alone { _guard: STAGE.write().unwrap_or_else(PoisonError::into_inner) }
}

pub fn shared() -> Stage {
    Stage::Shared { _guard: STAGE.read().unwrap_or_else(PoisonError::into_inner) }
}
