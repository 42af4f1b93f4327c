//! Scripts that execute the workload's actions, in any slots and whether they have declared them or not.

use super::Tags;
use super::request::Action;
use ringfort_lua::Sha;
use ringfort_resp::reply::Value;
use ringfort_testing::Rng;

/// Executes the calls in ARGV, and leaves their replies in `r`. Each call is a database, a number of words, and the words. If the
/// number is negative, the call is skipped unless the previous one has found or left a list of even length.
///
/// An RPUSH behind the first call ignores its reply and asks for the length instead, so that a proxy defers it.
const TEXT: &str = "local function call(is_later,name,...) if is_later and name=='RPUSH' then \
    local len=redis.pcall('LLEN',(...)) redis.pcall(name,...) local new=redis.pcall('LLEN',(...)) \
    if new~=len then return new end end return redis.pcall(name,...) end \
    local r,i,d={},1,'0' while ARGV[i] do local n,p=ARGV[i+1]+0,r[#r] local last=i+1+math.abs(n) \
    if d~=ARGV[i] then d=ARGV[i] redis.call('SELECT',d) end \
    r[#r+1]=(n>0 or (tonumber(p) or #p)%2==0) and call(i>1,unpack(ARGV,i+2,last)) i=last+1 end";

/// One `redis.call`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) action: Action,
    /// Whether the call depends on the length of the previous call's list.
    pub(super) is_conditional: bool,
}

/// How a script is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Eval,
    EvalSha,
    /// EVAL_RO, which travels as a read.
    ReadOnly,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Script {
    form: Form,
    /// Distinguishes the text, so that the proxies keep meeting scripts of which they know nothing.
    edition: u64,
    /// The number of leading calls whose first keys are declared.
    declared: usize,
    pub(super) calls: Vec<Call>,
    /// The number of reads after the last call. Each takes a round trip, during which the script keeps its holds.
    pub(super) round_trips: u64,
}

impl Script {
    /// Draws a script that executes `actions`. Within MULTI it is never sent by name, because NOSCRIPT would not stop the
    /// other commands.
    pub(super) fn draw(rng: &mut Rng, actions: Vec<Action>, edition: u64, is_in_multi: bool) -> Self {
        let mut calls: Vec<Call> = Vec::new();
        for action in actions {
            let follows_list = calls.last().is_some_and(|call| {
                !call.is_conditional && matches!(call.action, Action::Append { .. } | Action::Read(_))
            });
            let is_conditional = follows_list && matches!(action, Action::Append { .. }) && rng.one_in(2);
            calls.push(Call { action: action.without_script(), is_conditional });
        }
        let form = match calls.iter().all(|call| matches!(call.action, Action::Read(_) | Action::Audit)) {
            true if rng.one_in(2) => Form::ReadOnly,
            _ if !is_in_multi && rng.one_in(5) => Form::EvalSha,
            _ => Form::Eval,
        };
        let declared = match rng.below(8) {
            0 => 0,
            1..5 => 1,
            5 => 2,
            _ => calls.len(),
        };
        Self { form, edition, declared, calls, round_trips: 0 }
    }

    pub(super) fn is_sent_by_name(&self) -> bool {
        self.form == Form::EvalSha
    }

    pub(super) fn command(&self, tags: &Tags) -> String {
        let (mut keys, mut arguments) = (Vec::new(), Vec::new());
        for (i, Call { action, is_conditional }) in self.calls.iter().enumerate() {
            let command = action.command(tags);
            let key = command.split(' ').find(|word| word.starts_with('{')).filter(|_| i < self.declared);
            keys.extend(key.map(str::to_owned));
            let (sign, len) = (if *is_conditional { "-" } else { "" }, command.split(' ').count());
            arguments.push(format!("{} {sign}{len} {command}", action.database()));
        }
        let reads = match self.round_trips {
            0 => String::new(),
            len => format!(" for _=1,{len} do i=i+redis.call('STRLEN','absent') end"),
        };
        let text = format!("{TEXT}{reads} return r --{}", self.edition);
        let head = match self.form {
            Form::Eval => format!("EVAL \"{text}\""),
            Form::EvalSha => format!("EVALSHA {}", Sha::of(text.as_bytes())),
            Form::ReadOnly => format!("EVAL_RO \"{text}\""),
        };
        format!("{head} {} {}", keys.len(), [keys, arguments].concat().join(" "))
    }

    /// The calls that the script has made, each with its reply.
    pub(super) fn executed<'a>(&'a self, reply: &'a Value) -> Result<Vec<(&'a Action, &'a Value)>, String> {
        let replies = reply.elements().filter(|replies| replies.len() == self.calls.len());
        let (mut executed, mut is_even) = (Vec::new(), true);
        for (call, reply) in self.calls.iter().zip(replies.ok_or("a script has not answered each call")?) {
            if !call.is_conditional || is_even {
                executed.push((&call.action, reply));
            } else if *reply != Value::Null {
                return Err(format!("a script has made the call {call:?} against its condition"));
            }
            is_even = match reply {
                Value::Integer(len) => len % 2 == 0,
                _ => reply.elements().is_some_and(|list| list.len() % 2 == 0),
            };
        }
        Ok(executed)
    }
}
