//! CLIENT subcommands that concern the connection itself. Those about other connections are in `client_list.rs`.

use crate::clients::{Clients, Unblock};
use crate::connection::{Connection, NOT_INTEGER, Outcome, SYNTAX, Silence, integer, plain_text, text};
use crate::{Args, Host};
use core::sync::atomic::Ordering::Relaxed;
use ringfort_resp::{CommandSpec, ReplyWriter};

impl Connection {
    pub(crate) fn client(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        host: &dyn Host,
        out: &mut ReplyWriter<'_>,
    ) -> Outcome {
        match spec.short_name() {
            "setname" => self.set_name(plain_text(args.get(2), "Client names")?),
            "setinfo" => self.set_info(args)?,
            "no-evict" => self.record.is_no_evict.store(on_or_off(args.get(2))?, Relaxed),
            "no-touch" => self.record.is_no_touch.store(on_or_off(args.get(2))?, Relaxed),
            // A server may ignore any capability. The only known one, `redirect`, concerns a standalone replica.
            "capa" => {}
            "unpause" => self.clients.all().unpause(),
            "getname" => {
                match self.name().as_str() {
                    "" => out.null(),
                    name => out.bulk(name.as_bytes()),
                }
                return Ok(());
            }
            "id" => {
                out.integer(self.id().cast_signed());
                return Ok(());
            }
            "info" => {
                let mut line = String::new();
                self.record.write_line(self.clients.now_us(), &mut line);
                text(out, &line);
                return Ok(());
            }
            "order" => return self.client_order(args, out),
            "acknowledge" => return self.client_acknowledge(args, out),
            "list" => return self.list(args, out),
            "kill" => return self.kill(args, host, out),
            "pause" => return self.pause(args, out),
            "reply" => return self.reply(args.get(2), out),
            "unblock" => return unblock(args, self.clients.all(), out),
            name => return self.client_tracking(name, args, out),
        }
        out.ok();
        Ok(())
    }

    fn set_info(&self, args: Args<'_>) -> Outcome {
        let option = args.get(2);
        let mut names = self.record.names.lock();
        if option.eq_ignore_ascii_case(b"lib-name") {
            names.lib_name = plain_text(args.get(3), "lib-name")?;
        } else if option.eq_ignore_ascii_case(b"lib-ver") {
            names.lib_version = plain_text(args.get(3), "lib-ver")?;
        } else {
            return Err(format!("ERR Unrecognized option '{}'", String::from_utf8_lossy(option)));
        }
        Ok(())
    }

    /// `CLIENT REPLY ON | OFF | SKIP`. Only ON is itself answered.
    fn reply(&mut self, mode: &[u8], out: &mut ReplyWriter<'_>) -> Outcome {
        if mode.eq_ignore_ascii_case(b"on") {
            self.silence = Silence::No;
            self.is_reply_on = true;
            out.ok();
        } else if mode.eq_ignore_ascii_case(b"off") {
            self.silence = Silence::All;
        } else if !mode.eq_ignore_ascii_case(b"skip") {
            return Err(SYNTAX.to_owned());
        } else if self.silence == Silence::No {
            self.silence = Silence::Next;
        }
        Ok(())
    }
}

/// Executes a subcommand that overrides a setting for one connection. Its argument is the name of one of the `values`,
/// or DEFAULT to follow the setting again. Without an argument it returns the name of the value `in_effect`.
pub(crate) fn override_setting<T: PartialEq>(
    values: [(&str, T); 2],
    in_effect: T,
    chosen: &mut Option<T>,
    args: Args<'_>,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    if args.len() == 2 {
        let name = values.iter().find(|(_, value)| *value == in_effect).map_or("", |(name, _)| name);
        out.bulk(name.as_bytes());
        return Ok(());
    }
    let is = |word: &str| args.len() == 3 && args.get(2).eq_ignore_ascii_case(word.as_bytes());
    *chosen = match values.into_iter().find(|(name, _)| is(name)) {
        Some((_, value)) => Some(value),
        None if is("default") => None,
        None => return Err(SYNTAX.to_owned()),
    };
    out.ok();
    Ok(())
}

pub(crate) fn on_or_off(word: &[u8]) -> Result<bool, String> {
    if word.eq_ignore_ascii_case(b"on") {
        Ok(true)
    } else if word.eq_ignore_ascii_case(b"off") {
        Ok(false)
    } else {
        Err(SYNTAX.to_owned())
    }
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`
fn unblock(args: Args<'_>, clients: &Clients, out: &mut ReplyWriter<'_>) -> Outcome {
    let how = match args.len() {
        3 => Unblock::Timeout,
        4 if args.get(3).eq_ignore_ascii_case(b"timeout") => Unblock::Timeout,
        4 if args.get(3).eq_ignore_ascii_case(b"error") => Unblock::Error,
        _ => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".to_owned()),
    };
    let id = integer(args.get(2)).ok_or(NOT_INTEGER)?;
    out.integer(clients.unblock(id.cast_unsigned(), how).into());
    Ok(())
}
