//! Compares with recorded results of glibc 2.36 on x86-64 with FMA.

use super::{exp, log, log10, pow};

type Function = fn(f64, f64) -> f64;

/// A hash of the results for a grid of arguments from 0 to 1.
fn hash_of(function: Function) -> u64 {
    let grid = || (0..300).map(|n| f64::from(n) / 299.0);
    let results = grid().flat_map(|a| grid().map(move |b| function(a, b)));
    results
        .fold(0, |hash: u64, result| (hash.rotate_left(5) ^ result.to_bits()).wrapping_mul(0x0100_0000_01b3))
}

#[test]
fn powers_have_every_bit_of_glibc() {
    let cases: [(Function, u64); 6] = [
        (|a, b| pow(100.0 * a, 40.0 * b - 20.0), 0x1f96_6fa8_e7ef_a0e2),
        (|a, b| pow((299.0 * a).floor() - 150.0, (299.0 * b).floor() - 150.0), 0xeb6d_b3d0_1d3d_3bfb),
        (|a, b| pow(0.99 + a / 50.0, 1e5 * b), 0xc7ae_8a90_5d5e_0eff),
        (|a, b| pow(9.0 + a, -305.0 - 40.0 * b), 0xdaea_2fba_65b0_4b0c),
        (|a, b| pow(1e-308 * a, 2.2 * b - 1.1), 0xe176_5474_e686_6e5d),
        (|a, b| exp(1500.0 * a - 760.0 + b), 0x64b0_f8c7_3e10_07ce),
    ];
    assert_eq!(cases.map(|(function, _)| hash_of(function)), cases.map(|(_, hash)| hash));
}

/// Replicas of all releases must agree. These hashes are our own, because a few results are not glibc's.
#[test]
fn logarithms_change_only_with_a_feature_level() {
    assert_eq!(
        [hash_of(|a, b| log(1e3 * a + b)), hash_of(|a, b| log10(1e3 * a + b))],
        [0x885e_9557_c8c8_f5f8, 0x4e9b_82c5_aad5_2c14]
    );
}

#[test]
fn round_numbers_give_what_glibc_gives() {
    assert_eq!([pow(10.0, -5.0), pow(10.0, 22.0), pow(10.0, 23.0)], [1e-5, 1e22, 1e23_f64.next_up()]);
    assert_eq!([exp(1.0), log(3.0), log(1.0)], [core::f64::consts::E, 1.098_612_288_668_109_8, 0.0]);
    for n in -300..=300 {
        assert_eq!(log10(format!("1e{n}").parse().unwrap()), f64::from(n));
    }
}

#[test]
fn extreme_arguments_give_what_c_prescribes() {
    let extremes = [0.0, 5e-324, 1.0, 2.0, 4.0, 1e300, f64::MAX, f64::INFINITY, f64::NAN];
    let signed = || extremes.into_iter().flat_map(|x| [x, -x]);
    let is_plain = |x: &f64| !x.is_normal() || x.abs() == 1.0;
    for x in signed() {
        let powers = signed().map(|y| (pow(x, y), libm::pow(x, y)));
        let others = [(exp(x), libm::exp(x)), (log(x), libm::log(x)), (log10(x), libm::log10(x))];
        for (ours, theirs) in powers.chain(others).filter(|(_, theirs)| is_plain(theirs)) {
            assert_eq!(format!("{ours:?}"), format!("{theirs:?}"), "of {x:?}");
        }
    }
}
