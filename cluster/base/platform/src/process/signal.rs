//! The signals that Usher handles and sends.

/// A signal of Unix. On Windows, Ctrl-C is [`Self::Interrupt`], every other request to end is [`Self::Terminate`], and the
/// service manager's request to read the parameters again is [`Self::Hangup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Hangup,
    Interrupt,
    Quit,
    Kill,
    Terminate,
    User1,
    User2,
}
