//! The JSON commands that only read.

use std::collections::BTreeSet;

use ringfort_json::{
    Budget, Document, Error, Format, Matcher, Node, Number, Numbers, Printer, Syntax, Type, is_equal, parse,
};
use ringfort_resp::{Command, Protocol};

use super::{Context, JsonError, arity, clamp_to_element, document, from_start, parse_index, parse_path};
use crate::{
    commands::{Done, is_option},
    error::CommandError,
    task::{LOOKUP, SEARCH},
    types::value::Value,
};

/// Most containers inside each other in JSON.RESP. Proxies and scripts must parse the reply, also inside that of EXEC.
pub(super) const RESP_DEPTH_MAX: usize = ringfort_resp::reply::DEPTH_MAX - 4;

/// `JSON.GET key [INDENT s] [NEWLINE s] [SPACE s] [path ...]`: one JSON text; for several paths, an object keyed by path.
pub(super) async fn get(context: &mut Context<'_>, root: Option<Node<'_>>) -> Done {
    let mut format = Format::default();
    let mut paths = Vec::new();
    let mut args = context.args.iter().copied();
    while let Some(arg) = args.next() {
        context.budget.spend(1).await?;
        let mut value = || args.next().ok_or_else(|| arity(Command::JsonGet));
        match arg {
            _ if is_option(arg, "indent") => format.indent = value()?,
            _ if is_option(arg, "newline") => format.newline = value()?,
            _ if is_option(arg, "space") => format.space = value()?,
            _ if is_option(arg, "noescape") => {}
            _ if is_option(arg, "format") => return Err(CommandError::newer_option(b"format")),
            _ => paths.push(arg),
        }
    }
    let Some(root) = root else {
        context.reply.null();
        return Ok(());
    };
    let syntax = context.syntax;
    let print = async |printer: &mut Printer<'_>, budget: &mut Budget<'_>| match paths[..] {
        [] => Ok(printer.node(root, budget).await?),
        [path] => {
            let path = parse_path(path, syntax, budget).await?;
            let matches = Matcher::new(root).select(&path, budget).await?;
            print_matches(printer, &matches, path.is_legacy(), budget).await
        }
        _ => Box::pin(print_by_path(printer, root, &paths, syntax, budget)).await,
    };
    context.reply_text(format, print).await
}

async fn print_by_path(
    printer: &mut Printer<'_>,
    root: Node<'_>,
    paths: &[&[u8]],
    syntax: Syntax,
    budget: &mut Budget<'_>,
) -> Done {
    // The paths are parsed twice, because all their trees together could take gigabytes.
    let mut are_legacy = true;
    for path in paths {
        are_legacy = are_legacy && parse_path(path, syntax, budget).await?.is_legacy();
    }
    let mut matcher = Matcher::new(root);
    let mut seen = BTreeSet::new();
    printer.open(b'{')?;
    for text in paths {
        let path = parse_path(text, syntax, budget).await?;
        budget.spend(SEARCH).await?;
        if seen.insert(text) {
            printer.name(text)?;
            print_matches(printer, &matcher.select(&path, budget).await?, are_legacy, budget).await?;
        }
    }
    Ok(printer.close(b'}')?)
}

async fn print_matches(
    printer: &mut Printer<'_>,
    matches: &[Node<'_>],
    is_legacy: bool,
    budget: &mut Budget<'_>,
) -> Done {
    if is_legacy {
        return Ok(printer.node(*matches.first().ok_or(JsonError::NoMatch)?, budget).await?);
    }
    printer.open(b'[')?;
    for node in matches {
        printer.node(*node, budget).await?;
    }
    Ok(printer.close(b']')?)
}

/// `JSON.MGET key [key ...] path`: for each key what JSON.GET answers, or nil. Only a limit fails the command.
pub(super) async fn mget(context: &mut Context<'_>, values: &[Value<'_>]) -> Done {
    let path = match context.path(0).await {
        Err(Error::Path { .. }) => None,
        path => Some(path?),
    };
    let mut matcher = Matcher::new(Node::NULL);
    context.reply.array(values.len());
    for value in values {
        context.budget.spend(LOOKUP).await?;
        let (Some(path), Ok(Some(root))) = (&path, document(*value)) else {
            context.reply.null();
            continue;
        };
        matcher.set_root(root);
        let matches = matcher.select(path, &mut context.budget).await?;
        if path.is_legacy() && matches.is_empty() {
            context.reply.null();
        } else {
            context
                .reply_text(Format::default(), async |printer, budget| {
                    print_matches(printer, &matches, path.is_legacy(), budget).await
                })
                .await?;
        }
    }
    Ok(())
}

/// `JSON.TYPE`, `STRLEN`, `ARRLEN`, `OBJLEN`, `OBJKEYS`, `RESP` and `DEBUG MEMORY key [path]`, and `JSON.ARRINDEX`: one
/// answer for each match, or for the first match of a legacy path.
pub(super) async fn inspect(context: &mut Context<'_>, root: Option<Node<'_>>) -> Done {
    let command = context.command;
    let path = context.path(0).await?;
    let search = if command == Command::JsonArrIndex { Some(Search::parse(context).await?) } else { None };
    if command == Command::JsonType && context.reply.protocol() == Protocol::Resp3 {
        context.reply.array(1);
    }
    let Some(root) = root else { return reply_without_key(context, path.is_legacy()) };
    let mut matches = Matcher::new(root).select(&path, &mut context.budget).await?;
    match command {
        _ if !path.is_legacy() => context.reply.array(matches.len()),
        _ if !matches.is_empty() => matches.truncate(1),
        Command::JsonType | Command::JsonObjLen | Command::JsonObjKeys => context.reply.null(),
        _ => return Err(JsonError::NoMatch.into()),
    }
    for node in matches {
        context.budget.spend(2).await?;
        match (check_type(command, node), &search) {
            (Err(error), _) if path.is_legacy() => return Err(error.into()),
            (Err(_), _) => context.reply.null(),
            (Ok(()), Some(search)) => {
                context.reply.integer(search.position(node, &mut context.budget).await?)
            }
            (Ok(()), None) => describe(context, node).await?,
        }
    }
    Ok(())
}

