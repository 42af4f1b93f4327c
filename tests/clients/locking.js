// Optimistic locking, for any client that has `watch` and `get`.
"use strict";
const assert = require("node:assert");

const BANKS = 10;

/** Pairs of accounts, between which two connections move 1 at the same time. */
exports.Banks = class {
  /** `commit(connection, pairs)` sets keys in one transaction, and tells whether EXEC did it. */
  constructor(prefix, connections, commit) {
    Object.assign(this, { connections, commit, transfers: 0, conflicts: 0 });
    this.pairs = [...Array(BANKS).keys()].map((n) => [`{${prefix}${n}}from`, `{${prefix}${n}}to`]);
  }

  async race(round) {
    const ends = await Promise.allSettled(this.connections.map((connection) => this.transfer(connection, this.pairs[round % BANKS])));
    for (const { reason } of ends) if (reason) throw reason;
  }

  async transfer(connection, [from, to]) {
    for (let attempt = 0; attempt < 100; attempt++) {
      await connection.watch([from, to]);
      const pairs = [
        [from, Number(await connection.get(from)) - 1],
        [to, Number(await connection.get(to)) + 1],
      ];
      if (await this.commit(connection, pairs)) return this.transfers++;
      this.conflicts++;
    }
    assert.fail("EXEC never succeeds");
  }

  /** Each of `errors` failed races may have made transfers that nobody counted. */
  async audit(errors) {
    let moved = 0;
    for (const pair of this.pairs) {
      const [from, to] = await Promise.all(pair.map(async (key) => Number(await this.connections[0].get(key))));
      assert.equal(from + to, 0);
      moved += to;
    }
    const unknown = errors * this.connections.length;
    assert(this.transfers <= moved && moved <= this.transfers + unknown, `${this.transfers} acknowledged, ${moved} there`);
    assert(this.conflicts > 0, "the connections never met");
  }
};
