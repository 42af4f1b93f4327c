//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.

use super::client::on_or_off;
use crate::Args;
use crate::connection::cache::Tracking;
use crate::connection::{Connection, NOT_INTEGER, Outcome, SYNTAX, integer};
use core::sync::atomic::Ordering::Relaxed;
use ringfort_ordered::sort;
use ringfort_resp::{CommandSpec, ReplyWriter};
use ringfort_wire::hub::NAME_BYTES_MAX;

/// Most prefixes of one client. The overlap check is quadratic in their number.
const PREFIXES_MAX: usize = 1024;
/// Most bytes of a prefix that an error shows.
const SHOWN_BYTES: usize = 128;

/// The options of CLIENT TRACKING ON.
#[derive(Debug, Default)]
pub(crate) struct TrackingOptions {
    /// The CLIENT ID that gets the invalidations; 0: the client itself.
    pub(crate) redirect: u64,
    pub(crate) is_broadcast: bool,
    pub(crate) prefixes: Vec<Vec<u8>>,
    /// Whether BCAST was given without a prefix. `prefixes` then holds the empty prefix.
    is_for_all_keys: bool,
    pub(crate) is_opt_in: bool,
    pub(crate) is_opt_out: bool,
    pub(crate) is_no_loop: bool,
}

/// Whether a command is CLIENT TRACKING ON, which the hub answers.
pub(crate) fn is_start(spec: &CommandSpec, args: Args<'_>) -> bool {
    spec.name == "client|tracking" && on_or_off(args.get(2)) == Ok(true)
}

impl TrackingOptions {
    /// Checks the options against each other and against the `old` ones in effect, in the same order as Redis.
    pub(crate) fn check(&self, old: Option<&Self>) -> Outcome {
        let switch = |what| {
            format!(
                "ERR You can't switch {what} before disabling tracking for this client, and then re-enabling it with a \
                 different mode."
            )
        };
        let old_prefixes = old.map_or(&[][..], |old| &old.prefixes);
        if !self.is_broadcast && !self.prefixes.is_empty() {
            Err("ERR PREFIX option requires BCAST mode to be enabled".to_owned())
        } else if old.is_some_and(|old| old.is_broadcast != self.is_broadcast) {
            Err(switch("BCAST mode on/off"))
        } else if self.is_broadcast && (self.is_opt_in || self.is_opt_out) {
            Err("ERR OPTIN and OPTOUT are not compatible with BCAST".to_owned())
        } else if self.is_opt_in && self.is_opt_out {
            Err("ERR You can't specify both OPTIN mode and OPTOUT mode".to_owned())
        } else if old.is_some_and(|old| old.is_opt_in && self.is_opt_out || old.is_opt_out && self.is_opt_in)
        {
            Err(switch("OPTIN/OPTOUT mode"))
        } else if PREFIXES_MAX < old_prefixes.len() + self.prefixes.len()
            || NAME_BYTES_MAX < old_prefixes.iter().chain(&self.prefixes).map(Vec::len).sum()
        {
            Err(format!(
                "ERR a client tracks at most {PREFIXES_MAX} prefixes of {NAME_BYTES_MAX} bytes in all"
            ))
        } else if self.is_for_all_keys {
            Ok(())
        } else {
            self.check_overlaps(old_prefixes)
        }
    }

