//! Names and entry points of earlier releases, kept so that old callers still compile.

/// The public forms of `Check::run`.
pub(crate) mod check {
    use crate::check::{Check, CheckError, Delivery, Findings, Locking, Options, Report, Transactions};
    use crate::nemesis::ProxyFault;

    /// Runs a check to completion. Blocks for the duration, one more timeout, and up to 30 s of final reads.
    ///
    /// The check runs on its own thread, so this may be called from within an async runtime.
    ///
    /// # Errors
    /// The options are invalid, no connection was established within 5 s, or a target requires a password and none is set.
    pub fn run(options: &Options) -> Result<Report, CheckError> {
        run_until(options, core::future::pending())
    }

    /// Runs a check like [`run`], but stops the clients early when `end` completes. `end` is polled on the check's own
    /// runtime.
    ///
    /// # Errors
    /// The options are invalid, or no target accepts the clients; see [`run`].
    pub fn run_until(options: &Options, end: impl Future<Output = ()> + Send) -> Result<Report, CheckError> {
        run_with(options, &Extras::default(), end).map(|findings| findings.report)
    }

    /// Runs a check like [`run_until`], with a transaction in place of every fourth batch. A clean report covers
    /// transactions only if [`Transactions::is_conclusive`].
    ///
    /// # Errors
    /// The options are invalid, or no target accepts the clients; see [`run`].
    pub fn run_with_transactions(
        options: &Options,
        end: impl Future<Output = ()> + Send,
    ) -> Result<(Report, Transactions), CheckError> {
        let findings = run_with(options, &Extras { has_transactions: true, ..Extras::default() }, end)?;
        Ok((findings.report, findings.transactions.unwrap_or_default()))
    }

    /// Optional workloads that are checked in addition to single commands.
    #[derive(Debug, Clone, Default)]
    pub struct Extras {
        /// Whether a transaction replaces every fourth batch, as in [`run_with_transactions`].
        pub has_transactions: bool,
        /// The deliveries to check. They have their own clients and rate, and need targets that serve every key.
        pub deliveries: Vec<Delivery>,
        /// Faults that the nemesis also injects into the first target, which must be a proxy that something restarts.
        pub proxy_faults: Vec<ProxyFault>,
        /// The way to lock that is checked, if any. Its clients need targets that serve every key.
        pub locking: Option<Locking>,
        /// Whether further clients write under `CLIENT ACKNOWLEDGE LEADER`.
        pub has_leader_writes: bool,
    }

    /// Runs a check like [`run_until`], with the additional workloads in `extras`.
    ///
    /// # Errors
    /// The options are invalid, or no target accepts the clients; see [`run`].
    pub fn run_with(
        options: &Options,
        extras: &Extras,
        end: impl Future<Output = ()> + Send,
    ) -> Result<Findings, CheckError> {
        Check::new(options.clone())
            .with_transactions(extras.has_transactions)
            .with_deliveries(extras.deliveries.clone())
            .with_proxy_faults(extras.proxy_faults.clone())
            .with_locking(extras.locking)
            .with_leader_writes(extras.has_leader_writes)
            .run(end)
    }
}
