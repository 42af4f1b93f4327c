//! Fuzzes the parsers of JSON text, CBOR, stored documents and paths.
//!
//! - Any bytes yield a result or an error, never a panic.
//! - A parsed document passes the check of snapshots, and its printed text parses to the same document.
//! - Whatever passes that check can be printed.
//! - A parsed path can be matched against any document.

use std::pin::pin;
use std::task::{Context, Waker};

use ringfort_json::{Budget, Error, Matcher, Pace, Path, Syntax, check, parse, parse_cbor, print};

use super::input::Input;

/// The steps after which an input is abandoned. A short path can use up a command's whole budget, which takes seconds.
const STEPS_MAX: usize = 200_000;

struct Steps(usize);

impl Pace for Steps {
    fn count(&mut self, steps: usize) -> bool {
        self.0 += steps;
        self.0 > STEPS_MAX
    }
}

/// Runs the target. Layout: format (1), a path up to the first line break, then a document.
pub fn run(data: &[u8]) {
    let mut input = Input(data);
    let format = input.u8();
    let mut parts = input.rest().splitn(2, |byte| *byte == b'\n');
    let path = Path::parse(parts.next().unwrap_or_default(), Syntax::Extended);
    let bytes = parts.next().unwrap_or_default();
    let mut steps = Steps(0);
    let budget = &mut Budget::new(&mut steps);
    let checks = pin!(async {
        let document = match format % 3 {
            0 => parse(bytes, budget).await?,
            1 => parse_cbor(bytes, budget).await?,
            _ if check(bytes) => {
                let mut text = Vec::new();
                assert_eq!(print(bytes, &mut text, budget).await, Ok(()), "a checked document is printed");
                parse(&text, budget).await?
            }
            _ => return Err(Error::Malformed),
        };
        assert!(check(document.as_bytes()), "a parsed document is valid");
        let mut text = Vec::new();
        assert_eq!(print(document.as_bytes(), &mut text, budget).await, Ok(()));
        let again = parse(&text, budget).await.expect("printed text is JSON");
        assert_eq!(again.as_bytes(), document.as_bytes(), "printed and parsed again");
        Matcher::new(document.root()).select(&path?, budget).await.map(drop)
    });
    let _ = checks.poll(&mut Context::from_waker(Waker::noop()));
}
