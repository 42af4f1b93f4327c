//! The interface through which a script's `redis.call` reaches the store.

/// Whether the host replied to a command at once or will reply later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answered {
    /// The host has written the reply.
    Now,
    /// The script waits until the host passes the reply to [`crate::Engine::answer`].
    Later,
}

/// The severity of a `redis.log` message.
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

/// Executes the commands of a script, either on the store itself or by forwarding them.
pub trait Host {
    /// Executes `command`, which is the name followed by the arguments. Unless it returns [`Answered::Later`], it
    /// writes one reply: in RESP3 if `is_resp3`, otherwise in RESP2.
    fn call(&mut self, command: &[&[u8]], is_resp3: bool, reply: &mut Vec<u8>) -> Answered;

    /// Returns the units that the last [`Host::call`] or [`Host::may_call`] cost in addition to those that the engine charges for its
    /// arguments and its reply. Every replica must return the same number.
    fn take_units(&mut self) -> u32 {
        0
    }

    /// `redis.acl_check_cmd`: whether the script's user may send a command; `None` if there is no such command.
    fn may_call(&mut self, _command: &[&[u8]]) -> Option<bool> {
        Some(true)
    }

    /// Receives a message of `redis.log`. By default it is discarded.
    fn log(&mut self, _level: LogLevel, _text: &[u8]) {}
}
