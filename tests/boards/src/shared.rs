//! Lends boards to a blocking client. Whenever the client waits, they run in virtual time.
//!
//! A client's clock and sockets must be `Send`, and boards cannot leave their thread. So a handle is only a number,
//! which that thread looks up.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::thread::{self, ThreadId};

use crate::Boards;

thread_local! {
    static ALL: RefCell<Vec<Weak<RefCell<Boards>>>> = const { RefCell::new(Vec::new()) };
}

/// Owns boards, and gives out handles to them.
pub struct SharedBoards {
    _boards: Rc<RefCell<Boards>>,
    handle: BoardsHandle,
}

/// Reaches [`SharedBoards`] while they exist, from the thread that has made them.
#[derive(Clone, Copy)]
pub struct BoardsHandle {
    thread: ThreadId,
    index: usize,
}

impl SharedBoards {
    /// Shares `boards`.
    #[must_use]
    pub fn new(boards: Boards) -> Self {
        let boards = Rc::new(RefCell::new(boards));
        let index = ALL.with_borrow_mut(|all| {
            all.push(Rc::downgrade(&boards));
            all.len() - 1
        });
        let thread = thread::current().id();
        Self {
            _boards: boards,
            handle: BoardsHandle { thread, index },
        }
    }

    /// A handle to them.
    #[must_use]
    pub fn handle(&self) -> BoardsHandle {
        self.handle
    }
}

impl BoardsHandle {
    /// Calls `action`, which must not call the client.
    #[track_caller]
    pub fn with<T>(self, action: impl FnOnce(&mut Boards) -> T) -> T {
        assert_eq!(thread::current().id(), self.thread);
        let boards = ALL.with_borrow(|all| all[self.index].upgrade());
        action(&mut boards.expect("the boards exist").borrow_mut())
    }
}
