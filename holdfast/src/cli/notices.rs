//! Standard error, shared by the concurrent parts of a command.

use std::{
    cell::RefCell,
    io::{self, Write},
    rc::Rc,
};

use crate::cli::IoStreams;

/// Clones write to the same stream.
#[derive(Clone)]
pub(super) struct Notices(Rc<RefCell<Box<dyn Write>>>);

impl Notices {
    /// Shares the standard error of `io`, which keeps working.
    pub(super) fn share(io: &mut IoStreams) -> Self {
        let stderr = std::mem::replace(&mut io.stderr, Box::new(io::sink()));
        let notices = Self(Rc::new(RefCell::new(stderr)));
        io.stderr = Box::new(notices.clone());
        notices
    }

    /// Streams that have only this standard error.
    pub(super) fn streams(&self) -> IoStreams {
        IoStreams {
            stdin: Box::new(io::empty()),
            stdout: Box::new(io::sink()),
            stderr: Box::new(self.clone()),
            show_progress: false,
            is_interactive: false,
        }
    }
}

impl Write for Notices {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.borrow_mut().flush()
    }
}
