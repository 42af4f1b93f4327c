//! Sends the transactions of [`super::bank`], and records their outcomes.

use std::cell::RefCell;

use ringfort_resp::reply::Value;
use ringfort_resp::write_command;
use tokio::time::{Instant, sleep};

use super::bank::{Layout, Transaction, Transfer, accounts, balance};
use super::client::{BACK_OFF, CONNECT_MAX, call, is_refusal};
use super::history::{ObjectId, Outcome, Phase, Sender};
use super::{Shared, VERIFY_MAX};
use ringfort_load::conn::Conn;
use ringfort_load::reply::Reply;
use ringfort_load::rng::Rng;

/// Audits every bank a final time, and then deletes its accounts unless they are to be kept.
pub(super) async fn close_banks(shared: &RefCell<Shared>) {
    if !shared.borrow().banks.is_audited() {
        return; // Transfers start only after an audit, so none was sent.
    }
    let deadline = Instant::now() + VERIFY_MAX;
    let banks = shared.borrow().banks.counters.clone();
    let mut target = 0;
    for bank in banks {
        loop {
            if Instant::now() >= deadline {
                shared.borrow_mut().history.set_unread(bank);
                break;
            }
            let address = shared.borrow().address(bank, target);
            if let Ok(conn) = &mut Conn::connect(&address, CONNECT_MAX).await
                && (BankClient { shared, conn, client: u16::MAX, bank }).close().await
            {
                break;
            }
            target += 1;
            sleep(BACK_OFF).await;
            super::refresh_routes(shared).await;
        }
    }
}

/// A client that runs transactions on one bank.
pub(super) struct BankClient<'a> {
    pub(super) shared: &'a RefCell<Shared>,
    pub(super) conn: &'a mut Conn,
    pub(super) client: u16,
    pub(super) bank: ObjectId,
}

impl BankClient<'_> {
    /// Runs one random transaction. After `false` the connection must be closed: it is broken, or may still watch keys.
    pub(super) async fn transact(&mut self, rng: &mut Rng) -> bool {
        // Send only audits until one has succeeded: a server without MULTI would execute a transfer's commands one by
        // one.
        let knows_multi = self.shared.borrow().banks.is_audited();
        let transfer = Transfer::draw(self.shared.borrow().history.key(self.bank), rng);
        let transaction = match rng.below(3) {
            0 if knows_multi => Transaction::Transfer(transfer),
            1 if knows_multi => {
                let seen = self.watch(&transfer).await;
                let Some(seen) = seen else {
                    self.shared.borrow_mut().report.reads_failed += 1;
                    return false;
                };
                Transaction::Watched(transfer, seen)
            }
            _ => Transaction::Audit,
        };
        self.exec(&transaction).await
    }

    async fn close(&mut self) -> bool {
        let is_audited = self.exec(&Transaction::Audit).await;
        if is_audited && !self.shared.borrow().options.keep {
            let accounts = accounts(self.shared.borrow().history.key(self.bank));
            let mut out = Vec::new();
            for account in &accounts {
                write_command(&[b"DEL".as_slice(), account], &mut out);
            }
            // Cleanup is best effort.
            self.call(&out, accounts.len()).await;
        }
        is_audited
    }

    /// Watches both accounts, and returns their balances.
    async fn watch(&mut self, Transfer { from, to, .. }: &Transfer) -> Option<[i64; 2]> {
        let mut out = Vec::new();
        write_command(&[b"WATCH".as_slice(), from, to], &mut out);
        write_command(&[b"GET".as_slice(), from], &mut out);
        write_command(&[b"GET".as_slice(), to], &mut out);
        let [Value::Simple(_), from, to] = &self.call(&out, 3).await[..] else { return None };
        Some([balance(from)?, balance(to)?])
    }

    /// Sends MULTI, the command on the counter, the commands on the accounts, and EXEC. Returns `true` if the
    /// transaction was committed or aborted by WATCH.
    async fn exec(&mut self, transaction: &Transaction) -> bool {
        let mut out = Vec::new();
        write_command(&["MULTI"], &mut out);
        let (operation, queued) = {
            let shared = &mut *self.shared.borrow_mut();
            let (by, now) = (Sender { client: self.client, batch: shared.next_batch() }, shared.now());
            let operation = match transaction {
                Transaction::Audit => shared.history.begin_read(self.bank, by, now, &mut out),
                _ => shared.history.begin_write(self.bank, by, now, &mut out),
            };
            (operation, 1 + transaction.encode(shared.history.key(self.bank), &mut out))
        };
        write_command(&["EXEC"], &mut out);
        // MULTI and EXEC add two replies to those of the queued commands.
        let replies = self.call(&out, queued + 2).await;

        let shared = &mut *self.shared.borrow_mut();
        let now = shared.now();
        let layout = Layout::of(shared.history.key(self.bank));
        let outcome = match (replies.last(), transaction) {
            (Some(Value::Null), Transaction::Watched(..)) => {
                shared.banks.count(layout, None);
                shared.history.end(&operation, &Outcome::Failed, now, Phase::Run);
                return true;
            }
            (Some(Value::Array(replies)), _) if replies.len() == queued => {
                shared.banks.count(layout, Some(transaction));
                if let Some(complaint) = transaction.complaint(&replies[1..]) {
                    shared.history.add_stale(self.bank, now, &complaint);
                }
                Outcome::Done(counter_reply(&replies[0]))
            }
            (Some(Value::Error(text)), _) if is_refusal(text.as_bytes()) => Outcome::Failed,
            (Some(Value::Error(_)) | None, _) => Outcome::Unknown,
            (Some(other), _) => {
                shared.history.add_stale(
                    self.bank,
                    now,
                    &format!("EXEC of {queued} commands answered {other:?}"),
                );
                Outcome::Unknown
            }
        };
        shared.end(&operation, &outcome, now);
        matches!(outcome, Outcome::Done(_))
    }

    async fn call(&mut self, commands: &[u8], count: usize) -> Vec<Value> {
        call(self.shared, self.conn, commands, count).await
    }
}

fn counter_reply(value: &Value) -> Reply<'_> {
    match value {
        Value::Null => Reply::Null,
        Value::Integer(n) => Reply::Integer(*n),
        Value::Bulk(bytes) => Reply::Bulk(bytes),
        _ => Reply::Other,
    }
}
