//! Who answers a script's commands.

/// Whether a command was answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answered {
    /// The reply was written.
    Now,
    /// The script waits: its engine gets the reply by [`crate::Engine::answer`].
    Later,
}

/// How much a message of `redis.log` matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// `LOG_DEBUG`.
    Debug,
    /// `LOG_VERBOSE`.
    Verbose,
    /// `LOG_NOTICE`.
    Notice,
    /// `LOG_WARNING`.
    Warning,
}

/// The store, or a way to it.
pub trait Host {
    /// Executes a command: its name and arguments. Writes one RESP reply, of version 3 if `is_resp3`.
    fn call(&mut self, command: &[&[u8]], is_resp3: bool, reply: &mut Vec<u8>) -> Answered;

    /// Returns the units that the last [`Host::call`] took beyond what its arguments and its reply tell. Every replica must
    /// count the same.
    fn take_units(&mut self) -> u32 {
        0
    }

    /// `redis.acl_check_cmd`: whether the script's user may send a command; `None` if there is no such command.
    fn may_call(&mut self, _command: &[&[u8]]) -> Option<bool> {
        Some(true)
    }

    /// `redis.log`.
    fn log(&mut self, _level: LogLevel, _text: &[u8]) {}
}
