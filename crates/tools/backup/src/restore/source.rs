//! Reads the indexes of a restore's parts before it writes.

use futures::{StreamExt, TryStreamExt, stream};
use tokio_util::task::AbortOnDropHandle;

use super::read::read_index;
use crate::chain::PartFile;
use crate::plan::pieces::Piece;
use crate::plan::slices::Slice;
use crate::plan::survey::{Extent, Sample, Survey};
use crate::{RestoreJob, Result, Runner};

const INDEXES_AT_ONCE: usize = 32;

/// A piece, with the parts that hold its rows and what their [`Survey`] found.
#[derive(Clone)]
pub struct Source {
    pub piece: Piece,
    pub parts: Vec<PartFile>,
    pub samples: Vec<Sample>,
    pub lane_bytes: usize,
    pub extent: Extent,
}

impl Source {
    /// The part of this source that lies in one of its slices, without samples.
    pub fn within(&self, slice: &Slice) -> Self {
        let piece = Piece { stored: slice.stored.clone(), target: slice.target.clone(), ..self.piece.clone() };
        let parts = self.parts.iter().filter(|part| part.entry.keys.overlaps(&slice.stored)).cloned().collect();
        Self { piece, parts, samples: Vec::new(), lane_bytes: self.lane_bytes, extent: self.extent }
    }
}

impl Runner {
    pub(crate) async fn survey(
        &self,
        job: &RestoreJob,
        pieces: &[Piece],
        parts: Vec<Vec<PartFile>>,
    ) -> Result<Vec<Source>> {
        let count = parts.iter().map(Vec::len).sum();
        let mut sources = Vec::new();
        for (piece, listed) in pieces.iter().zip(parts) {
            let reads = stream::iter(listed).map(|part| async move {
                let read = AbortOnDropHandle::new(tokio::spawn(read_index(self.repository.clone(), part.clone())));
                read.await?.map(|index| (part, index))
            });
            let mut reads = reads.buffered(INDEXES_AT_ONCE);
            let mut survey = Survey::default();
            let mut parts = Vec::new();
            while let Some((mut part, index)) = reads.try_next().await? {
                survey.add(job, piece, &index, count);
                // Only its index has the bounds of an encrypted part.
                if let Some(keys) = index.keys().filter(|keys| keys.overlaps(&piece.stored)) {
                    part.entry.keys = keys;
                    parts.push(part);
                }
            }
            let samples = survey.samples();
            let lane_bytes = survey.lane_bytes();
            sources.push(Source { piece: piece.clone(), parts, samples, lane_bytes, extent: survey.extent });
        }
        Ok(sources)
    }
}
