//! A small HTTP/1.1 responder for metrics, health and the page: GET and HEAD, one request on each connection, everything bounded.

use crate::accept::ACCEPT_PAUSE;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use core::convert::Infallible;
use core::future::poll_fn;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use ringfort_session::clients::Address;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Longest head of a request, bytes; a longer one is answered 431.
const HEAD_BYTES_MAX: usize = 8 << 10;
/// Most headers of a request. A browser behind a gateway sends about 30.
const HEADERS_MAX: usize = 100;
/// Maximum number of concurrent connections. A further one replaces the oldest that is not being answered, or else waits
/// in the listener's backlog.
const CONNECTIONS_MAX: usize = 32;
/// Maximum lifetime of a connection.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum bytes of unread input that are drained before closing, so that a reset does not destroy the response.
const DRAIN_BYTES_MAX: u64 = 64 << 10;
/// Lets a browser load scripts, styles and data from this address only, and run nothing that is written into a page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The status code, such as 200.
    pub status: u16,
    /// The media type of the body.
    pub content_type: &'static str,
    /// The body.
    pub body: String,
}

impl Response {
    /// A response whose body is one line of text.
    pub fn text(status: u16, line: &str) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", body: format!("{line}\n") }
    }
}

/// The parts of a GET or HEAD request that a response may depend on.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// The path, without the query.
    pub path: String,
    /// The header `Host`, with its port if it has one. Empty if there is none.
    pub host: String,
    /// The user and the password of HTTP Basic authentication (RFC 7617).
    pub credentials: Option<(Vec<u8>, Vec<u8>)>,
    /// Whether the connection comes from a loopback address.
    pub is_loopback: bool,
    /// The two ends of the connection, for ACL LOG.
    pub address: Address,
    is_head: bool,
}

impl Request {
    /// Parses the head of a request. Returns `None` while it is incomplete.
    ///
    /// # Errors
    /// The response that refuses the request.
    pub fn parse(bytes: &[u8], is_loopback: bool) -> Result<Option<Self>, Response> {
        let too_long = || Response::text(431, "the head of the request is too long");
        let bad = || Response::text(400, "this is not an HTTP/1.1 request");
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut headers);
        match head.parse(&bytes[..bytes.len().min(HEAD_BYTES_MAX)]) {
            Ok(httparse::Status::Complete(_)) => {}
            Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES_MAX => return Ok(None),
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => return Err(too_long()),
            Err(_) => return Err(bad()),
        }
        let target = head.path.filter(|target| target.starts_with('/')).ok_or_else(bad)?;
        if !matches!(head.method, Some("GET" | "HEAD")) {
            return Err(Response::text(405, "only GET and HEAD"));
        }
        let header = |name: &str| {
            let header = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
            core::str::from_utf8(header.value).ok()
        };
        Ok(Some(Self {
            path: target.split('?').next().unwrap_or(target).to_owned(),
            host: header("host").unwrap_or_default().to_owned(),
            credentials: header("authorization").and_then(basic_credentials),
            is_loopback,
            address: Address::default(),
            is_head: head.method == Some("HEAD"),
        }))
    }
}

fn basic_credentials(authorization: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    let (_, encoded) =
        authorization.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let mut user = BASE64.decode(encoded.trim()).ok()?;
    let password = user.split_off(user.iter().position(|byte| *byte == b':')? + 1);
    user.pop();
    Some((user, password))
}

/// Answers requests for as long as it is polled. `handler` returns `None` for 404.
pub async fn serve<F: Future<Output = Option<Response>>>(
    listener: TcpListener,
    handler: impl Fn(Request) -> F,
) -> Infallible {
    serve_within(TIMEOUT, listener, handler).await
}

