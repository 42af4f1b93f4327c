//! Tests in which a process must do much within one of the product's timeouts, and which therefore run one at a time.
//!
//! Beside five other clusters on a busy machine, a node gets a few percent of a core. Tests start in the order of their names,
//! so these come last, and nothing waits behind them.

use crate::support::machine::alone;
use crate::{commands, connections};

#[test]
fn large_values_are_renamed() {
    alone(commands::any_keys::large_values_are_renamed);
}

#[test]
fn a_transaction_may_read_and_write_more_than_one_message() {
    alone(commands::distributed::a_transaction_may_read_and_write_more_than_one_message);
}

#[test]
fn large_values_pass_and_too_large_ones_do_not() {
    alone(connections::limits::large_values_pass_and_too_large_ones_do_not);
}

#[test]
fn everything_too_much_at_once_loses_nothing_and_stays_in_bounds() {
    alone(connections::overload::everything_too_much_at_once_loses_nothing_and_stays_in_bounds);
}

#[test]
fn a_pipeline_of_writes_with_large_replies_is_answered_and_fills_no_node() {
    alone(connections::large_replies::a_pipeline_of_writes_with_large_replies_is_answered_and_fills_no_node);
}

#[test]
fn no_link_keeps_the_memory_of_a_large_value() {
    alone(connections::limits::no_link_keeps_the_memory_of_a_large_value);
}

#[test]
fn large_values_pass_by_tls() {
    alone(connections::tls::large_values_pass_by_tls);
}

#[test]
fn a_very_large_command_takes_effect_wholly_or_not_at_all() {
    alone(connections::large_inputs::a_very_large_command_takes_effect_wholly_or_not_at_all);
}
