//! The read-only page at `/` of every metrics address.
//!
//! The page is the files in `page/files/`, which the binary embeds. They draw `/page.json`, for which the process asks every
//! node over a control link (`page/report.rs`). All viewers share one such report for as long as it is fresh, so they cost
//! the cluster no more than one. Each gets the part that its user has the rights to ([`page_json`]).

mod report;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ringfort_cluster::config::Config;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::http::{Request, Response};
use ringfort_net::page::{Page, Process};
use ringfort_ring::NodeId;
use ringfort_session::clients::printable;
use ringfort_session::viewers::{Refusal, Viewer, page_json};
use ringfort_wire::ClusterMap;
use serde::Serialize;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The environment variable in which `ringfort up` tells its children the folder of their logs. It is empty if there is none.
pub const LOG_DIR_VARIABLE: &str = "RINGFORT_UP_LOG_DIR";

/// Most events of one kind that a node sends for the timeline. Several nodes report one loss, so they make fewer rows.
pub(crate) const EVENTS_PER_KIND: usize = 16;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Serves the page after the browser has asked for a user. At `/` it does not ask while it has one, or `default` will do.
const LOGIN_PATH: &str = "/login";

/// The path, media type and content of each file.
const FILES: [(&str, &str, &str); 10] = [
    ("/", "text/html; charset=utf-8", include_str!("page/files/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("page/files/page.css")),
    ("/icon.svg", "image/svg+xml", include_str!("page/files/icon.svg")),
    ("/page.js", SCRIPT, include_str!("page/files/page.js")),
    ("/advice.js", SCRIPT, include_str!("page/files/advice.js")),
    ("/dom.js", SCRIPT, include_str!("page/files/dom.js")),
    ("/pictures.js", SCRIPT, include_str!("page/files/pictures.js")),
    ("/plots.js", SCRIPT, include_str!("page/files/plots.js")),
    ("/tables.js", SCRIPT, include_str!("page/files/tables.js")),
    ("/timeline.js", SCRIPT, include_str!("page/files/timeline.js")),
];

const STARTING: &str = "this process is starting, and has no current cluster map yet";
const UNAUTHENTICATED: &str = "give the name and the password of a user who may run RINGFORT NODE";
const WRONG_LOGIN: &str = "the name or the password is wrong, or the user is off: open /login to try again";
const NOT_PERMITTED: &str = "this user may not run RINGFORT NODE: open /login to sign in as another";
const PROTECTED: &str = "without a password, the page is served only on loopback: set password_file, and run `ringfort users --reset-default`";
const UNENCRYPTED: &str = "this cluster requires TLS, which this port lacks, so the page is served only to its own machine: open it through a tunnel, such as `ssh -L`";
const UNKNOWN_HOST: &str = "without a password, the page is served only at an IP address, `localhost` or a name from the config file";

/// The state of one process's page.
struct State {
    server: Server,
    /// The hosts in the config file's addresses, in lower case.
    hosts: Vec<String>,
    /// The last report, and when it is stale.
    report: Mutex<Option<(String, Instant)>>,
    /// Whether the last request for the document has made a browser ask for a user.
    has_asked: AtomicBool,
}

/// What the page must know of its process to suggest commands that work there.
#[derive(Debug, Serialize)]
struct Server {
    /// `None` for a proxy.
    node: Option<NodeId>,
    /// What starts the processes: `up`, `systemd`, `kubernetes` or `shell`.
    launcher: &'static str,
    /// The command that runs this program.
    program: &'static str,
    /// The config file, as a word of the shell.
    config: String,
    /// The folder in which `ringfort up` keeps the logs, as a word of the shell; `None` if they go to its stderr.
    log_dir: Option<String>,
    /// Whether the cluster ports speak only TLS.
    needs_tls: bool,
}

/// Creates the page of a node, or of a proxy if `node` is `None`. `file` is the path of `config`.
pub fn new(config: &Config, file: &Path, node: Option<&NodeId>, is_under_up: bool) -> Page {
    let server = Server {
        node: node.cloned(),
        needs_tls: config.needs_tls(),
        launcher: if is_under_up { "up" } else { launcher() },
        program: ringfort_toolkit::terminal::program::typed(),
        config: ringfort_toolkit::terminal::program::word(file),
        log_dir: std::env::var_os(LOG_DIR_VARIABLE)
            .filter(|folder| !folder.is_empty())
            .map(|folder| ringfort_toolkit::terminal::program::word(Path::new(&folder))),
    };
    let hosts =
        config.nodes.iter().map(|node| &node.hosts).chain(config.proxy.as_ref().map(|proxy| &proxy.hosts));
    let hosts = hosts.flat_map(|hosts| hosts.written_hosts()).map(str::to_ascii_lowercase).collect();
    let state = Arc::new(State { server, hosts, report: Mutex::default(), has_asked: false.into() });
    Arc::new(move |request, process| Box::pin(Arc::clone(&state).answer(request, process)))
}

fn launcher() -> &'static str {
    let cgroup = crate::platform::cgroups();
    if ["/ringfort-node@", "/ringfort-proxy.service"].iter().any(|unit| cgroup.contains(unit)) {
        "systemd"
    } else if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        "kubernetes"
    } else {
        "shell"
    }
}