    fn check_overlaps(&self, old: &[Vec<u8>]) -> Outcome {
        let shown = |prefix: &[u8]| {
            String::from_utf8_lossy(&prefix[..prefix.len().min(SHOWN_BYTES)]).replace(['\r', '\n'], " ")
        };
        for (i, prefix) in self.prefixes.iter().enumerate() {
            for (others, which) in [(old, "an existing"), (&self.prefixes[i + 1..], "another provided")] {
                if let Some(other) =
                    others.iter().find(|other| other.starts_with(prefix) || prefix.starts_with(other))
                {
                    let (prefix, other) = (shown(prefix), shown(other));
                    return Err(format!(
                        "ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client must \
                         not overlap."
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks the argument of CLIENT CACHING.
    pub(crate) fn check_caching(&self, word: &[u8]) -> Outcome {
        let modes = [("YES", "OPTIN", self.is_opt_in), ("NO", "OPTOUT", self.is_opt_out)];
        match modes.into_iter().find(|(name, ..)| word.eq_ignore_ascii_case(name.as_bytes())).ok_or(SYNTAX)? {
            (.., true) => Ok(()),
            (name, mode, _) => Err(format!(
                "ERR CLIENT CACHING {name} is only valid when tracking is enabled in {mode} mode."
            )),
        }
    }
}

impl Connection {
    /// Executes CLIENT GETREDIR, TRACKINGINFO, CACHING or TRACKING OFF.
    pub(crate) fn client_tracking(
        &mut self,
        name: &str,
        args: Args<'_>,
        out: &mut ReplyWriter<'_>,
    ) -> Outcome {
        match name {
            "getredir" => out.integer(self.record.redirect()),
            "trackinginfo" => self.tracking_info(out),
            // CLIENT CACHING took effect when it was decoded, even inside MULTI. Only the reply remains.
            "caching" => {
                let tracking = self.cache.tracking.as_ref().ok_or(
                    "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode \
                     enabled",
                )?;
                tracking.options.check_caching(args.get(2))?;
                out.ok();
            }
            _ => {
                self.tracking_options(args)?;
                on_or_off(args.get(2))?;
                self.stop_tracking();
                out.ok();
            }
        }
        Ok(())
    }

    pub(crate) fn tracking_options(&self, args: Args<'_>) -> Result<TrackingOptions, String> {
        let (mut options, mut words) = (TrackingOptions::default(), args.iter().skip(3));
        while let Some(word) = words.next() {
            match &word.to_ascii_lowercase()[..] {
                b"bcast" => options.is_broadcast = true,
                b"optin" => options.is_opt_in = true,
                b"optout" => options.is_opt_out = true,
                b"noloop" => options.is_no_loop = true,
                b"prefix" => options.prefixes.push(words.next().ok_or(SYNTAX)?.to_vec()),
                b"redirect" => {
                    let id = words.next().ok_or(SYNTAX)?;
                    if options.redirect != 0 {
                        return Err("ERR A client can only redirect to a single other client".to_owned());
                    }
                    let id = integer(id).ok_or(NOT_INTEGER)?;
                    let target = self.clients.all().record(id.cast_unsigned());
                    options.redirect =
                        target.ok_or("ERR The client ID you want redirect to does not exist")?.id;
                }
                _ => return Err(SYNTAX.to_owned()),
            }
        }
        options.is_for_all_keys = options.is_broadcast && options.prefixes.is_empty();
        options.prefixes.extend(options.is_for_all_keys.then(Vec::new));
        Ok(options)
    }

    fn tracking_info(&self, out: &mut ReplyWriter<'_>) {
        let off = Tracking::default();
        let Tracking { options, is_excepted, .. } = self.cache.tracking.as_deref().unwrap_or(&off);
        let flags = [
            (if self.is_tracking() { "on" } else { "off" }, true),
            ("bcast", options.is_broadcast),
            ("optin", options.is_opt_in),
            ("caching-yes", options.is_opt_in && *is_excepted),
            ("optout", options.is_opt_out),
            ("caching-no", options.is_opt_out && *is_excepted),
            ("noloop", options.is_no_loop),
            ("broken_redirect", self.record.is_redirect_broken.load(Relaxed)),
        ];
        let flags = flags.iter().filter(|(_, is_set)| *is_set);
        out.map(3);
        out.bulk(b"flags");
        out.set(flags.clone().count());
        flags.for_each(|(flag, _)| out.bulk(flag.as_bytes()));
        out.bulk(b"redirect");
        out.integer(self.record.redirect());
        out.bulk(b"prefixes");
        out.array(options.prefixes.len());
        options.prefixes.iter().for_each(|prefix| out.bulk(prefix));
    }

    /// Turns tracking on, or changes its options.
    pub(crate) fn start_tracking(&mut self, mut options: TrackingOptions) {
        let Self { cache, record, .. } = self;
        record.set_tracking(Some(options.redirect), options.is_broadcast);
        let tracking = cache.tracking.get_or_insert_default();
        // A repeated CLIENT TRACKING ON adds to the prefixes, and replaces the other options.
        options.prefixes.append(&mut tracking.options.prefixes);
        sort::by(&mut options.prefixes, Ord::cmp);
        options.prefixes.dedup();
        tracking.options = options;
    }
}
