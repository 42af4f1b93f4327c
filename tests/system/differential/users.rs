//! Gives a user random rules on both servers, and compares what they print and what they deny: by ACL DRYRUN, for real,
//! inside MULTI and in a script. Redis 7.0 words every denial differently, so this needs Redis 8.8.

use super::generator::{Generator, VERSION, Words, shown};
use super::number;
use crate::support::client::{Client, encode};
use crate::support::cluster::Cluster;
use crate::support::redis::Redis;
use ringfort_resp::commands::{self, CommandSpec, acl_categories};

/// Commands that are compared for each set of rules.
const COMMANDS_PER_USER: u64 = 60;

/// The prefixes of the keys. They lie in two slots, so that scripts run in partitions and in the proxy.
const TAGS: [&str; 3] = ["{t}a", "{t}b", "{u}"];
const KEY_PATTERNS: [&str; 9] =
    ["{t}a*", "{t}b*", "{t}*", "{u}*", "*1", "{?}*", "{[t-u]}[ab]*[0-4]", "{t}a1", "*[^2]"];
const CHANNEL_PATTERNS: [&str; 5] = ["c*", "c1", "?1", "[cd]2", "d*"];
const OTHER_RULES: &str = "allkeys ~* allchannels &* +@all +@all allcommands -@all resetkeys resetchannels +select|1 \
                           +get|{t}a1 +ping|c1 clearselectors skip-sanitize-payload +nosuch %X~a -get|a ~";

/// Calls a command from a script, and returns its error, if any.
const SCRIPT: &str =
    "local reply = redis.pcall(unpack(ARGV)) return type(reply) == 'table' and reply.err and reply or 1";

/// The rows that Redis lacks, or that it has moved to other categories since 7.0.
fn is_comparable(spec: &CommandSpec) -> bool {
    ![
        "lock.",
        "json.",
        "bf.",
        "ringfort",
        "delifeq",
        "client|capa",
        "client|order",
        "client|acknowledge",
        "wait",
    ]
    .iter()
    .any(|name| spec.name.starts_with(name))
}

/// One connection to each server.
struct Both([Client; 2]);

impl Both {
    fn ask(&mut self, words: &[&[u8]]) -> [String; 2] {
        self.0.each_mut().map(|client| {
            client.send(&encode(words)).expect("the server reads");
            String::from_utf8_lossy(&client.try_reply().expect("the server answers")).into_owned()
        })
    }

    fn call(&mut self, line: &str) -> [String; 2] {
        self.ask(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }
}

struct Run {
    generator: Generator,
    rows: Vec<&'static CommandSpec>,
    admin: Both,
    user: Both,
    /// The user's rules, for messages.
    rules: String,
    differences: Vec<String>,
    compared: u64,
    denied: u64,
}

impl Run {
    fn rule(&mut self, is_in_selector: bool) -> String {
        let random = &mut self.generator;
        let sign = random.one_of(&["+", "+", "-"]);
        match random.random(12) {
            0..=2 => match random.one_of(acl_categories()) {
                // Redis has these categories only with its modules.
                "json" | "bloom" => self.rule(is_in_selector),
                category => format!("{sign}@{category}"),
            },
            3..=4 => format!("{sign}{}", random.one_of(&self.rows).name),
            5..=7 => format!(
                "{}{}",
                random.one_of(&["~", "~", "%R~", "%W~", "%rw~"]),
                random.one_of(&KEY_PATTERNS)
            ),
            8 => format!("&{}", random.one_of(&CHANNEL_PATTERNS)),
            9 if !is_in_selector => {
                let rules: Vec<_> = (0..=random.random(5)).map(|_| self.rule(true)).collect();
                format!("({})", rules.join(" "))
            }
            _ => random.one_of(&OTHER_RULES.split(' ').collect::<Vec<_>>()).to_owned(),
        }
    }

    fn change_user(&mut self) {
        let start = self.generator.one_of(&[
            "resetkeys",
            "clearselectors resetkeys resetchannels +@all",
            "resetchannels -@all",
        ]);
        let rules: Vec<_> = (0..=self.generator.random(8)).map(|_| self.rule(false)).collect();
        // The user keeps what this test needs to send its commands.
        let command = format!("ACL SETUSER u {start} {} +eval +multi +discard", rules.join(" "));
        let replies = self.admin.call(&command);
        self.compare(&command, replies);
        let replies = self.admin.call("ACL GETUSER u");
        self.rules = replies[1].replace("\r\n", " ");
        self.compare("ACL GETUSER", replies);
    }

