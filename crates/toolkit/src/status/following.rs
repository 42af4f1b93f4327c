//! Describes the databases that an import or a restore is writing, or has left behind. Does no I/O.

use ringfort_wire::following::{Following, Import, databases_in};

/// Says what to do about an import that has died with databases.
pub fn advice_for_dead(import: &Import) -> String {
    format!(
        "the import into {} {}: run it again with {}, or keep its incomplete data by `ringfort promote --force \
         --database {}`",
        databases_named(import.databases),
        if import.is_replaced { "has failed" } else { "does not answer" },
        if import.folder.is_none() { "--replace" } else { "the same --state" },
        import.databases.trailing_zeros()
    )
}

/// Says that the databases of a restore serve no client, and what to do if it has died.
pub fn advice_for_restore(restore: &Import) -> String {
    format!(
        "clients of {} get LOADING {} run it again with --replace or --merge, or keep its incomplete data by `ringfort promote \
         --force --database {}`",
        databases_named(restore.databases),
        match restore.is_replaced {
            true => "because a restore or a one-time import has failed:",
            false => "until a restore or a one-time import ends; if it has died,",
        },
        restore.databases.trailing_zeros()
    )
}

/// Names the restores, and the imports that have failed and left databases behind, for `ringfort status`. A run that was
/// killed could not record its failure in the map.
pub fn problems(following: &Following) -> impl Iterator<Item = String> {
    let owners = following.imports().iter().filter(|import| import.databases != 0);
    owners.filter_map(|import| match import.is_restore() {
        true => Some(advice_for_restore(import)),
        false => import.is_replaced.then(|| advice_for_dead(import)),
    })
}

/// The databases that follow a live import, or that one has left behind.
pub(crate) fn imported_databases(following: &Following) -> Vec<u8> {
    let imports = following.imports().iter().filter(|import| !import.is_restore());
    databases_in(imports.fold(0, |all, import| all | import.databases)).collect()
}

/// Describes the following `databases` and how to end that state, for `ringfort status`. Empty if there are none.
pub(crate) fn sentences(databases: &[u8]) -> Vec<String> {
    if databases.is_empty() {
        return Vec::new();
    }
    let named = databases_named(set_of(databases));
    vec![
        format!("{named}: following an import or left by one, so clients' writes get READONLY"),
        "`ringfort promote` cuts over; add --force if the import has died".to_owned(),
    ]
}

/// Formats a set of databases, as in `database 0` or `databases 0, 3`.
pub fn databases_named(set: u32) -> String {
    if set == u32::MAX {
        return "databases 0 to 31".to_owned();
    }
    let numbers: Vec<String> = databases_in(set).map(|database| database.to_string()).collect();
    format!("{} {}", if numbers.len() == 1 { "database" } else { "databases" }, numbers.join(", "))
}

/// Turns the numbers of databases into a set with bit n for database n.
pub fn set_of<'a>(databases: impl IntoIterator<Item = &'a u8>) -> u32 {
    databases.into_iter().fold(0, |set, database| set | 1 << database)
}
