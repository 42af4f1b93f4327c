//! Libraries of functions: what the cluster map holds of them, and the changes that clients ask for.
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

/// Most [bytes](Library::bytes) of all libraries.
pub const LIBRARIES_BYTES_MAX: usize = 4 << 20;
/// Most functions of all libraries: a call looks through their names.
pub const FUNCTIONS_MAX: usize = 4096;
/// The error beyond either.
pub const TOO_LARGE: &str =
    "ERR all libraries together hold at most 4 MiB and 4096 functions; delete some first";

/// The error for a name that no library has.
pub const NOT_FOUND: &str = "ERR Function not found";

/// The libraries of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Functions {
    /// The epoch at which `libraries` changed last.
    pub version: u64,
    /// Ordered by name.
    pub libraries: Vec<Library>,
    /// Of the last changes, oldest first.
    pub receipts: VecDeque<ChangeOutcome>,
    /// The epoch of the last receipt that was dropped.
    pub forgotten_epoch: u64,
}

/// What one FUNCTION LOAD has loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Library {
    /// From its first line.
    pub name: Text,
    /// All of its text.
    pub code: Text,
    /// What the code registers.
    pub functions: Vec<Function>,
    /// The first version that has it with this code.
    pub version: u64,
}

/// What a library has registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Function {
    /// Unique in the cluster, in either case.
    pub name: Text,
    /// For people.
    pub description: Option<Text>,
    /// The bits of `ringfort_script::Flags`.
    pub flags: u8,
}

/// What became of a [`Change`]. One that is sent again finds it, and is not made twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeOutcome {
    /// Of the change.
    pub id: u64,
    /// Of the first map that holds it.
    pub epoch: u64,
    /// The client's error, if it was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// FUNCTION LOAD, DELETE, FLUSH or RESTORE.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Random, and the same each time that it is sent.
    pub id: u64,
    /// Of a map from before it was first sent.
    pub known_epoch: u64,
    /// Whether it succeeds if all is as it wants already: cluster clients send one command to every node.
    pub may_repeat: bool,
    /// What becomes of the present libraries.
    pub action: Action,
    /// The new ones.
    pub libraries: Vec<Library>,
}

/// What a change does to the present libraries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// All stay, and a name that is taken is an error.
    Load,
    /// The same, with the error of FUNCTION RESTORE.
    Append,
    /// Those with the name of a new one go.
    Replace,
    /// All go.
    Flush,
    /// This one goes.
    Delete(Text),
}

/// Shared bytes. In JSON each is the character of its number, since Lua code need not be UTF-8.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text(Arc<[u8]>);

impl Functions {
    /// Those of all libraries.
    pub fn all(&self) -> impl Iterator<Item = &Function> {
        self.libraries.iter().flat_map(|library| &library.functions)
    }

    /// The function of a name in either case.
    pub fn find(&self, name: &[u8]) -> Option<&Function> {
        self.all().find(|function| function.name.eq_ignore_ascii_case(name))
    }

    /// What became of a change, if that is still known.
    pub fn outcome(&self, id: u64) -> Option<&ChangeOutcome> {
        self.receipts.iter().find(|outcome| outcome.id == id)
    }
}

impl Library {
    /// Of its code, names and descriptions. A rare control character counts as in JSON, which so takes twice this at most.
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
    /// Shows its beginning.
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

pub use crate::compat::functions::*;
