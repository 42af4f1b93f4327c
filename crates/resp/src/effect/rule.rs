//! How each command becomes effects. The store carries the rules out.
//!
//! The rules are in this crate because only here can a `match` list every [`Command`]. A new command does not compile
//! until it has a rule.

use crate::Command;

/// The effects of a command that has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EffectRule {
    /// The command means the same on every server, and is its own effect if it has an event.
    Itself,
    /// The command itself, but RESTORE for a Bloom filter.
    Copy,
    /// The command has no event, and is its own effect unless it answers 0.
    Counted,
    /// The command acts on whole databases. It is its own effect in every partition, even in an empty one.
    Databases,
    /// SET, RESTORE or DEL for each key that has an event.
    Values,
    /// SET, RESTORE or DEL for the key in the first argument, with or without an event.
    FirstValue,
    /// Like `Values`, but for a large document JSON.SET of the node that has changed.
    Documents,
    /// RESTORE of a Bloom filter that is new or has a new layer, and otherwise BF.MADD of the new items.
    Additions,
    /// PEXPIREAT, PERSIST or DEL.
    Expiry,
    /// HSET, HPEXPIREAT or HDEL for each named field. The command may have passed over an expired one.
    Fields,
    /// ZADD with the resulting scores, unless all numbers are plain decimals, which all servers parse alike.
    Scores,
    /// ZREMRANGEBYRANK. Servers disagree on a range of members whose scores differ.
    Ranks,
    /// A plain removal or addition for each event.
    Elements,
    /// The new state of the entries, counters, groups and pending entries that the command has touched.
    Stream,
    /// XGROUP, with the resulting position of the group.
    StreamGroup,
    /// The write changes nothing that a replica has, or only through other commands and expiries.
    Nothing,
    /// The command is no write.
    NoWrite,
}

impl EffectRule {
    /// The rule of a command.
    #[rustfmt::skip]
    pub fn of(command: Command) -> Self {
        use crate::Command::*;
        match command {
            Append | SetRange | Incr | IncrBy | Decr | DecrBy | MSet | Del | Unlink | Persist | Rename
            | RenameNx | Move | SetBit | BitField | PfAdd | HSet | HMSet | SAdd | SRem | LPush | RPush
            | LPushX | RPushX | LPop | RPop | LSet | LInsert | LRem | LTrim | ZRem | ZPopMin | ZPopMax
            | XDel => Self::Itself,
            Copy => Self::Copy,
            XAck | XNack => Self::Counted,
            FlushAll | FlushDb | SwapDb => Self::Databases,
            Set | SetNx | SetEx | PSetEx | GetSet | GetDel | DelIfEq | DelEx | IncrByFloat | IncrEx | MSetNx
            | MSetEx | BitOp | PfMerge | Restore | Sort | SortStore | SInterStore | SUnionStore | SDiffStore
            | ZRangeStore | ZUnionStore | ZInterStore | ZDiffStore | GeoSearchStore | GeoRadius
            | GeoRadiusByMember => Self::Values,
            Put | BfLoadChunk | BfReserve => Self::FirstValue,
            JsonArrAppend | JsonArrInsert | JsonArrPop | JsonArrTrim | JsonClear | JsonDel | JsonForget
            | JsonMerge | JsonMSet | JsonNumIncrBy | JsonNumMultBy | JsonNumPowBy | JsonSet | JsonStrAppend
            | JsonToggle => Self::Documents,
            BfAdd | BfInsert | BfMAdd => Self::Additions,
            JsonArrIndex | JsonArrLen | JsonDebug | JsonGet | JsonMGet | JsonObjKeys | JsonObjLen | JsonResp
            | JsonStrLen | JsonType | BfCard | BfExists | BfInfo | BfMExists | BfScanDump => Self::NoWrite,
            Expire | PExpire | ExpireAt | PExpireAt | GetEx => Self::Expiry,
            HSetNx | HDel | HIncrBy | HIncrByFloat | HExpire | HPExpire | HExpireAt | HPExpireAt | HPersist
            | HGetEx | HGetDel | HSetEx => Self::Fields,
            ZAdd | ZIncrBy | GeoAdd => Self::Scores,
            ZRemRangeByRank | ZRemRangeByScore | ZRemRangeByLex => Self::Ranks,
            SPop | SMove | LMove | RPopLPush | LMPop | ZMPop | BLPop | BRPop | BLMove | BRPopLPush | BLMPop
            | BZPopMin | BZPopMax | BZMPop => Self::Elements,
            XAdd | XTrim | XSetId | XDelEx | XAckDel | XReadGroup | XClaim | XAutoClaim => Self::Stream,
            XGroup => Self::StreamGroup,
            Exec | Eval | EvalSha | FCall | PutBack | Commit | Run | ExpireDue | Hold | Release | Resolve
            | Forget | Renew | Order | RunShared | LockAcquire | LockRenew | LockRelease | ScriptKeep | ScriptFlush | ScriptBudget
            | ScriptTime | UseSequenceNumbers | ConfirmSequenceNumbers | FunctionKeep | Follow | Seal | Unseal | ImportPlace => Self::Nothing,
            Get | Exists | MGet | Ttl | PTtl | DbSize | GetRange | SubStr | StrLen | Lcs | Touch | Type
            | ExpireTime | PExpireTime | Object | Memory | Scan | Keys | RandomKey | SlotCount | SlotKeys
            | HGet | HMGet | HGetAll | HKeys | HVals | HLen | HStrLen | HExists | HRandField | HScan | SCard
            | SIsMember | SMIsMember | SMembers | SRandMember | SInter | SInterCard | SUnion | SDiff | SScan
            | LLen | LIndex | LRange | LPos | ZCard | ZScore | ZMScore | ZRank | ZRevRank | ZRange | ZRevRange
            | ZRangeByScore | ZRevRangeByScore | ZRangeByLex | ZRevRangeByLex | ZCount | ZLexCount | ZUnion
            | ZInter | ZDiff | ZInterCard | ZRandMember | ZScan | SortRo | Dump | Watch | Keyspace | BitCount
            | BitFieldRo | BitPos | GetBit | PfCount | GeoDist | GeoHash | GeoPos | GeoRadiusRo
            | GeoRadiusByMemberRo | GeoSearch | XInfo | XLen | XPending | XRange | XRead | XRevRange | EvalRo
            | EvalShaRo | FCallRo | HExpireTime | HPExpireTime | HPTtl | HTtl | Digest | ScriptCount
            | ScriptBody | NextSequenceNumbers | Unchanged | ScriptKill | FunctionStats | Try | KeepAlive | Announce | Export | WithCopiedKeys
            | LockInfo | LockFence | SortElements | Ping | Echo | Hello | Client | Command | Info | Cluster
            | Config | Select | Quit | Reset | ReadOnly | ReadWrite | Ringfort | Auth | Time | Lolwut
            | SlowLog | Monitor | Wait | Asking | Latency | Role | Acl | LastSave | WaitAof | Multi | Discard
            | Unwatch | Function | Script | PSubscribe | Publish | PubSub | PUnsubscribe | SPublish
            | SSubscribe | Subscribe | SUnsubscribe | Unsubscribe | Module | HotKeys => Self::NoWrite,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_write_of_a_partition_passes_for_a_read() {
        for command in (0..Command::Ping as u16).filter_map(Command::from_u16) {
            let is_write = command.spec().is_write || command.spec().subcommands.iter().any(|it| it.is_write);
            assert!(!is_write || EffectRule::of(command) != EffectRule::NoWrite, "{command:?}");
        }
    }
}
