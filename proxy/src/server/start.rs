//! Starts a proxy: binds its ports, and spawns its threads.

use super::link::hello;
use super::listen::listen;
use super::stop_check::StopCheck;
use super::{
    NewWorker, ProxyOptions, Running, ServerError, Shared, accept_and_fetch, accept_tls, serve_metrics,
    stay_registered,
};
use ringfort_net::EVENTS_PAUSE;
use ringfort_net::directory::Directory;
use ringfort_net::system::until_next;
use ringfort_net::system::{boot_us, random, runtime, spawn_thread, wall_us};
use ringfort_net::{EventPublisher, LeaderContact, host_name};
use ringfort_session::clients::Clients;
use ringfort_session::journal;
use ringfort_wire::hello::Channel;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::{Notify, mpsc, watch};

/// Maximum number of accepted sockets queued for one worker. Further connections are closed.
const HANDOVER_MAX: usize = 1024;

/// Runs a proxy until SIGTERM or SIGINT, then [shuts it down gracefully](Running::finish). A second signal ends it at
/// once.
///
/// # Errors
/// The proxy cannot start; see [`ServerError`].
pub fn run(options: ProxyOptions) -> Result<StopCheck, ServerError> {
    let runtime = runtime().map_err(ServerError::Start)?;
    runtime.block_on(async {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate()).map_err(ServerError::Start)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(ServerError::Start)?;
        // Tokio keeps the handler installed after the drop, so SIGHUP does not end the process.
        drop(signal(SignalKind::hangup()).map_err(ServerError::Start)?);
        let tls = options.tls.as_ref().map(|options| Arc::clone(&options.tls));
        let listen = options.listen;
        let place = if listen.ip().is_unspecified() {
            format!("{}:{}", host_name(), listen.port())
        } else if listen.ip().is_loopback() {
            // Every machine may have a proxy at this address.
            format!("{}/{listen}", host_name())
        } else {
            listen.to_string()
        };
        journal().set_source(format!("proxy@{place}"));
        let running = start(options)?;
        let events =
            EventPublisher::new(Arc::<Shared>::clone(&running.shared), hello(Channel::Control, 0, 0, 0));
        let watch_files = async {
            match tls {
                Some(tls) => tls.reload_on_change().await,
                None => core::future::pending().await,
            }
        };
        let check = StopCheck::of(&running);
        let serve = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                never = watch_files => match never {},
            }
            tracing::info!("stopping: answering the commands that were already read");
            tokio::select! {
                () = running.finish() => tracing::info!("stopped"),
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        events.run_until(serve, async || tokio::time::sleep(until_next(EVENTS_PAUSE)).await).await;
        Ok(check)
    })
}

/// Starts the proxy, with a thread for each worker.
///
/// # Errors
/// The proxy cannot start; see [`ServerError`].
pub fn start(options: ProxyOptions) -> Result<Running, ServerError> {
    let (mut running, workers) = start_hosted(options)?;
    for worker in workers {
        let runtime = runtime().map_err(ServerError::Start)?;
        running.threads.push(thread(format!("proxy-{}", worker.number), move || worker.run(&runtime))?);
    }
    Ok(running)
}

/// Starts the proxy, but leaves it to the caller to run each worker, as a [`ProxyWorker`](super::ProxyWorker).
///
/// # Errors
/// The proxy cannot start; see [`ServerError`].
pub fn start_hosted(mut options: ProxyOptions) -> Result<(Running, Vec<NewWorker>), ServerError> {
    if options.seeds.is_empty() {
        return Err(ServerError::NoSeeds);
    }
    options.workers = options.workers.max(1);
    let is_private = options.is_private;
    // One address for both means that there is no plain port.
    let is_tls_only =
        options.tls.as_ref().is_some_and(|tls| tls.listen == options.listen && tls.listen.port() != 0);
    // Bind every port before starting a thread, so that a failure leaves nothing running.
    let (listeners, addr) = if is_private || is_tls_only {
        (Vec::new(), options.listen)
    } else {
        listen(options.listen, &options.front.more_listen)?
    };
    let tls = options
        .tls
        .clone()
        .map(|tls| Ok((tls.tls, listen(tls.listen, &options.front.more_tls_listen)?)))
        .transpose()?;
    let metrics = options.metrics.map(|addr| listen(addr, &[])).transpose()?;
    let clients = Clients::new(options.workers, options.memory_limit.clone());
    clients.set_machine_memory(ringfort_net::process::machine_memory());
    let shared = Arc::new(Shared {
        addr,
        started_us: boot_us(),
        run_id: format!("{:016x}{:016x}{:08x}", random(), random(), random() >> 32),
        clients,
        maps: watch::Sender::new(options.first_map.clone()),
        map_wanted: Notify::new(),
        clock: Default::default(),
        directory: Directory::default(),
        contact: LeaderContact::default(),
        has_unconfirmed: (0..options.workers).map(|_| false.into()).collect(),
        options,
    });
    // A client may be accepted before a worker has seen the map, and `maxclients` must hold for it.
    if let Some(map) = &shared.options.first_map {
        shared.clients.follow(map);
    }
    if !is_private {
        shared.clients.start_ids_at(random());
        shared.clients.require_lease();
    }
    shared.clients.join_cluster_view(random(), wall_us() / 1000);
    shared.clients.set_advertised(shared.options.front.face.clone());
    let (stop, stopped) = watch::channel(false);
    let mut running = Running { shared: Arc::clone(&shared), stop, threads: Vec::new(), workers: Vec::new() };
    let (mut workers, mut new_workers) = (Vec::new(), Vec::new());
    for number in 0..shared.options.workers as u16 {
        let (sender, sockets) = mpsc::channel(HANDOVER_MAX);
        workers.push(sender);
        new_workers.push(NewWorker {
            number,
            shared: Arc::clone(&shared),
            sockets,
            stopped: stopped.clone(),
        });
    }
    running.workers.clone_from(&workers);
    if let Some((tls, (listeners, _))) = tls {
        let (shared, workers, stopped) = (Arc::clone(&shared), workers.clone(), stopped.clone());
        let runtime = runtime().map_err(ServerError::Start)?;
        running.threads.push(thread("proxy-tls".to_owned(), move || {
            runtime.block_on(accept_tls(&shared, listeners, &tls, &workers, stopped));
        })?);
    }
    if let Some((listeners, _)) = metrics {
        let (shared, stopped) = (Arc::clone(&shared), stopped.clone());
        let runtime = runtime().map_err(ServerError::Start)?;
        running.threads.push(thread("proxy-metrics".to_owned(), move || {
            runtime.block_on(serve_metrics(shared, listeners, stopped));
        })?);
    }
    let runtime = runtime().map_err(ServerError::Start)?;
    running.threads.push(thread("proxy-accept".to_owned(), move || {
        let work = accept_and_fetch(&shared, listeners, &workers, stopped);
        if is_private {
            runtime.block_on(work);
        } else {
            runtime.block_on(stay_registered(&shared, work));
        }
    })?);
    Ok((running, new_workers))
}

fn thread(name: String, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, ServerError> {
    spawn_thread(&name, run).map_err(ServerError::Start)
}
