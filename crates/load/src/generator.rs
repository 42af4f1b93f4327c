//! Draws the operations of one client, and encodes them.

use std::ops::Range;
use std::sync::Arc;

use ringfort_resp::{Protocol, ReplyWriter, write_command};

use super::Options;
use super::keys::{Chooser, Records};
use super::lookup::{Lookup, elements};
use super::pipeline::{Answer, Op, Pipeline};
use super::program::{Kind, Program};
use super::template::{Draws, Template, key_digits};
use super::ycsb::SCAN_RECORDS_MAX;
use crate::rng::Rng;

/// Generates the commands of one client.
#[derive(Debug)]
pub(super) struct Generator {
    program: Arc<Program>,
    records: Arc<Records>,
    draws: Draws,
    /// The keys that a fill has not yet drawn.
    unfilled: Range<u64>,
}

impl Generator {
    /// Creates the generator of the client with the number `client`. All clients share `records`.
    pub(super) fn new(
        options: &Options,
        program: &Arc<Program>,
        records: &Arc<Records>,
        client: usize,
    ) -> Self {
        let workload = &options.workload;
        let share =
            |client: usize| (u128::from(workload.keys) * client as u128 / options.clients as u128) as u64;
        let draws = Draws {
            rng: Rng::new(workload.seed, u64::from(options.round) << 32 | client as u64),
            chooser: Chooser::new(workload.distribution, workload.keys, share(client), records),
            is_in_order: program.is_fill,
            elements: workload.elements.into(),
        };
        let unfilled = share(client)..share(client + 1);
        Self { program: Arc::clone(program), records: Arc::clone(records), draws, unfilled }
    }

    /// Chooses the next operation and its key. Returns `None` once a fill has drawn all of this client's keys.
    pub(super) fn draw(&mut self) -> Option<Op> {
        if self.program.is_fill {
            return self.unfilled.next().map(|key| Op::new(0, key));
        }
        let mut operation = 0;
        if self.program.operations.len() > 1 {
            let mut ticket = self.draws.rng.below(self.program.weights);
            while let Some(rest) = ticket.checked_sub(self.program.operations[operation].weight) {
                ticket = rest;
                operation += 1;
            }
        }
        Some(self.draw_key(operation as u8))
    }

    /// Chooses a key for the operation with this index.
    pub(super) fn draw_key(&mut self, operation: u8) -> Op {
        let key = match self.program.operations[usize::from(operation)].kind {
            Kind::Insert => self.records.take(),
            _ => self.draws.chooser.choose(&mut self.draws.rng),
        };
        Op::new(operation, key)
    }

    /// Appends the first commands of `op`.
    pub(super) fn write(&mut self, op: Op, pipeline: &mut Pipeline) {
        if self.program.transaction_commands == 0 {
            self.write_commands(op, op, pipeline);
        } else {
            write_command(&["MULTI"], pipeline.expect(op, Lookup::None));
            self.write_commands(op, op, pipeline);
            for _ in 1..self.program.transaction_commands {
                let further = self.draw().unwrap_or(op);
                self.write_commands(further, op, pipeline);
            }
            write_command(&["EXEC"], pipeline.expect(op, Lookup::Exec));
        }
        pipeline.end_operation();
    }

    /// Appends the commands of `drawn`, whose replies belong to `op`.
    fn write_commands(&mut self, drawn: Op, op: Op, pipeline: &mut Pipeline) {
        let Self { program, records, draws, .. } = self;
        let operation = &program.operations[usize::from(drawn.operation)];
        let Kind::ScanStrings(prefix) = &operation.kind else {
            return write_one_of(&operation.templates, drawn.key, op, program, draws, pipeline);
        };
        let end = records.end().clamp(drawn.key + 1, drawn.key + 1 + draws.rng.below(SCAN_RECORDS_MAX));
        let mut out = ReplyWriter::new(pipeline.expect(op, Lookup::Each), Protocol::Resp2);
        out.array(1 + (end - drawn.key) as usize);
        out.bulk(b"MGET");
        for number in drawn.key..end {
            out.bulk(&[prefix.as_bytes(), &key_digits(number)].concat());
        }
    }

    /// Appends the commands that a successful answer calls for. Returns `false` if the operation is complete.
    pub(super) fn write_follow_up(&mut self, answer: &Answer<'_>, pipeline: &mut Pipeline) -> bool {
        let Self { program, draws, .. } = self;
        // The due time stays, so that the latency covers both parts.
        let op = Op { is_follow_up: true, ..answer.op };
        match &program.operations[usize::from(op.operation)].kind {
            _ if answer.op.is_follow_up => return false,
            Kind::WriteOnMiss(write) if answer.reads.misses > 0 => {
                write_one_of(std::slice::from_ref(write), op.key, op, program, draws, pipeline);
            }
            Kind::ReadModifyWrite(writes) => write_one_of(writes, op.key, op, program, draws, pipeline),
            Kind::ScanHashes if answer.reads.hits > 0 => {
                for key in elements(answer.reply) {
                    let mut out = ReplyWriter::new(pipeline.expect(op, Lookup::None), Protocol::Resp2);
                    out.array(2);
                    out.bulk(b"HGETALL");
                    out.buffer().extend_from_slice(key);
                }
            }
            _ => return false,
        }
        pipeline.end_operation();
        true
    }

    /// Notes that `op` has ended, whether or not it succeeded.
    pub(super) fn finish(&self, op: Op) {
        if matches!(self.program.operations[usize::from(op.operation)].kind, Kind::Insert) {
            self.records.finish_insert(op.key);
        }
    }
}

fn write_one_of(
    templates: &[Template],
    key: u64,
    op: Op,
    program: &Program,
    draws: &mut Draws,
    pipeline: &mut Pipeline,
) {
    let template = match templates {
        [only] => only,
        _ => &templates[draws.rng.index(templates.len())],
    };
    for &lookup in &template.lookups {
        pipeline.expect(op, lookup);
    }
    template.write(key, draws, &program.noise, pipeline.out());
}

#[cfg(test)]
mod tests;