async fn serve_within<F: Future<Output = Option<Response>>>(
    limit: Duration,
    listener: TcpListener,
    handler: impl Fn(Request) -> F,
) -> Infallible {
    let mut connections: Vec<Connection<_>> = Vec::new();
    loop {
        // Silent connections must not keep a health probe waiting, or its sender may have a healthy node killed.
        let idle =
            |connections: &[Connection<_>]| connections.iter().position(|it| !it.is_busy.load(Relaxed));
        let has_room = connections.len() < CONNECTIONS_MAX || idle(&connections).is_some();
        tokio::select! {
            // A new connection's request is read before the next connection can replace it.
            biased;
            () = poll_fn(|context| poll_all(&mut connections, context)) => {}
            accepted = listener.accept(), if has_room => match accepted {
                Ok((stream, from)) => {
                    if let Some(oldest) = idle(&connections).filter(|_| connections.len() >= CONNECTIONS_MAX) {
                        connections.remove(oldest);
                    }
                    let (is_busy, is_loopback) = (Arc::default(), from.ip().to_canonical().is_loopback());
                    let exchange = exchange(stream, is_loopback, Arc::clone(&is_busy), &handler);
                    connections.push(Connection { exchange: Box::pin(tokio::time::timeout(limit, exchange)), is_busy });
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    tracing::warn!(%error, "the metrics port cannot accept");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

struct Connection<F> {
    exchange: Pin<Box<F>>,
    /// Whether the request has arrived, and its response is not written yet.
    is_busy: Arc<AtomicBool>,
}

/// Advances all connections, and removes those that have ended, keeping the order. Ready if there was one.
fn poll_all<F: Future>(connections: &mut Vec<Connection<F>>, context: &mut Context<'_>) -> Poll<()> {
    let before = connections.len();
    connections.retain_mut(|connection| connection.exchange.as_mut().poll(context).is_pending());
    if connections.len() < before { Poll::Ready(()) } else { Poll::Pending }
}

/// Reads one request and answers it.
async fn exchange<F: Future<Output = Option<Response>>>(
    mut stream: TcpStream,
    is_loopback: bool,
    is_busy: Arc<AtomicBool>,
    handler: &impl Fn(Request) -> F,
) -> io::Result<()> {
    let mut head = Vec::with_capacity(HEAD_BYTES_MAX);
    let (response, is_head) = loop {
        if stream.read_buf(&mut head).await? == 0 {
            return Ok(());
        }
        match Request::parse(&head, is_loopback) {
            Ok(None) => {}
            Ok(Some(mut request)) => {
                request.address = Address::of(&stream);
                is_busy.store(true, Relaxed);
                let (is_head, response) = (request.is_head, handler(request).await);
                let missing = || Response::text(404, "nothing here; try /metrics or /health");
                break (response.unwrap_or_else(missing), is_head);
            }
            Err(refusal) => break (refusal, false),
        }
    };
    stream.write_all(&encode(&response, is_head)).await?;
    stream.shutdown().await?;
    is_busy.store(false, Relaxed);
    tokio::io::copy(&mut stream.take(DRAIN_BYTES_MAX), &mut tokio::io::sink()).await?;
    Ok(())
}

fn encode(response: &Response, is_head: bool) -> Vec<u8> {
    let reason = match response.status {
        200 => "OK",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        431 => "Request Header Fields Too Large",
        _ => "Service Unavailable",
    };
    let demand = match response.status {
        401 => "WWW-Authenticate: Basic realm=\"Ringfort\", charset=\"UTF-8\"\r\n",
        405 => "Allow: GET, HEAD\r\n",
        _ => "",
    };
    let mut bytes = format!(
        "HTTP/1.1 {} {reason}\r\nContent-Type: {}\r\nContent-Length: {}\r\n{demand}Cache-Control: no-store\r\n\
         Content-Security-Policy: {POLICY}\r\nX-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n",
        response.status,
        response.content_type,
        response.body.len()
    )
    .into_bytes();
    if !is_head {
        bytes.extend_from_slice(response.body.as_bytes());
    }
    bytes
}

/// The JSON response to a health check: 200 without a `reason`, and 503 with one.
pub fn health(state: &str, reason: Option<&str>) -> Response {
    let status = if reason.is_some() { 503 } else { 200 };
    let body = match reason {
        None => serde_json::json!({ "status": "ok", "state": state }),
        Some(reason) => serde_json::json!({ "status": "unavailable", "state": state, "reason": reason }),
    };
    Response { status, content_type: "application/json", body: format!("{body}\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn handler(request: Request) -> Option<Response> {
        (request.path == "/a").then(|| health("up", None))
    }

    fn parse(head: &str) -> Result<Request, Response> {
        Request::parse(format!("{head}\r\n\r\n").as_bytes(), true)
            .map(|request| request.expect("it is complete"))
    }

    #[test]
    fn only_get_and_head_are_taken() {
        let path = |head| parse(head).map(|request| request.path).map_err(|refusal| refusal.status);
        assert_eq!(path("GET /a?x=y HTTP/1.0"), Ok("/a".to_owned()));
        assert_eq!(path("POST /a HTTP/1.1"), Err(405));
        for bad in ["GET", "GET /a", "GET a HTTP/1.1", "GET /a HTTP/2", "GET  /a HTTP/1.1", "*1 $4 PING x"] {
            assert_eq!(path(bad), Err(400), "{bad}");
        }
        assert!(parse("HEAD /a HTTP/1.1").unwrap().is_head);
    }

    #[test]
    fn a_password_may_have_a_colon() {
        let of = |value| parse(&format!("GET / HTTP/1.1\r\nauthorization: {value}")).unwrap().credentials;
        assert_eq!(of("Basic YTpiOmM="), Some((b"a".to_vec(), b"b:c".to_vec())));
        assert_eq!(["Bearer YTpiOmM=", "Basic YQ==", "Basic !", "Basic"].map(of), [None, None, None, None]);
    }

    #[test]
    fn a_head_has_the_length_but_no_body() {
        let response = health("loading", Some("it reads its data"));
        let (whole, head) = (encode(&response, false), encode(&response, true));
        assert!(whole.starts_with(&head) && whole.ends_with(response.body.as_bytes()));
        assert!(String::from_utf8(head).unwrap().starts_with("HTTP/1.1 503 Service Unavailable\r\n"));
        assert_eq!(
            response.body,
            "{\"reason\":\"it reads its data\",\"state\":\"loading\",\"status\":\"unavailable\"}\n"
        );
        let refused = String::from_utf8(encode(&parse("PUT /a HTTP/1.1").err().unwrap(), false)).unwrap();
        assert!(refused.contains("\r\nAllow: GET, HEAD\r\n"));
    }

    #[test]
    fn silent_connections_keep_no_request_waiting() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let server = tokio::spawn(serve_within(Duration::from_secs(3600), listener, handler));
            let mut streams = Vec::new();
            for _ in 0..2 * CONNECTIONS_MAX {
                streams.push(TcpStream::connect(address).await.unwrap());
            }
            let (mut last, mut answer) = (streams.pop().unwrap(), String::new());
            last.write_all(b"GET /a HTTP/1.1\r\n\r\n").await.unwrap();
            last.read_to_string(&mut answer).await.unwrap();
            assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"));
            assert_eq!(streams[0].read(&mut [0]).await.unwrap(), 0);
            server.abort();
        });
    }

    #[test]
    fn slow_and_long_requests_are_disconnected() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let ask = async |limit, request: &[u8]| {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
                let server = tokio::spawn(serve_within(limit, listener, handler));
                stream.write_all(request).await.unwrap();
                let mut answer = String::new();
                stream.read_to_string(&mut answer).await.unwrap();
                server.abort();
                answer
            };
            assert_eq!(ask(Duration::from_millis(20), b"GET /a HTTP/1.1\r\n").await, "");
            let long = [&b"GET /a HTTP/1.1\r\nX: "[..], &[b'x'; 2 * HEAD_BYTES_MAX]].concat();
            assert!(ask(TIMEOUT, &long).await.starts_with("HTTP/1.1 431 "));
            assert!(ask(TIMEOUT, b"GET /b HTTP/1.1\r\n\r\n").await.starts_with("HTTP/1.1 404 "));
            assert!(ask(TIMEOUT, b"GET /a HTTP/1.1\r\n\r\n").await.starts_with("HTTP/1.1 200 OK\r\n"));
        });
    }
}
