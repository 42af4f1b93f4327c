//! What a script may do, given its flags and the command that calls it.

use ringfort_lua::Flags;
use ringfort_resp::Command;

/// The permissions of one run, which are the same in a partition and in a proxy.
///
/// As in Redis, a script whose declared flags allow writes is refused before it has any effect. A script without a
/// shebang declares nothing, and is refused only when it tries to write.
#[derive(Debug, Clone, Copy)]
pub struct ScriptPermissions {
    flags: Option<Flags>,
    is_read_only_call: bool,
}

impl ScriptPermissions {
    /// The permissions of a script that `command` calls. `flags` is `None` if it has no shebang.
    #[inline]
    pub fn new(command: Command, flags: Option<Flags>) -> Self {
        let is_read_only_call = matches!(command, Command::EvalRo | Command::EvalShaRo | Command::FCallRo);
        Self { flags, is_read_only_call }
    }

    /// Whether the script may call commands that write.
    #[inline]
    pub fn may_write(self) -> bool {
        !self.is_read_only_call && !self.has(Flags::NO_WRITES)
    }

    /// Whether the script's writes are accepted while memory is full.
    #[inline]
    pub fn allows_oom(self) -> bool {
        self.has(Flags::ALLOW_OOM)
    }

    /// Whether the script must not start, because it declares writes and a read-only command calls it.
    #[inline]
    pub fn is_refused(self) -> bool {
        self.declares_writes() && self.is_read_only_call
    }

    /// Whether the script must not start while memory is full.
    #[inline]
    pub fn needs_free_memory(self) -> bool {
        self.declares_writes() && !self.allows_oom()
    }

    #[inline]
    fn declares_writes(self) -> bool {
        self.flags.is_some() && !self.has(Flags::NO_WRITES)
    }

    #[inline]
    fn has(self, flag: Flags) -> bool {
        self.flags.is_some_and(|flags| flags.has(flag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_declared_writes_keep_a_script_from_starting() {
        let undeclared = ScriptPermissions::new(Command::EvalRo, None);
        assert!(!undeclared.is_refused() && !undeclared.needs_free_memory() && !undeclared.may_write());
        let reader = ScriptPermissions::new(Command::Eval, Some(Flags::NO_WRITES));
        assert!(!reader.is_refused() && !reader.needs_free_memory() && !reader.may_write());
        let writer = ScriptPermissions::new(Command::Eval, Some(Flags::ALLOW_STALE));
        assert!(!writer.is_refused() && writer.needs_free_memory() && writer.may_write());
        let exempt = ScriptPermissions::new(Command::FCallRo, Some(Flags::ALLOW_OOM));
        assert!(exempt.is_refused() && !exempt.needs_free_memory());
    }
}
