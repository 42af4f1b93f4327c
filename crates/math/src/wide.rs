//! Numbers of about 106 bits, as sums of two doubles (Dekker 1971).

/// The number `high + low`, where `low` is far smaller than `high`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wide {
    pub(crate) high: f64,
    pub(crate) low: f64,
}

impl Wide {
    pub(crate) const fn new(high: f64) -> Self {
        Self { high, low: 0.0 }
    }

    /// The exact sum. `large` must be 0, or have at least the exponent of `small`.
    pub(crate) const fn sum(large: f64, small: f64) -> Self {
        let high = large + small;
        Self { high, low: large - high + small }
    }

    /// The exact product.
    pub(crate) const fn product(a: f64, b: f64) -> Self {
        let high = a * b;
        Self { high, low: a.mul_add(b, -high) }
    }

    /// Adds a number of a smaller magnitude.
    pub(crate) const fn plus(self, smaller: Self) -> Self {
        let sum = Self::sum(self.high, smaller.high);
        Self::sum(sum.high, sum.low + (self.low + smaller.low))
    }

    pub(crate) const fn times(self, other: Self) -> Self {
        let product = Self::product(self.high, other.high);
        Self::sum(product.high, product.low + (self.high * other.low + self.low * other.high))
    }

    pub(crate) const fn over(self, divisor: f64) -> Self {
        let high = self.high / divisor;
        Self::sum(high, (high.mul_add(-divisor, self.high) + self.low) / divisor)
    }
}
