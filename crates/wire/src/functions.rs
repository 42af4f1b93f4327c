//! Function libraries as the cluster map stores them, and the changes that clients request.
//!
//! An FCALL travels as the client sent it, with one more argument: the [version](Functions::version) that its sender knows (8).
//! It runs in that version or a later one. Two [commands](crate::request::CommandBody) are internal:
//!
//! | command | arguments | reply |
//! | --- | --- | --- |
//! | `FunctionKeep` | a version of the libraries, which a leader logs for its partition | OK |
//! | `FunctionStats` | | `running_script` of FUNCTION STATS within a bulk string, or nil |

use core::{fmt, ops::Deref};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum total [size](Library::bytes) of all libraries.
pub const LIBRARIES_BYTES_MAX: usize = 4 << 20;
/// Maximum number of functions in all libraries. A call searches their names linearly.
pub const FUNCTIONS_MAX: usize = 4096;
/// The error for exceeding [`LIBRARIES_BYTES_MAX`] or [`FUNCTIONS_MAX`].
pub const TOO_LARGE: &str =
    "ERR all libraries together hold at most 4 MiB and 4096 functions; delete some first";

/// The error for a name that no library has.
pub const NOT_FOUND: &str = "ERR Function not found";

/// The libraries of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Functions {
    /// The epoch at which `libraries` changed last.
    pub version: u64,
    /// The libraries, ordered by name.
    pub libraries: Vec<Library>,
    /// The outcomes of the latest changes, oldest first.
    pub receipts: VecDeque<ChangeOutcome>,
    /// The epoch of the last outcome that was dropped from `receipts`.
    pub forgotten_epoch: u64,
}

/// A library, as loaded by one FUNCTION LOAD.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Library {
    /// The name from the first line of the code.
    pub name: Text,
    /// The complete source code.
    pub code: Text,
    /// The functions that the code registers.
    pub functions: Vec<Function>,
    /// The first [version](Functions::version) that contains the library with this code.
    pub version: u64,
}

/// A function that a library has registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Function {
    /// The name, which is unique in the cluster, ignoring case.
    pub name: Text,
    /// An optional description for users.
    pub description: Option<Text>,
    /// The bits of `ringfort_lua::Flags`.
    pub flags: u8,
}

/// The recorded outcome of a [`Change`], which keeps a resent change from being applied twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeOutcome {
    /// The id of the change.
    pub id: u64,
    /// The epoch of the first map that contains this outcome.
    pub epoch: u64,
    /// The client's error, if it was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// FUNCTION LOAD, DELETE, FLUSH or RESTORE.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// A random id, which stays the same when the change is resent.
    pub id: u64,
    /// The epoch of a map from before the change was first sent.
    pub known_epoch: u64,
    /// Whether the change succeeds if it is already in effect. Cluster clients send the same command to every node.
    pub may_repeat: bool,
    /// What happens to the existing libraries.
    pub action: Action,
    /// The libraries to add.
    pub libraries: Vec<Library>,
}

/// What a change does to the present libraries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Keeps all existing libraries. A name that is taken is an error.
    Load,
    /// Like `Load`, but with the error message of FUNCTION RESTORE.
    Append,
    /// Removes the libraries that have the name of a new one.
    Replace,
    /// Removes all libraries.
    Flush,
    /// Removes the named library.
    Delete(Text),
}

/// A shared byte string. JSON stores each byte as the character with that code, because Lua code need not be UTF-8.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text(Arc<[u8]>);

impl Functions {
    /// The functions of all libraries.
    pub fn all(&self) -> impl Iterator<Item = &Function> {
        self.libraries.iter().flat_map(|library| &library.functions)
    }

    /// Finds a function by name, ignoring case.
    pub fn find(&self, name: &[u8]) -> Option<&Function> {
        self.all().find(|function| function.name.eq_ignore_ascii_case(name))
    }

    /// The library that has the function with this name, and that function.
    pub fn library_of(&self, name: &[u8]) -> Option<(&Library, &Function)> {
        self.libraries.iter().find_map(|library| {
            let function =
                library.functions.iter().find(|function| function.name.eq_ignore_ascii_case(name))?;
            Some((library, function))
        })
    }

    /// The outcome of a change, if it is still recorded.
    pub fn outcome(&self, id: u64) -> Option<&ChangeOutcome> {
        self.receipts.iter().find(|outcome| outcome.id == id)
    }
}

impl Library {
    /// The size of the library's code, names and descriptions. Control characters other than whitespace count six
    /// bytes, as in JSON, so the JSON form is at most twice this size.
    pub fn bytes(&self) -> usize {
        let texts =
            self.functions.iter().flat_map(|function| function.description.iter().chain([&function.name]));
        let rare =
            |text: &Text| text.iter().filter(|byte| **byte < b' ' && !byte.is_ascii_whitespace()).count();
        texts.chain([&self.name, &self.code]).map(|text| text.len() + 5 * rare(text)).sum()
    }
}

impl From<&[u8]> for Text {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Text {
    /// Shows the first 128 bytes, escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self[..self.len().min(128)].escape_ascii())
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        match str::from_utf8(self) {
            Ok(text) if text.is_ascii() => s.serialize_str(text),
            _ => s.serialize_str(&self.iter().copied().map(char::from).collect::<String>()),
        }
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = String::deserialize(d)?;
        if text.is_ascii() {
            return Ok(text.as_bytes().into());
        }
        text.chars().map(u8::try_from).collect::<Result<_, _>>().map(Self).map_err(D::Error::custom)
    }
}