impl State {
    async fn answer(self: Arc<Self>, request: Request, process: Arc<dyn Process>) -> Option<Response> {
        let wanted = if request.path == LOGIN_PATH { "/" } else { &request.path };
        let file = FILES.iter().find(|(path, ..)| *path == wanted);
        if file.is_none() && request.path != "/page.json" {
            return None;
        }
        let mut verdict = self.admit(&request, &*process);
        if wanted == "/" {
            verdict = self.ask_for_user(&request, verdict);
        }
        Some(match (verdict, file) {
            // The files hold nothing of the cluster, and can show that the process is starting.
            (Ok(_) | Err(Response { status: 503, .. }), Some((_, content_type, body))) => {
                Response { status: 200, content_type, body: (*body).to_owned() }
            }
            (Ok((map, viewer)), None) => {
                let user = serde_json::json!(request.credentials.as_ref().map(|(user, _)| printable(user)));
                let for_viewer = |report| {
                    let json = page_json(report, viewer, SystemClock.now().wall_ms)?;
                    Ok(format!(r#"{{"user":{user},{}"#, &json[1..]))
                };
                match self.report(&map, &*process).await.and_then(for_viewer) {
                    Ok(body) => Response { status: 200, content_type: "application/json", body },
                    Err(error) => Response::text(503, &format!("{error:#}")),
                }
            }
            (Err(refusal), _) => refusal,
        })
    }

    /// Decides whether a request may see the cluster, and returns the map by which it may, and its viewer.
    fn admit(&self, request: &Request, process: &dyn Process) -> Result<(Arc<ClusterMap>, Viewer), Response> {
        // This comes first, because a 401 would make the browser ask for a password and send it unencrypted.
        if self.server.needs_tls && !is_from_this_machine(request) {
            return Err(Response::text(403, UNENCRYPTED));
        }
        let map = process.map().ok_or_else(|| Response::text(503, STARTING))?;
        let credentials = request.credentials.as_ref().map(|(user, password)| (&user[..], &password[..]));
        if request.path == LOGIN_PATH && credentials.is_none() {
            return Err(Response::text(401, UNAUTHENTICATED));
        }
        let verdict = Viewer::admit(process.clients(), &map, credentials, request.is_loopback);
        // A browser's first request never has credentials, so that is no failed login.
        if let (Err(refusal), Some((user, _))) = (&verdict, credentials) {
            // Each port of a node has its own ACL LOG, and an operator may watch either.
            for clients in [Some(process.clients()), process.proxy_clients()].into_iter().flatten() {
                refusal.log(clients, user, &request.address, SystemClock.now().wall_ms);
            }
        }
        match verdict {
            Ok(viewer) if viewer.has_password() || is_known_host(&request.host, &self.hosts) => {
                Ok((map, viewer))
            }
            Ok(_) => Err(Response::text(403, UNKNOWN_HOST)),
            Err(Refusal::Protected) => Err(Response::text(403, PROTECTED)),
            Err(Refusal::Suspended) => Err(Response::text(503, STARTING)),
            Err(_) if credentials.is_none() => Err(Response::text(401, UNAUTHENTICATED)),
            Err(Refusal::Login) => Err(Response::text(401, WRONG_LOGIN)),
            // After a 401 the browser would show its box again, and not the cause.
            Err(Refusal::Command) => Err(Response::text(403, NOT_PERMITTED)),
        }
    }

    /// Refuses a login that the viewer has not just typed. A browser sends the user that it has by itself, and asks for
    /// another only after a 401.
    fn ask_for_user<T>(&self, request: &Request, mut verdict: Result<T, Response>) -> Result<T, Response> {
        let asks = |verdict: &Result<T, Response>| matches!(verdict, Err(Response { status: 401, .. }));
        // Where TLS is required, another machine must not be asked for a password.
        let may_ask = !self.server.needs_tls || is_from_this_machine(request);
        if request.path == LOGIN_PATH && may_ask && !asks(&verdict) && !self.has_asked.load(Relaxed) {
            verdict = Err(Response::text(401, UNAUTHENTICATED));
        }
        self.has_asked.store(asks(&verdict), Relaxed);
        verdict
    }

    /// Returns the last report if it is fresh, and otherwise gathers a new one while other viewers wait.
    async fn report(&self, map: &ClusterMap, process: &dyn Process) -> anyhow::Result<String> {
        let mut last = self.report.lock().await;
        let (body, _) = match last.take().filter(|(_, stale_at)| Instant::now() < *stale_at) {
            Some(fresh) => last.insert(fresh),
            None => {
                let body = report::gather(map, process, &self.server).await?;
                last.insert((body, Instant::now() + report::interval(map)))
            }
        };
        Ok(body.clone())
    }
}

/// Whether a request has crossed no network. The port often listens only at the machine's own address, and the end of a
/// tunnel then connects from that address.
fn is_from_this_machine(request: &Request) -> bool {
    let ip = |address: &str| address.parse::<SocketAddr>().ok().map(|address| address.ip());
    request.is_loopback
        || ip(&request.address.peer).is_some_and(|peer| Some(peer) == ip(&request.address.local))
}

/// Whether the header `Host` names this cluster. Any other name may be that of a web site which has pointed it at this
/// address, so that its scripts can read the page through a visitor's browser (DNS rebinding).
fn is_known_host(header: &str, hosts: &[String]) -> bool {
    let has_port = |(_, port): &(&str, &str)| port.bytes().all(|byte| byte.is_ascii_digit());
    let host = header.rsplit_once(':').filter(has_port).map_or(header, |(host, _)| host).to_ascii_lowercase();
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || hosts.contains(&host)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct WithoutMap;

    impl Process for WithoutMap {
        fn map(&self) -> Option<Arc<ClusterMap>> {
            None
        }
        fn clients(&self) -> &ringfort_session::clients::Clients {
            unreachable!("no viewer is judged without a map")
        }
        fn directory(&self) -> &ringfort_net::directory::Directory {
            unreachable!("no node is asked without a map")
        }
        fn secret(&self) -> Option<&ringfort_wire::PeerSecret> {
            None
        }
    }

    #[test]
    fn a_cluster_that_requires_tls_asks_no_other_machine_for_a_password() {
        for (needs_tls, peer, status) in [
            (true, "192.0.2.2:5", 403),
            (true, "192.0.2.1:5", 503),
            (true, "127.0.0.1:5", 503),
            (false, "192.0.2.2:5", 503),
        ] {
            let server = Server {
                node: None,
                launcher: "shell",
                program: "ringfort",
                config: String::new(),
                log_dir: None,
                needs_tls,
            };
            let state =
                State { server, hosts: Vec::new(), report: Mutex::default(), has_asked: false.into() };
            let head = b"GET /login HTTP/1.1\r\nHost: localhost\r\n\r\n";
            let mut request = Request::parse(head, peer.starts_with("127.")).unwrap().unwrap();
            request.address.peer = peer.into();
            request.address.local = "192.0.2.1:7300".into();
            assert_eq!(state.admit(&request, &WithoutMap).err().map(|refusal| refusal.status), Some(status));
        }
    }

    #[test]
    fn only_addresses_and_the_names_of_the_file_are_known_hosts() {
        let is_known = |header| is_known_host(header, &["cache-1".to_owned()]);
        assert!(
            ["127.0.0.1:7300", "[::1]:80", "[::1]", "LOCALHOST", "Cache-1:7300"].into_iter().all(is_known)
        );
        assert!(!["", "cache-2", "localhost.example", "127.0.0.1.example:7300"].into_iter().any(is_known));
    }

    #[test]
    fn every_file_that_another_names_is_served() {
        for (_, _, text) in FILES {
            for name in text.split("\"./").skip(1).filter_map(|rest| rest.split('"').next()) {
                assert!(name == "page.json" || FILES.iter().any(|(path, ..)| path[1..] == *name), "{name}");
            }
        }
    }
}