fn reply_without_key(context: &mut Context<'_>, is_legacy: bool) -> Done {
    match (context.command, is_legacy) {
        (Command::JsonDebug, true) => context.reply.integer(0),
        (Command::JsonDebug, false) => context.reply.empty_array(),
        (Command::JsonArrIndex, _) => return Err(JsonError::NoMatch.into()),
        (Command::JsonType | Command::JsonResp, _) | (_, true) => context.reply.null(),
        (_, false) => return Err(JsonError::NoKey.into()),
    }
    Ok(())
}

fn check_type(command: Command, node: Node<'_>) -> Result<(), JsonError> {
    let (wanted, error) = match command {
        Command::JsonStrLen => (Type::String, JsonError::WrongType("string")),
        Command::JsonArrIndex => (Type::Array, JsonError::WrongType("array")),
        Command::JsonObjLen => (Type::Object, JsonError::WrongType("object")),
        Command::JsonArrLen => (Type::Array, JsonError::NoFittingMatch("not an array")),
        Command::JsonObjKeys => (Type::Object, JsonError::NoFittingMatch("not an object")),
        _ => return Ok(()),
    };
    if node.json_type() == wanted { Ok(()) } else { Err(error) }
}

/// Answers for one match of the right type.
async fn describe(context: &mut Context<'_>, node: Node<'_>) -> Done {
    match context.command {
        Command::JsonType => context.reply.bulk(type_name(node).as_bytes()),
        Command::JsonDebug => context.reply.integer(node.as_bytes().len() as i64),
        Command::JsonStrLen => context.reply.integer(node.string(&mut context.budget).await?.len() as i64),
        Command::JsonResp => reply_as_resp(context, node).await?,
        Command::JsonObjKeys => {
            context.reply.array(node.count());
            for name in node.nodes().step_by(2) {
                context.reply_string(name).await?;
            }
        }
        _ => context.reply.integer(node.count() as i64),
    }
    Ok(())
}

fn type_name(node: Node<'_>) -> &'static str {
    match node.json_type() {
        Type::Null => "null",
        Type::Boolean => "boolean",
        Type::Number if matches!(node.number(), Some(Number::Double(_))) => "number",
        Type::Number => "integer",
        Type::String => "string",
        Type::Array => "array",
        Type::Object => "object",
    }
}

async fn reply_as_resp(context: &mut Context<'_>, root: Node<'_>) -> Done {
    let mut open = Vec::new();
    let mut next = Some(root);
    loop {
        context.budget.spend(LOOKUP).await?;
        context.check_reply(0)?;
        match next.map(|node| (node, node.json_type())) {
            None => drop(open.pop()),
            Some((_, Type::Null)) => context.reply.null(),
            Some((node, Type::Boolean)) => {
                context.reply.simple(if node.is_true() { "true" } else { "false" })
            }
            Some((node, Type::Number)) => context.reply_number(node.number().ok_or(Error::Malformed)?),
            Some((node, Type::String)) => context.reply_string(node).await?,
            Some(_) if open.len() == RESP_DEPTH_MAX => return Err(JsonError::ReplyTooDeep.into()),
            Some((node, container)) => {
                let (bracket, nodes_per_child) = if container == Type::Object { ("{", 2) } else { ("[", 1) };
                context.reply.array(1 + nodes_per_child * node.count());
                context.reply.simple(bracket);
                open.push(node.nodes());
            }
        }
        let Some(nodes) = open.last_mut() else { return Ok(()) };
        next = nodes.next();
    }
}

/// `JSON.ARRINDEX key path json [start [stop]]`: the first position of a value, or -1.
struct Search {
    value: Document,
    start: i64,
    /// Exclusive; 0 means the end.
    stop: i64,
}

impl Search {
    async fn parse(context: &mut Context<'_>) -> Result<Self, CommandError> {
        let (value, start, stop) = match context.args {
            [_, value] => (value, 0, 0),
            [_, value, start] => (value, parse_index(start)?, 0),
            [_, value, start, stop] => (value, parse_index(start)?, parse_index(stop)?),
            _ => return Err(arity(context.command)),
        };
        Ok(Self { value: parse(value, &mut context.budget).await?, start, stop })
    }

    async fn position(&self, array: Node<'_>, budget: &mut Budget<'_>) -> Result<i64, Error> {
        let start = clamp_to_element(self.start, array) as i64;
        let stop = if self.stop == 0 { i64::MAX } else { from_start(self.stop, array) };
        for (index, element) in (0..stop).zip(array.nodes()) {
            budget.spend(1).await?;
            if index >= start && is_equal(self.value.root(), element, Numbers::ByTypeAndValue, budget).await?
            {
                return Ok(index);
            }
        }
        Ok(-1)
    }
}
