//! `ringfort-loadgen`: measures and checks a server that speaks the Redis protocol.

use std::process::ExitCode;

fn main() -> ExitCode {
    // Abort on any panic: a run that has lost a thread would report wrong numbers, or never end.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
    ringfort_loadgen::cli::main()
}
