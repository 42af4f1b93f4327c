//! The results that are called recorded are those of version 0.6.0.

use super::Rounding::{Correct, Glibc, Libm};
use super::*;
use core::f64::consts::E;

type Function = fn(Rounding, f64, f64) -> f64;

const POW: Function = Rounding::pow;
const EXP: Function = |rounding, x, _| rounding.exp(x);
const LOG: Function = |rounding, x, _| rounding.log(x);
const LOG10: Function = |rounding, x, _| rounding.log10(x);

/// Arguments on which the variants differ, and the results at the levels 9, 10 and 11.
const RECORDS: &[(Function, f64, f64, [f64; 3])] = &[
    // Version 0.6.0 differs from the `libm` crate,
    (POW, 10.0, -5.0, [9.999999999999999e-6, 1e-5, 1e-5]),
    (EXP, 1.0, 0.0, [E.next_up(), E, E]),
    (LOG, 1.09, 0.0, [0.0861776962410524, 0.08617769624105241, 0.08617769624105241]),
    // from the nearest double,
    (POW, 10.0, 23.0, [1e23, 1.0000000000000001e23, 1e23]),
    (EXP, 5.66, 0.0, [287.14864255605437, 287.14864255605437, 287.1486425560543]),
    (LOG10, 1.02, 0.0, [0.00860017176191757, 0.008600171761917567, 0.00860017176191757]),
    // from glibc without FMA,
    (POW, 13.3, 4.0, [31290.072100000005, 31290.07210000001, 31290.07210000001]),
    (EXP, 58.72, 0.0, [3.1752065176195106e25, 3.17520651761951e25, 3.17520651761951e25]),
    // and from glibc with FMA too.
    (LOG, 95.97, 0.0, [4.564035642629536, 4.564035642629537, 4.564035642629537]),
    (LOG10, 96.48, 0.0, [1.984437294796076, 1.9844372947960762, 1.984437294796076]),
];

#[test]
fn each_level_has_its_results() {
    assert_eq!([9, 10, 11].map(|level| Rounding::of(Rules::at(level))), [Libm, Glibc, Correct]);
    for (function, x, y, results) in RECORDS {
        for (rounding, expected) in [Libm, Glibc, Correct].into_iter().zip(results) {
            forget_foreign_results();
            let result = function(rounding, *x, *y);
            assert!(result == *expected || has_foreign_result(), "{rounding:?} of {x} and {y}: {result}");
        }
    }
}

#[test]
#[cfg(all(target_arch = "x86_64", target_env = "gnu"))]
fn glibc_passes_the_check_if_it_uses_fma() {
    assert_eq!(!Glibc.is_unavailable(), is_x86_feature_detected!("fma") && is_x86_feature_detected!("avx2"));
}

#[test]
fn other_functions_fail_the_check() {
    for (pow, exp) in [(libm::pow as fn(_, _) -> _, libm::exp as fn(_) -> _), (pxfm::f_pow, pxfm::f_exp)] {
        assert!(!is_as_recorded(pow, f64::exp) && !is_as_recorded(c_pow, exp));
    }
}

#[test]
fn a_library_that_passes_the_check_has_many_more_recorded_results() {
    let recorded = [
        0x1f96_6fa8_e7ef_a0e2,
        0xeb6d_b3d0_1d3d_3bfb,
        0xc7ae_8a90_5d5e_0eff,
        0xdaea_2fba_65b0_4b0c,
        0xe176_5474_e686_6e5d,
        0x64b0_f8c7_3e10_07ce,
    ];
    assert_eq!(hashes(300, |x, y| Glibc.pow(x, y), |x| Glibc.exp(x)) == recorded, !Glibc.is_unavailable());
}

#[test]
fn logarithms_of_level_10_have_the_recorded_results() {
    let hashes = [LOG, LOG10].map(|function| hash_of_grid(300, &|a, b| function(Glibc, 1e3 * a + b, 0.0)));
    assert_eq!(hashes, [0x885e_9557_c8c8_f5f8, 0x4e9b_82c5_aad5_2c14]);
}

/// The hashes are those of MPFR's results. They hold on every processor, and for every version of `pxfm` that is correct.
#[test]
fn level_11_has_the_nearest_doubles() {
    let nearest = [
        0x9593_db77_406b_4c90,
        0x37e6_1d7f_f4fc_ec90,
        0x6c6a_6833_25d3_0bdb,
        0xbf7d_f297_1dd6_ce42,
        0xb9d8_9feb_e503_7000,
        0x9c01_4c5a_310a_e6f2,
    ];
    assert_eq!(hashes(100, |x, y| Correct.pow(x, y), |x| Correct.exp(x)), nearest);
    let hashes = [LOG, LOG10].map(|function| hash_of_grid(100, &|a, b| function(Correct, 1e3 * a + b, 0.0)));
    assert_eq!(hashes, [0xa94b_1d0c_1dad_a9ec, 0x74bc_4198_40f8_a24a]);
    for n in -320..=308 {
        assert_eq!(Correct.pow(10.0, f64::from(n)), format!("1e{n}").parse::<f64>().unwrap());
    }
}

#[test]
fn all_levels_agree_on_exact_powers() {
    let extremes = [5e-324, 0.5, 1e300, f64::MAX, f64::INFINITY, f64::NAN];
    let numbers = || (0..60).chain(1020..1026).map(f64::from).chain(extremes).flat_map(|x| [x, -x]);
    for (x, y) in numbers().flat_map(|x| numbers().map(move |y| (x, y))) {
        let results = [Libm, Glibc, Correct].map(|rounding| format!("{:?}", rounding.pow(x, y)));
        assert!(!is_exact_power(x, y) || results.iter().all(|it| *it == results[0]), "{x}^{y}: {results:?}");
    }
    assert!(is_exact_power(10.0, 15.0) && is_exact_power(2.0, -52.0) && !is_exact_power(10.0, -1.0));
}
