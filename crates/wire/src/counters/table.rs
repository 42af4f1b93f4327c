//! What a table of counters is made of, and the arithmetic that its rows decide.

/// A count that only grows. The name of its metric ends with `_total`.
pub const TOTAL: Row = Row { only_grows: true, ..GAUGE };

/// A value that goes up and down.
pub const GAUGE: Row = Row {
    help: "",
    only_grows: false,
    is_highest: false,
    number: None,
    info: None,
    metric: None,
    label: None,
    port: None,
};

/// How one counter is added up, sent and shown. A row starts as [`TOTAL`] or [`GAUGE`], and its methods set the fields.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// The row's comment in its table.
    pub help: &'static str,
    /// Whether it is a [`TOTAL`].
    pub only_grows: bool,
    /// See [`Row::highest`].
    pub is_highest: bool,
    pub(crate) number: Option<u8>,
    /// See [`Row::info`].
    pub info: Option<(Section, &'static str)>,
    /// See [`Row::metric`].
    pub metric: Option<&'static str>,
    /// See [`Row::label`].
    pub label: Option<(&'static str, &'static str)>,
    port: Option<Port>,
}

/// The sections of INFO that show counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Section {
    /// `memory`.
    Memory,
    /// `stats`, whose totals CONFIG RESETSTAT restarts.
    Stats,
    /// `replication`.
    Replication,
}

/// The kinds of ports for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// A node's own port.
    Cluster,
    /// The port of a proxy, whether it runs alone or inside a node.
    Proxy,
}

impl Row {
    /// Combines several values to the highest, instead of their sum.
    pub const fn highest(self) -> Self {
        Self { is_highest: true, ..self }
    }

    /// Sends the value to proxies, under a number that no other row of the table has ever had.
    pub const fn sent(self, number: u8) -> Self {
        Self { number: Some(number), ..self }
    }

    /// Shows the value as a field of INFO.
    pub const fn info(self, section: Section, name: &'static str) -> Self {
        Self { info: Some((section, name)), ..self }
    }

    /// Shows the value as a metric.
    pub const fn metric(self, name: &'static str) -> Self {
        Self { metric: Some(name), ..self }
    }

    /// Distinguishes consecutive rows with the same metric. The comment of the first is the help text of all.
    pub const fn label(self, name: &'static str, value: &'static str) -> Self {
        Self { label: Some((name, value)), ..self }
    }

    /// Shows the value for only one kind of port.
    pub const fn only_at(self, port: Port) -> Self {
        Self { port: Some(port), ..self }
    }

    /// Whether this kind of port shows the value.
    pub fn is_shown_at(&self, port: Port) -> bool {
        self.port.is_none_or(|only| only == port)
    }

    /// Takes the help text from the row's doc comment. The macro that makes a table calls this.
    pub const fn with_help(self, comment: &'static str) -> Self {
        Self { help: comment.trim_ascii_start(), ..self }
    }
}

/// A struct with a `u64` for each row, declared by [`counters!`](crate::counters!).
pub trait Table: Copy + Default {
    /// The rows, in the order of the fields.
    const ROWS: &[Row];

    /// The value of each row.
    fn values(&self) -> impl Iterator<Item = u64>;

    /// The field of each row.
    fn values_mut(&mut self) -> impl Iterator<Item = &mut u64>;

    /// Adds the counters of another replica, worker or node.
    fn add(&mut self, other: &Self) {
        *self = self.combine(other, |row, a, b| if row.is_highest { a.max(b) } else { a.saturating_add(b) });
    }

    /// Keeps the totals from falling below `earlier` ones, which monitoring tools would take for a restart.
    #[must_use]
    fn not_below(self, earlier: &Self) -> Self {
        self.combine(earlier, |row, now, then| if row.only_grows { now.max(then) } else { now })
    }

    /// Subtracts the `earlier` totals. The gauges stay.
    #[must_use]
    fn since(self, earlier: &Self) -> Self {
        self.combine(earlier, |row, now, then| if row.only_grows { now.saturating_sub(then) } else { now })
    }

    /// Sets all rows to zero that are not to be kept.
    #[must_use]
    fn only(mut self, is_kept: fn(&Row) -> bool) -> Self {
        Self::ROWS.iter().zip(self.values_mut()).filter(|(row, _)| !is_kept(row)).for_each(|(_, it)| *it = 0);
        self
    }

    /// Combines each value with the same one of `other`.
    #[must_use]
    fn combine(mut self, other: &Self, combine: fn(&Row, u64, u64) -> u64) -> Self {
        for ((row, own), other) in Self::ROWS.iter().zip(self.values_mut()).zip(other.values()) {
            *own = combine(row, *own, other);
        }
        self
    }
}

/// Declares a [`Table`] from the comment, the field and the [`Row`] of each counter.
#[macro_export]
macro_rules! counters {
    ($(#[$doc:meta])* $name:ident { $(#[doc = $help:literal] $field:ident: $row:expr;)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct $name {
            $(#[doc = $help] pub $field: u64,)*
        }

        impl $crate::counters::Table for $name {
            const ROWS: &[$crate::counters::Row] = &[$($row.with_help($help)),*];

            fn values(&self) -> impl Iterator<Item = u64> {
                [$(self.$field),*].into_iter()
            }

            fn values_mut(&mut self) -> impl Iterator<Item = &mut u64> {
                [$(&mut self.$field),*].into_iter()
            }
        }
    };
}
