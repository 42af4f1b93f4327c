//! `ringfort bench` and `ringfort check`: finds the addresses for `--config`, and runs the load generator.

use std::process::ExitCode;

use ringfort_client::tls;
use ringfort_cluster::config::Config;
use ringfort_loadgen::cli::{ConfigTarget, Tool};
use ringfort_toolkit::access::find::{Target, address_of, connect, decode_map, in_parallel, map_of};
use ringfort_toolkit::terminal::output;

/// The load generator's exit code for a target that it cannot reach. From a check, 1 would mean lost data.
const EXIT_NO_CONNECTION: u8 = 2;

pub(super) fn run(mut tool: Tool) -> ExitCode {
    match tool.config_target().map(find_addresses) {
        Some(Ok(addresses)) => tool.set_addresses(addresses),
        Some(Err(error)) => {
            for line in format!("{error:#}").lines() {
                output::err(&output::labelled("error: ", line, std::io::stderr()));
            }
            return ExitCode::from(EXIT_NO_CONNECTION);
        }
        None => {}
    }
    tool.run()
}

/// Returns the addresses at which the file's cluster answers, and none of another cluster.
fn find_addresses(ConfigTarget { file, tls, is_cluster }: ConfigTarget) -> anyhow::Result<Vec<String>> {
    let (config, file) = Target { config: Some(file), at: None, tls }.file()?;
    let map = decode_map(&map_of(&config, &file)?)?;
    let (candidates, problem) = if is_cluster {
        (map.nodes.iter().map(|node| address_of(node).to_owned()).collect(), "no node answers: leave out")
    } else {
        (proxy_addresses(&config), "no proxy answers: start one, or add")
    };
    let own = in_parallel(&candidates, |address| connect(address).is_ok().then(|| address.clone()));
    let own: Vec<String> = own.into_iter().flatten().collect();
    anyhow::ensure!(!own.is_empty(), "the cluster of {file} is running, but {problem} --cluster");
    Ok(own)
}

/// The separate proxy comes first, because `--nemesis kill-proxy` acts on the first address.
fn proxy_addresses(config: &Config) -> Vec<String> {
    let is_tls = tls::installed().is_some();
    let separate = config.proxy.iter().filter_map(|proxy| proxy.address(is_tls));
    let of_nodes = config.nodes.iter().filter_map(|node| {
        let (key, address) = if is_tls { ("tls_proxy", node.tls_proxy?) } else { ("proxy", node.proxy?) };
        if !address.ip().is_unspecified() {
            return Some(node.hosts.written(key, address));
        }
        // A port that listens on all addresses is reached by the host that its node advertises.
        node.hosts
            .named(key, address)
            .or_else(|| Some(format!("{}:{}", node.advertised_client().rsplit_once(':')?.0, address.port())))
    });
    separate.chain(of_nodes).collect()
}
