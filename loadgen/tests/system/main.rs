//! Tests the load generator against mock servers that run inside the test process.

mod check;
mod cli;
mod compare;
mod cross_slot;
mod deliveries;
mod load;
mod manual;
mod order;
mod replay;
mod server;
mod transactions;

/// Runs the binary to its end.
fn run(args: impl IntoIterator<Item = impl AsRef<std::ffi::OsStr>>) -> std::process::Output {
    std::process::Command::new(env!("CARGO_BIN_EXE_ringfort-loadgen")).args(args).output().expect("it runs")
}
