//! Lets a simulation look at its files before each sync.

use std::cell::RefCell;

thread_local! {
    static OBSERVER: RefCell<Option<Box<dyn Fn()>>> = const { RefCell::new(None) };
}

/// Has `observer` called before each sync of this thread; `None` ends that.
pub fn set(observer: Option<Box<dyn Fn()>>) {
    OBSERVER.set(observer);
}

pub(super) fn notify() {
    OBSERVER.with_borrow(|observer| observer.iter().for_each(|observer| observer()));
}
