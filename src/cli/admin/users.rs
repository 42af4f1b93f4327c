//! `ringfort users` makes the cluster's users equal to those of an ACL file.

mod reset;

use std::io::Read as _;
use std::path::{Path, PathBuf};

use ringfort_cluster::config::{FILE_BYTES_MAX, reason};
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::terminal::confirm::Consent;
use ringfort_toolkit::terminal::output::{err, out};
use ringfort_toolkit::users::{Plan, Source, Users, invisible};

/// Give the cluster the users of a Redis ACL file.
///
/// Each line is `user NAME RULES...`. The whole file is checked first, and the difference is printed before it is
/// applied. Each user in the file gets exactly its rules. A file that lacks one of the cluster's users needs --prune or
/// --keep; `default` is never deleted. A file is refused if no user could run ACL SETUSER afterwards.
///
/// --reset-default ends a lock-out. It needs no login: the meta group is contacted at its peer ports, with the config
/// file's peer secret. The new password is that in RINGFORT_PASSWORD, or else that of `password_file`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort users users.acl --dry-run    only print the difference
  ringfort users users.acl              create and change users
  ringfort users users.acl --prune      and delete those that it lacks
  ringfort users users.acl --keep       and keep those that it lacks
  ringfort users --reset-default        let `default` do everything again")]
pub(in crate::cli) struct Args {
    /// The ACL file, or - for stdin
    #[arg(value_name = "FILE", required_unless_present = "reset_default")]
    file: Option<PathBuf>,
    /// Delete the users that the file does not have
    #[arg(long)]
    prune: bool,
    /// Keep the users that the file does not have
    #[arg(long, conflicts_with = "prune")]
    keep: bool,
    /// Print the difference, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Turn the user `default` on, with all rights and a new password
    #[arg(long, conflicts_with_all = ["file", "prune", "keep", "dry_run", "at"])]
    reset_default: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target: Target,
}

pub(in crate::cli) fn run(args: Args) -> anyhow::Result<()> {
    let Some(file) = args.file.filter(|_| !args.reset_default) else { return reset::run(&args.target) };
    let text = read(&file)?;
    let wanted = Users::parse(&text, &file.display().to_string())?;
    // After a password or a pattern such a character is valid, but swallows the next rule.
    for (number, line) in (1..).zip(text.lines()) {
        if let Some(found) = invisible::describe(line) {
            err(&format!("warning: {}:{number}: {found}", file.display()));
        }
    }
    let plan = Plan::new(&args.target, wanted, Source::File { prunes: args.prune })?;
    for line in plan.difference() {
        out(&line);
    }
    // Whoever has deleted a line expects the user to be gone, but a program may also have created it.
    if let Some(others) = plan.others().filter(|_| !args.keep) {
        anyhow::bail!(
            "{} lacks {others} of the cluster, so nothing was changed: give --prune to delete such users, or --keep",
            file.display()
        );
    }
    if let Some(loss) = plan.loss().filter(|_| !args.dry_run) {
        args.consent.reading(&file).confirm(&loss)?;
    }
    let summary = match args.dry_run {
        true => format!("{}; nothing was changed", plan.summary(["to create", "to change", "to delete"])),
        false => plan.apply()?,
    };
    out(&summary);
    Ok(())
}

fn read(path: &Path) -> anyhow::Result<String> {
    let unreadable =
        |error: std::io::Error| anyhow::anyhow!("cannot read {}: {}", path.display(), reason(&error));
    let path = if path == Path::new("-") { Path::new("/dev/stdin") } else { path };
    let (file, mut text) = (std::fs::File::open(path).map_err(unreadable)?, String::new());
    file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text).map_err(unreadable)?;
    anyhow::ensure!(
        text.len() as u64 <= FILE_BYTES_MAX,
        "{} is larger than 1 MiB: is it an ACL file?",
        path.display()
    );
    Ok(text)
}
