//! Estimates the cardinality from the registers, by algorithm 6 of Ertl 2017, "New cardinality estimation algorithms
//! for HyperLogLog sketches". It uses only operations that IEEE 754 rounds identically on every machine.

use core::f64::consts::LOG2_E;

use super::{RANK_MAX, REGISTERS_LEN};

/// Estimates the cardinality from all registers.
pub(super) fn of_registers(groups: impl Iterator<Item = [u8; 4]>) -> i64 {
    // Use four counters per rank. Adjacent registers are often equal, and increments of a single counter would wait for
    // each other.
    let mut counters = [[0_u32; 4]; 64];
    for group in groups {
        for (n, rank) in group.into_iter().enumerate() {
            counters[usize::from(rank & 63)][n] += 1;
        }
    }
    of_histogram(&counters.map(|counts| counts.iter().sum()))
}

/// Estimates the cardinality from the number of registers with each rank.
pub(super) fn of_histogram(histogram: &[u32; 64]) -> i64 {
    let m = REGISTERS_LEN as f64;
    let full = m * tau(1.0 - f64::from(histogram[RANK_MAX]) / m);
    let used = histogram[1..RANK_MAX].iter().rfold(full, |sum, count| (sum + f64::from(*count)) / 2.0);
    (LOG2_E / 2.0 * m * m / (used + m * sigma(f64::from(histogram[0]) / m))).round() as i64
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let mut weight = 0.5;
    series(x, || {
        (x, weight) = (x * x, 2.0 * weight);
        x * weight
    })
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 {
        return 0.0;
    }
    let mut weight = 1.0;
    let sum = series(1.0 - x, || {
        (x, weight) = (x.sqrt(), weight / 2.0);
        -(1.0 - x) * (1.0 - x) * weight
    });
    sum / 3.0
}

/// Sums a series whose terms tend to 0, until a term no longer changes the sum.
fn series(mut sum: f64, mut term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + term();
        if next == sum {
            return sum;
        }
        sum = next;
    }
}