    /// Compares DRYRUN for any row of the command table. It is not executed, since it may block or change the server.
    fn compare_row(&mut self) {
        let spec = self.generator.one_of(&self.rows);
        let mut words: Words = spec.name.split('|').map(Vec::from).collect();
        let len =
            u64::from(spec.arity.unsigned_abs()) + if spec.arity < 0 { self.generator.random(3) } else { 0 };
        // Options that name keys are left to the generator, which makes sense of them.
        let has_options = spec.flags.contains(&"movablekeys") || !spec.subcommands.is_empty();
        while (words.len() as u64) < len {
            words.push(self.generator.one_of(&["c1", "d2", "c*", "{t}a1", "{t}b2", "{u}3", "1"]).into());
        }
        if !has_options {
            self.compare_dry_run(&words);
        }
    }

    fn compare_dry_run(&mut self, words: &Words) {
        let replies = self.admin.ask(&prefixed(&[b"ACL", b"DRYRUN", b"u"], words));
        self.compare(&format!("DRYRUN {}", shown(words)), replies);
    }

    /// Sends a command as the user, in one of three ways, and compares only whether and why it is denied.
    fn compare_outcome(&mut self, words: &Words) {
        // MULTI queues a malformed command, and so does not show that it would be refused.
        let ways = if has_unclear_keys(words) { 2 } else { 3 };
        let (way, replies) = match self.generator.random(ways) {
            0 => ("alone", self.user.ask(&prefixed(&[], words))),
            1 => ("in a script", self.user.ask(&prefixed(&[b"EVAL", SCRIPT.as_bytes(), b"0"], words))),
            _ => {
                self.user.call("MULTI");
                let replies = self.user.ask(&prefixed(&[], words));
                self.user.call("DISCARD");
                ("in MULTI", replies)
            }
        };
        let is_denial =
            |reply: &String| reply.starts_with("-NOPERM") || reply.starts_with("-ERR ACL failure");
        self.denied += u64::from(is_denial(&replies[1]));
        // The servers may find different keys in a malformed command. Either way it is refused.
        if replies.iter().all(|reply| reply.starts_with('-')) && has_unclear_keys(words) {
            return;
        }
        self.compare(
            &format!("{} {way}", shown(words)),
            replies.map(|reply| if is_denial(&reply) { reply } else { String::new() }),
        );
    }

    fn compare(&mut self, what: &str, [ours, theirs]: [String; 2]) {
        self.compared += 1;
        if ours != theirs {
            self.differences
                .push(format!("{what:.300}\n  ours:  {ours:?}\n  Redis: {theirs:?}\n  user: {}", self.rules));
        }
    }
}

fn prefixed<'a>(first: &[&'a [u8]], words: &'a Words) -> Vec<&'a [u8]> {
    first.iter().copied().chain(words.iter().map(Vec::as_slice)).collect()
}

/// Whether a command's options say where its keys are, and name none.
fn has_unclear_keys(words: &Words) -> bool {
    commands::lookup(&words[0]).is_some_and(|spec| {
        spec.flags.contains(&"movablekeys")
            && spec.keys_among(words.len(), |i| &words[i]).count() <= spec.keys(words.len()).count()
    })
}

#[test]
fn users_are_denied_what_redis_denies() {
    if !ringfort_testing::require("Redis 8.8", *VERSION >= (8, 8)) {
        return;
    }
    let redis = Redis::start(&[]).expect("its version is known");
    let mut cluster = Cluster::one_node();
    let connect = || Both([cluster.client(), Client::connect(redis.address)]);
    let (seed, commands_len) = (number("SEED").unwrap_or(20_261_005), number("COMMANDS").unwrap_or(10_000));
    println!("SEED={seed} COMMANDS={commands_len}");
    let mut run = Run {
        generator: Generator::among_others(seed, TAGS.map(str::to_owned).into()),
        rows: commands::rows().filter(|spec| is_comparable(spec)).collect(),
        admin: connect(),
        user: connect(),
        rules: String::new(),
        differences: Vec::new(),
        compared: 0,
        denied: 0,
    };
    run.admin.call("ACL SETUSER u on >pw +eval +multi +discard");
    assert_eq!(run.user.call("AUTH u pw"), ["+OK\r\n"; 2]);
    while run.compared < commands_len && run.differences.len() < 40 {
        run.change_user();
        for _ in 0..COMMANDS_PER_USER / 3 {
            run.compare_row();
            for words in run.generator.step() {
                if commands::lookup(&words[0]).is_some_and(is_comparable) {
                    if !has_unclear_keys(&words) {
                        run.compare_dry_run(&words);
                    }
                    run.compare_outcome(&words);
                }
            }
        }
    }
    assert!(run.differences.is_empty(), "SEED={seed}\n{}", run.differences.join("\n"));
    println!("{} replies compared, {} commands denied", run.compared, run.denied);
    assert!((run.compared / 20..run.compared * 2 / 5).contains(&run.denied), "a poor mix");
    cluster.stop_all();
}
