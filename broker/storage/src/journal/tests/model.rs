//! What a log must contain after a restart.

use std::collections::BTreeMap;

use kuorum_protocol::record::{BatchView, for_each_record};
use kuorum_protocol::{LeaderEpoch, Now, Offset};

use crate::testing::committed;
use crate::{Log, SimDir};

/// A record that a `read_committed` consumer may see. It has a batch of its own.
pub(super) struct Record {
    pub(super) key: u8,
    pub(super) batch: Vec<u8>,
    /// Whether compaction may have removed it.
    pub(super) is_superseded: bool,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) records: BTreeMap<Offset, Record>,
    /// Records below this offset may have been deleted.
    pub(super) start: Offset,
    /// Records below this offset are not truncated.
    pub(super) high_watermark: Offset,
    /// Records below this offset were reported as flushed.
    pub(super) acked: Offset,
    pub(super) is_deleted: bool,
}

fn visible(log: &Log<SimDir>) -> BTreeMap<Offset, Vec<u8>> {
    let mut visible = BTreeMap::new();
    for bytes in committed(log, log.end_offset(), 1 << 20) {
        let batch = BatchView::parse(&bytes).unwrap();
        for_each_record(&batch, |offset, _| {
            _ = visible.insert(offset, bytes.to_vec())
        })
        .unwrap();
    }
    visible
}

impl Model {
    pub(super) fn has_acked(&self) -> bool {
        self.acked > self.start && !self.is_deleted
    }

    /// Checks a reopened log, all of whose records count as flushed from now on.
    pub(super) fn check(&mut self, log: &mut Log<SimDir>, epoch: LeaderEpoch) {
        let (visible, end) = (visible(log), log.end_offset());
        for (offset, batch) in &visible {
            let expected = self.records.get(offset).map(|it| &it.batch);
            assert!(
                expected == Some(batch),
                "a removed record is back at {offset}"
            );
        }
        let acked = self.acked;
        assert!(
            end >= acked || !self.has_acked(),
            "lost records: {end} of {acked} are left"
        );
        let stable = log.last_stable_offset(end);
        for (offset, record) in self.records.range(self.start.min(stable)..stable) {
            assert!(
                record.is_superseded || visible.contains_key(offset),
                "lost records at {offset}"
            );
        }
        if let Some((offset, batch)) = visible.last_key_value().filter(|_| stable == end) {
            let retry = log
                .append_as_leader(&mut batch.clone(), epoch, Now::default())
                .unwrap();
            assert_eq!((retry.duplicate, retry.first_offset), (true, *offset));
        }
        self.acked = end;
    }

    /// Adopts the outcome of an interrupted step, which the log's first flush has made final.
    pub(super) fn settle(&mut self, log: &Log<SimDir>) {
        self.records.retain(|offset, _| *offset < log.end_offset());
        self.start = log.start_offset();
        self.high_watermark = self.high_watermark.min(log.end_offset()).max(self.start);
    }

    pub(super) fn begin_compaction(&mut self) {
        self.high_watermark = self.acked;
        let mut seen = [false; 256];
        for (_, record) in self.records.range_mut(..self.acked).rev() {
            record.is_superseded |= std::mem::replace(&mut seen[usize::from(record.key)], true);
        }
    }
}
