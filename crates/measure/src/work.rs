//! Checks that every command is charged for the work that it does.
//!
//! Each case of `crates/measure/work/cases.txt` runs on each shape of data.
//!
//! | checked | by |
//! | --- | --- |
//! | Every command that reaches the store has a case. | the tests |
//! | The charge is the same for any slice size, after a restore, and while a reader shares the value. | the tests |
//! | The charge at each feature level is the one in `crates/measure/work/charges.txt`. | the tests |
//! | A step takes at most four times the CPU time of a step of LPOS, no slice is long, and the default budget ends loops soon. | [`timing`] |
//!
//! `ringfort-measure --charges` prints the charges to record. The charges of a released level must never change: replicas of two
//! versions would end a script at different points.

mod cases;
mod data;
mod replica;
#[cfg(test)]
mod tests;
pub mod timing;

use cases::Case;
use data::{Data, Scale, Shape};
use replica::Replica;
use ringfort_resp::level;
use std::fmt::Write as _;

/// The feature levels at which scripts are charged differently. A case of a newer type runs at that type's level.
const LEVELS: [u16; 2] = [level::SCRIPTS, level::BOUNDS];

/// Number of steps that a node executes in one slice.
const SLICE_STEPS: usize = 2048;

/// Computes the contents of `crates/measure/work/charges.txt`.
pub fn charges() -> String {
    let mut text = format!(
        "# Charges at the levels {LEVELS:?}, each for the shapes {:?}. Written by `ringfort-measure --charges`.\n",
        Shape::ALL
    );
    let mut all_data = Shape::ALL.map(|shape| Data::new(shape, Scale::QUICK));
    for case in Case::all() {
        for level in LEVELS.map(|level| level.max(case.level_min())) {
            for data in &mut all_data {
                let prepared = case.prepare(data);
                let charge = Replica::with(level.min(prepared.level_max), &prepared.setup)
                    .run(&prepared, usize::MAX)
                    .charge;
                write!(text, "{charge} ").expect("a String takes every write");
            }
            text.push_str("| ");
        }
        writeln!(text, "{}", case.line).expect("a String takes every write");
    }
    text
}
