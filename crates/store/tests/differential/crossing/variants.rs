//! Derives the forms of a command from its arguments in the command table.

use std::collections::BTreeSet;

use ringfort_resp::{CommandSpec, Protocol, ReplyWriter, Value, commands, reply};

use super::samples;

/// One argument, as COMMAND DOCS describes it.
#[derive(Debug, Clone, Copy)]
struct Argument<'a>(&'a Value);

/// The words for one or more arguments.
#[derive(Debug, Clone)]
pub(super) struct Variant {
    pub(super) text: String,
    /// Number of arguments that do not have their first form.
    pub(super) changes: usize,
    /// Whether the words name the second key, or a pattern that reaches it.
    pub(super) has_second_key: bool,
    /// How often a repeatable argument is given, for `numkeys` and `numfields`.
    repeats: usize,
}

/// The reply to COMMAND DOCS for one command.
pub(super) struct Docs(Value);

impl Docs {
    pub(super) fn of(spec: &CommandSpec) -> Self {
        let mut out = Vec::new();
        let mut writer = ReplyWriter::new(&mut out, Protocol::Resp2);
        writer.array(2);
        commands::write_command_docs(spec, &mut writer);
        Self::parse(&out).expect("the table describes its commands")
    }

    /// Returns `None` if the server does not know the command.
    pub(super) fn parse(reply: &[u8]) -> Option<Self> {
        match reply::parse(reply).ok()??.0 {
            Value::Map(mut pairs) => pairs.pop().map(|(_, docs)| Self(docs)),
            Value::Array(mut all) => all.pop().map(Self),
            _ => None,
        }
    }

    pub(super) fn group(&self) -> &str {
        Argument(&self.0).text("group")
    }

    /// Returns the tokens of all options, such as `NX`.
    pub(super) fn tokens(&self) -> BTreeSet<String> {
        let (mut tokens, mut left) = (BTreeSet::new(), Argument(&self.0).inner());
        while let Some(argument) = left.pop() {
            tokens.insert(argument.text("token").to_ascii_uppercase());
            left.extend(argument.inner());
        }
        tokens.remove("");
        tokens
    }

    /// Returns every combination of the options and their sample values, if there are at most `len_max`. Otherwise it
    /// returns those that change at most two arguments, or as many more as `len_max` allows.
    pub(super) fn variants(&self, command: &str, len_max: usize) -> Vec<Variant> {
        let context = Context { command, group: self.group(), len_max };
        context.combine(&context.sequence(&Argument(&self.0).inner()))
    }
}

impl<'a> Argument<'a> {
    fn field(self, name: &str) -> Option<&'a Value> {
        let is_named = |key: &Value| key.as_bytes() == Some(name.as_bytes());
        match self.0 {
            Value::Map(pairs) => pairs.iter().find(|(key, _)| is_named(key)).map(|(_, value)| value),
            all => all.elements()?.chunks(2).find(|pair| is_named(&pair[0]))?.get(1),
        }
    }

    fn text(self, name: &str) -> &'a str {
        self.field(name).and_then(|value| str::from_utf8(value.as_bytes()?).ok()).unwrap_or_default()
    }

    fn list(self, name: &str) -> &'a [Value] {
        self.field(name).and_then(Value::elements).unwrap_or_default()
    }

    fn has_flag(self, flag: &str) -> bool {
        self.list("flags").iter().any(|it| it.as_bytes() == Some(flag.as_bytes()))
    }

    fn inner(self) -> Vec<Self> {
        self.list("arguments").iter().map(Self).collect()
    }
}

impl Variant {
    fn new(text: &str) -> Self {
        let has_second_key = text.split(' ').any(|word| word == "B" || word.starts_with("B*"));
        Self { text: text.to_owned(), changes: 0, has_second_key, repeats: 1 }
    }

    fn then(&self, next: &Self) -> Self {
        let text = format!("{} {}", self.text, next.text).trim().to_owned();
        let has_second_key = self.has_second_key || next.has_second_key;
        Self { text, changes: self.changes, has_second_key, repeats: self.repeats + next.repeats }
    }

    fn after(mut self, token: &str) -> Self {
        self.text = format!("{token} {}", self.text).trim().to_owned();
        self
    }
}

struct Context<'a> {
    command: &'a str,
    group: &'a str,
    len_max: usize,
}

impl Context<'_> {
    /// Returns the forms of each argument. A count such as `numkeys` joins the argument that it counts.
    fn sequence(&self, arguments: &[Argument<'_>]) -> Vec<Vec<Variant>> {
        let (mut all, mut arguments) = (Vec::new(), arguments.iter().copied());
        while let Some(argument) = arguments.next() {
            all.push(if matches!(argument.text("name"), "numkeys" | "numfields" | "numids") {
                let counted = self.forms(arguments.next().expect("a count precedes what it counts"));
                counted.into_iter().map(|form| form.clone().after(&form.repeats.to_string())).collect()
            } else {
                self.forms(argument)
            });
        }
        all
    }

    /// Returns the forms of one argument. If it is optional, the first form leaves it out.
    fn forms(&self, argument: Argument<'_>) -> Vec<Variant> {
        let (name, token, kind) = (argument.text("name"), argument.text("token"), argument.text("type"));
        let mut forms = match (kind, samples::find(self.command, self.group, token, name, kind)) {
            ("pure-token", _) => vec![Variant::new("")],
            (_, Some(samples)) => samples.split('|').map(Variant::new).collect(),
            ("oneof", _) => argument.inner().into_iter().flat_map(|inner| self.forms(inner)).collect(),
            ("block", _) => self.combine(&self.sequence(&argument.inner())),
            _ => panic!("`{name}` of {} needs values in samples.rs", self.command),
        };
        if argument.has_flag("multiple") {
            let between = if argument.has_flag("multiple_token") { token } else { "" };
            let (first, last) = (forms[0].clone(), forms[forms.len() - 1].clone());
            if kind == "key" {
                // Two keys come first, because WEIGHTS and the like are combined with the first form.
                let other = Variant::new("B");
                forms = vec![first.then(&other), first.clone(), other.then(&first), first.then(&first)];
            } else {
                let all =
                    forms[1..].iter().take(4).fold(first, |all, it| all.then(&it.clone().after(between)));
                forms.push(all.then(&last.after(between)));
            }
        }
        let absent = argument.has_flag("optional").then(|| Variant::new(""));
        absent.into_iter().chain(forms.into_iter().map(|form| form.after(token))).collect()
    }

    fn combine(&self, arguments: &[Vec<Variant>]) -> Vec<Variant> {
        let with = |changes_max| {
            arguments.iter().fold(vec![Variant::new("")], |starts, forms| {
                let ends = |start: Variant| {
                    let len = if start.changes < changes_max { forms.len() } else { 1 };
                    forms[..len].iter().enumerate().map(move |(n, form)| Variant {
                        changes: start.changes + usize::from(n > 0),
                        repeats: 1,
                        ..start.then(form)
                    })
                };
                starts.into_iter().flat_map(ends).collect()
            })
        };
        let more = (3..=arguments.len()).map(with).take_while(|variants| variants.len() <= self.len_max);
        more.last().unwrap_or_else(|| with(2))
    }
}
