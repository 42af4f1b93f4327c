//! Log lines of the crates `ringfort-engine`, `ringfort-cluster` and `ringfort-server`, whose targets begin with `ringfort`.
//!
//! Users filter by `ringfort::shard`, but the macros of `tracing` would name that module `ringfort_engine::shard`. So those
//! crates do not depend on `tracing`, and log through the macro here.

/// Logs like `tracing::event!`, with the module's path below `ringfort` as the target: `event!(WARN, %error, "text")`.
#[macro_export]
macro_rules! event {
    ($level:ident, $($fields:tt)+) => {{
        use $crate::logging::LogTarget;
        use $crate::tracing;
        const TARGET: &str = LogTarget::<{ module_path!().len() }>::of(module_path!()).as_str();
        tracing::event!(target: TARGET, tracing::Level::$level, $($fields)+)
    }};
}

/// A module path of `N` bytes whose crate is replaced by `ringfort`, padded with spaces at its start.
#[derive(Debug)]
pub struct LogTarget<const N: usize>([u8; N]);

impl<const N: usize> LogTarget<N> {
    /// The target of the module at `path`.
    pub const fn of(path: &str) -> Self {
        let (path, mut bytes, mut crate_len) = (path.as_bytes(), [b' '; N], 0);
        while crate_len < N && path[crate_len] != b':' {
            crate_len += 1;
        }
        let (name, modules) = bytes.split_at_mut(crate_len);
        *name.last_chunk_mut().expect("each crate's name begins with ringfort") = *b"ringfort";
        modules.copy_from_slice(path.split_at(crate_len).1);
        Self(bytes)
    }

    /// The target without its padding.
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.0.trim_ascii_start()) {
            Ok(target) => target,
            Err(_) => unreachable!(),
        }
    }
}
