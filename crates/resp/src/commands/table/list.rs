//! The rows of the list commands that do not block.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::LIndex, "lindex", 3, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["list"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("list", "1.0.0", "Get an element from a list by its index")
        .complexity(
            "O(N) where N is the number of elements to traverse to get to the element \
             at index. This makes asking for the first or the last element of the list \
             O(1).",
        )
        .arguments("key#0 index:integer"),
    row(Command::LInsert, "linsert", 5, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["list"])
        .key(&[&["RW", "insert"]])
        .level(4)
        .about("list", "2.2.0", "Insert an element before or after another element in a list")
        .complexity(
            "O(N) where N is the number of elements to traverse before seeing the value \
             pivot. This means that inserting somewhere on the left end on the list \
             (head) can be considered O(1) and inserting somewhere on the right end \
             (tail) is O(N).",
        )
        .arguments("key#0 where:oneof(before=BEFORE after=AFTER) pivot:string element:string"),
    row(Command::LLen, "llen", 2, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["list"])
        .key(&[&["RO"]])
        .level(4)
        .about("list", "1.0.0", "Get the length of a list")
        .complexity("O(1)")
        .arguments("key#0"),
    row(Command::LMove, "lmove", 5, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["list"])
        .keys_at(1, 2, 1, &[&["RW", "access", "delete"], &["RW", "insert"]])
        .level(4)
        .about("list", "6.2.0", "Pop an element from a list, push it to another list and return it")
        .complexity("O(1)")
        .arguments(
            "source#0 destination#1 wherefrom:oneof(left=LEFT right=RIGHT) \
             whereto:oneof(left=LEFT right=RIGHT)",
        ),
    row(Command::LMPop, "lmpop", -4, Scope::Slot)
        .flags(&["write", "movablekeys"])
        .acl(&["list"])
        .counted_keys(1, &[&["RW", "access", "delete"]])
        .level(4)
        .about("list", "7.0.0", "Pop elements from a list")
        .complexity(
            "O(N+M) where N is the number of provided keys and M is the number of \
             elements returned.",
        )
        .arguments(
            "numkeys:integer key#0* where:oneof(left=LEFT right=RIGHT) \
             count:integer=COUNT?",
        ),
    row(Command::LPop, "lpop", -2, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["list"])
        .key(&[&["RW", "access", "delete"]])
        .level(4)
        .about("list", "1.0.0", "Remove and get the first elements in a list")
        .complexity("O(N) where N is the number of elements returned")
        .history(&[("6.2.0", "Added the `count` argument.")])
        .arguments("key#0 count:integer@6.2.0?"),
    row(Command::LPos, "lpos", -3, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["list"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("list", "6.0.6", "Return the index of matching elements on a list")
        .complexity(
            "O(N) where N is the number of elements in the list, for the average case. \
             When searching for elements near the head or the tail of the list, or when \
             the MAXLEN option is provided, the command may run in constant time.",
        )
        .arguments(
            "key#0 element:string rank:integer=RANK? num-matches:integer=COUNT? \
             len:integer=MAXLEN?",
        ),
    row(Command::LPush, "lpush", -3, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["list"])
        .key(&[&["RW", "insert"]])
        .level(4)
        .about("list", "1.0.0", "Prepend one or multiple elements to a list")
        .complexity(
            "O(1) for each element added, so O(N) to add N elements when the command is \
             called with multiple arguments.",
        )
        .history(&[("2.4.0", "Accepts multiple `element` arguments.")])
        .arguments("key#0 element:string*"),
    row(Command::LPushX, "lpushx", -3, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["list"])
        .key(&[&["RW", "insert"]])
        .level(4)
        .about("list", "2.2.0", "Prepend an element to a list, only if the list exists")
        .complexity(
            "O(1) for each element added, so O(N) to add N elements when the command is \
             called with multiple arguments.",
        )
        .history(&[("4.0.0", "Accepts multiple `element` arguments.")])
        .arguments("key#0 element:string*"),
    row(Command::LRange, "lrange", 4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["list"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("list", "1.0.0", "Get a range of elements from a list")
        .complexity(
            "O(S+N) where S is the distance of start offset from HEAD for small lists, \
             from nearest end (HEAD or TAIL) for large lists; and N is the number of \
             elements in the specified range.",
        )
        .arguments("key#0 start:integer stop:integer"),
    row(Command::LRem, "lrem", 4, Scope::Slot)
        .flags(&["write"])
        .acl(&["list"])
        .key(&[&["RW", "delete"]])
        .level(4)
        .about("list", "1.0.0", "Remove elements from a list")
        .complexity(
            "O(N+M) where N is the length of the list and M is the number of elements \
             removed.",
        )
        .arguments("key#0 count:integer element:string"),
    row(Command::LSet, "lset", 4, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["list"])
        .key(&[&["RW", "update"]])
        .level(4)
        .about("list", "1.0.0", "Set the value of an element in a list by its index")
        .complexity(
            "O(N) where N is the length of the list. Setting either the first or the \
             last element of the list is O(1).",
        )
        .arguments("key#0 index:integer element:string"),
    row(Command::LTrim, "ltrim", 4, Scope::Slot)
        .flags(&["write"])
        .acl(&["list"])
        .key(&[&["RW", "delete"]])
        .level(4)
        .about("list", "1.0.0", "Trim a list to the specified range")
        .complexity("O(N) where N is the number of elements to be removed by the operation.")
        .arguments("key#0 start:integer stop:integer"),
    row(Command::RPop, "rpop", -2, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["list"])
        .key(&[&["RW", "access", "delete"]])
        .level(4)
        .about("list", "1.0.0", "Remove and get the last elements in a list")
        .complexity("O(N) where N is the number of elements returned")
        .history(&[("6.2.0", "Added the `count` argument.")])
        .arguments("key#0 count:integer@6.2.0?"),
    row(Command::RPopLPush, "rpoplpush", 3, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["list"])
        .keys_at(1, 2, 1, &[&["RW", "access", "delete"], &["RW", "insert"]])
        .level(4)
        .about(
            "list",
            "1.2.0",
            "Remove the last element in a list, prepend it to another list and return \
             it",
        )
        .complexity("O(1)")
        .deprecated("6.2.0", "`LMOVE` with the `RIGHT` and `LEFT` arguments")
        .arguments("source#0 destination#1"),
    row(Command::RPush, "rpush", -3, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["list"])
        .key(&[&["RW", "insert"]])
        .level(4)
        .about("list", "1.0.0", "Append one or multiple elements to a list")
        .complexity(
            "O(1) for each element added, so O(N) to add N elements when the command is \
             called with multiple arguments.",
        )
        .history(&[("2.4.0", "Accepts multiple `element` arguments.")])
        .arguments("key#0 element:string*"),
    row(Command::RPushX, "rpushx", -3, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["list"])
        .key(&[&["RW", "insert"]])
        .level(4)
        .about("list", "2.2.0", "Append an element to a list, only if the list exists")
        .complexity(
            "O(1) for each element added, so O(N) to add N elements when the command is \
             called with multiple arguments.",
        )
        .history(&[("4.0.0", "Accepts multiple `element` arguments.")])
        .arguments("key#0 element:string*"),
];
