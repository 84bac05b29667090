//! Keeps the errno of an I/O error that is wrapped, and finds it again.
//!
//! `fs_err` adds the path to an error and keeps its `ErrorKind`, but hides its errno. Its feature `expose_original_error` would
//! take the cause out of every message, also in the application. `EMFILE` and `ENFILE` have no stable `ErrorKind`, so a call that
//! needs a file descriptor adds the path here instead.

use std::error::Error;
use std::fs::{self, OpenOptions, ReadDir};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io, iter};

#[derive(Debug, thiserror::Error)]
#[error("{context}: {source}")]
struct WithContext {
    context: String,
    source: io::Error,
}

/// An error that has other owners. Unlike the `Arc` itself, this has that error as its source.
#[derive(Debug)]
pub(crate) struct Shared(pub(crate) Arc<io::Error>);

impl fmt::Display for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for Shared {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&*self.0)
    }
}

/// Puts `context` before the message of `error`, and keeps its kind and its errno.
pub(crate) fn with_context(error: io::Error, context: String) -> io::Error {
    io::Error::new(error.kind(), WithContext { context, source: error })
}

/// Like `fs_err::OpenOptions::open`, with the same message.
pub(crate) fn open_with(path: &Path, options: &OpenOptions) -> io::Result<fs_err::File> {
    match options.open(path) {
        Ok(file) => Ok(fs_err::File::from_parts(file, path)),
        Err(error) => Err(with_context(error, format!("failed to open file `{}`", path.display()))),
    }
}

/// Opens a file or a directory for reading.
pub(crate) fn open(path: &Path) -> io::Result<fs_err::File> {
    open_with(path, OpenOptions::new().read(true))
}

/// Like `fs_err::read_dir`, with the same message if the directory cannot be opened.
pub(crate) fn read_dir(path: &Path) -> io::Result<ReadDir> {
    fs::read_dir(path)
        .map_err(|error| with_context(error, format!("failed to read directory `{}`", path.display())))
}

/// Returns `error` and each I/O error that has caused it, also through errors of other types.
pub(crate) fn causes(error: &io::Error) -> impl Iterator<Item = &io::Error> {
    let first: &(dyn Error + 'static) = error;
    iter::successors(Some(first), |error| wrapped_by(*error)).filter_map(|error| error.downcast_ref())
}

fn wrapped_by<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        // `io::Error::source` skips the wrapped error, and returns the source of that error.
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_file_that_cannot_be_opened_has_the_message_of_fs_err_and_its_errno() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("missing");
        let error = open(&path).expect_err("it is missing");
        assert_eq!(error.to_string(), fs_err::File::open(&path).expect_err("it is missing").to_string());
        let [own, other] = [read_dir(&path).map(drop), fs_err::read_dir(&path).map(drop)];
        assert_eq!(own.map_err(|error| error.to_string()), other.map_err(|error| error.to_string()));
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        let wrapped = io::Error::other(error);
        assert_eq!(causes(&wrapped).find_map(Errno::from_io_error), Some(Errno::NOENT));
    }
}
