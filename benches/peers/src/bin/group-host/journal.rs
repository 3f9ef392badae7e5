//! One file for all groups, which is overwritten in a circle and never read.

use std::{fs::File, io::Write, os::unix::fs::FileExt, path::Path};

use anyhow::Result;

use crate::frame::{Frame, Record};

const FILE_BYTES: usize = 32 << 20;
const PAGE_BYTES: usize = 4096;

pub(crate) struct Journal {
    file: File,
    offset: usize,
    frame: Frame,
}

impl Journal {
    pub(crate) fn create(dir: &Path) -> Result<Self> {
        let mut file = File::create(dir.join("journal"))?;
        // With all blocks written beforehand, a sync changes no metadata.
        for _ in 0..FILE_BYTES / PAGE_BYTES {
            file.write_all(&[0; PAGE_BYTES])?;
        }
        file.sync_all()?;
        Ok(Self { file, offset: 0, frame: Frame::new() })
    }

    pub(crate) fn append(&mut self, group: usize, record: &impl Record) -> Result<()> {
        self.frame.push(group, record)
    }

    /// Makes the appended records durable, if there are any.
    pub(crate) fn sync(&mut self) -> Result<()> {
        self.frame.flush(|bytes| {
            // A torn write must not corrupt a page of the previous frame.
            bytes.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
            if self.offset + bytes.len() > FILE_BYTES {
                self.offset = 0;
            }
            self.file.write_all_at(bytes, self.offset as u64)?;
            self.offset += bytes.len();
            Ok(self.file.sync_data()?)
        })
    }
}
